"""GET /images/json: list images with their names and sizes, newest first.

An image is listed if it has a tag or digest. An unnamed image is listed if it has no children and
is not just an intermediate build step, or if `all` is set. A multi-platform image is one row, whose
size covers all local platforms. A `reference` filter also restricts the names shown.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.images.layers import list_chain_ids, measure_layer
from sampan.engine.images.platforms import PlatformViews
from sampan.engine.images.users import ImageUsers
from sampan.errors import InvalidArgument
from sampan.lib.globbing import STAR, Matcher, compile_glob
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.oci.digest import Digest
from sampan.oci.reference import DEFAULT_DOMAIN, Reference
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.images import Image, ImageStore, NamedImage
from sampan.store.storage import StoreUser
from sampan.wire.filters import Filters
from sampan.wire.images import ImageSummary, ManifestSummary, OciDescriptor

Summaries = list[ImageSummary]  # the facade has a method named list
ListedImages = list["ListedImage"]
NamesByImage = Mapping[Digest, Sequence[Reference]]

FILTERS = ("before", "dangling", "label", "label!", "reference", "since", "until")


class ListedImage(Struct, frozen=True):
    """An image with its names in familiar form; `other_platforms` are its other platforms."""

    image: Image
    tags: list[str]
    digests: list[str]
    other_platforms: Sequence[Image] = ()


class ImageListing(StoreUser, kw_only=True):
    platforms: PlatformViews
    users: ImageUsers

    async def list(
        self,
        *,
        all_: bool = False,
        filters: Filters | None = None,
        shared_size: bool = False,
        containers: bool = False,
        manifests: bool = False,
        identity: bool = False,
    ) -> Summaries:
        """Return the matching images, newest first.

        `shared_size`, `containers` and `manifests` fill in those fields; `identity` needs
        `manifests`. Raises InvalidFilter, NoSuchImage.
        """
        filters = filters or Filters()
        filters.check_keys(FILTERS)
        summaries, listed = await self.workers.run(self._list, all_, filters)
        if shared_size:
            shared = await self.workers.run(self._measure_shared, [item.image for item in listed])
            summaries = [
                msgspec.structs.replace(summary, SharedSize=shared[item.image.id])
                for summary, item in zip(summaries, listed, strict=True)
            ]
        if containers:
            summaries = [
                msgspec.structs.replace(summary, Containers=self._count_users(item))
                for summary, item in zip(summaries, listed, strict=True)
            ]
        if manifests:
            summaries = await self.workers.run(self._add_manifests, summaries, listed, identity)
        return summaries

    def _count_users(self, item: ListedImage) -> int:
        """Count the containers that use any platform of an image."""
        return sum(
            len(self.users.list_users(image.id)) for image in (item.image, *item.other_platforms)
        )

    def _add_manifests(
        self, summaries: Summaries, listed: ListedImages, identity: bool
    ) -> Summaries:
        """Return the summaries with descriptor and manifests; `Size` becomes their total."""
        views = self.platforms
        roots = self.images.root_manifests
        named_images = [
            NamedImage(item.image, roots.find_for_image(item.image.id)) for item in listed
        ]
        return [
            _with_manifests(
                summary,
                views.describe_root(named_image),
                views.list_manifests(named_image, identity=identity),
            )
            for summary, named_image in zip(summaries, named_images, strict=True)
        ]

    def _list(self, all_: bool, filters: Filters) -> tuple[Summaries, ListedImages]:
        """Return the matching images' summaries and records; `all_` adds intermediate ones.

        Secondary platforms get no row of their own, and are attached to their image's record.
        """
        matches = compile_filters(self.images, filters)
        names = self.images.list_all_tags(), self.images.list_all_digests()
        if filters.get("reference") or not filters.get_boolean("dangling", default=True):
            images_by_id = self.images.get_many({*names[0], *names[1]})
        elif all_:
            images_by_id = self.images.list()
        else:
            images_by_id = self.images.get_many(self.images.uses.list_visible())
        parent_ids = self.images.list_parents([image.id for image in images_by_id])
        secondary_ids = self.images.root_manifests.list_secondary_images()
        other_platforms = self.images.root_manifests.map_other_platforms()
        listed = [
            replace(selected, other_platforms=self.images.get_many(other_platforms[image.id]))
            if image.id in other_platforms
            else selected
            for image in images_by_id
            if image.id not in secondary_ids
            and matches(image)
            and (selected := _select_names(image, *names, filters)) is not None
            and (all_ or selected.tags or selected.digests or image.id not in parent_ids)
        ]
        return [summarize(item) for item in listed], listed

    def _measure_shared(self, images: Iterable[Image]) -> dict[Digest, int]:
        """Return for each image the bytes of its layers that other images share."""
        chains = {image.id: list_chain_ids(image.spec) for image in images}
        ref_counts = self.images.uses.count(
            LAYER_PREFIX + layer for layers in chains.values() for layer in layers
        )
        return {
            key: sum(
                measure_layer(self.snapshots, chain)
                for chain in layers
                if ref_counts.get(LAYER_PREFIX + chain, 0) > 1
            )
            for key, layers in chains.items()
        }


def compile_filters(images: ImageStore, filters: Filters) -> Callable[[Image], bool]:
    """Return a predicate for the age and label filters. Blocks for `before` and `since`.

    Raises NoSuchImage for an unknown image, and InvalidArgument for a bad `until`.
    """
    older = [images.resolve(text).created_ns for text in filters.get("before")]
    newer = [images.resolve(text).created_ns for text in filters.get("since")]
    older += [parse_until(text) for text in filters.get("until")]
    return lambda image: (
        all(image.created_ns < limit for limit in older)
        and all(image.created_ns > limit for limit in newer)
        and filters.match_labels(image.spec.config.Labels or {})
        and filters.match_negated_labels(image.spec.config.Labels or {})
    )


def _select_names(
    image: Image, tags_by_image: NamesByImage, digests_by_image: NamesByImage, filters: Filters
) -> ListedImage | None:
    """Return the image with the names to show; None if the name filters exclude it.

    `reference` keeps only the matching names. `dangling=true` excludes tagged images, and
    `dangling=false` images without a tag or digest.
    """
    patterns = filters.get("reference")
    references = tags_by_image.get(image.id, [])
    digests = digests_by_image.get(image.id, [])
    if patterns:
        references = [
            ref for ref in references if any(matches_pattern(glob, ref) for glob in patterns)
        ]
        digests = [ref for ref in digests if any(matches_pattern(glob, ref) for glob in patterns)]
        if not references and not digests:
            return None
    if "dangling" in filters:
        dangling = filters.get_boolean("dangling")
        if (dangling and references) or not (dangling or references or digests):
            return None
    return ListedImage(
        image, [ref.familiar for ref in references], [ref.familiar for ref in digests]
    )


def summarize(item: ListedImage) -> ImageSummary:
    """Return an image's row; `Size` includes its other platforms."""
    image = item.image
    return ImageSummary(
        Created=image.created_ns // NANOS,
        Id=image.id,
        Labels=image.spec.config.Labels,
        ParentId=image.parent or "",
        RepoDigests=item.digests,
        RepoTags=item.tags,
        Size=sum(variant.size_bytes for variant in (image, *item.other_platforms)),
    )


def parse_until(text: str) -> int:
    """Parse an `until` filter's time or duration to Unix nanoseconds. Raises InvalidArgument."""
    try:
        return gotime.parse_since_until_ns(text)
    except ValueError as error:
        raise InvalidArgument(f'failed to parse value as time or duration: "{text}"') from error


def _with_manifests(
    summary: ImageSummary, root: OciDescriptor | None, manifests: list[ManifestSummary]
) -> ImageSummary:
    """Return the summary with its manifests.

    `Size` then includes the manifests' content, because clients show both side by side.
    """
    size_bytes = sum(manifest.Size["Total"] for manifest in manifests)
    return msgspec.structs.replace(summary, Descriptor=root, Manifests=manifests, Size=size_bytes)


class BadReferencePattern(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("syntax error in pattern")


def matches_pattern(pattern: str, reference: Reference) -> bool:
    """Return whether a Go path.Match pattern matches the name, with or without its tag.

    A pattern that starts with docker.io/ is matched against the fully qualified name. Raises
    BadReferencePattern.
    """
    names = [reference.familiar, reference.familiar_name]
    if pattern.startswith(f"{DEFAULT_DOMAIN}/"):
        names = [str(reference), reference.name]
    return any(map(_compile_glob(pattern), names))


@lru_cache(maxsize=64)
def _compile_glob(pattern: str) -> Matcher:
    """Compile a Go path.Match pattern to a matcher. Raises BadReferencePattern."""
    parts: list[str] = []
    position = 0
    while position < len(pattern):
        character = pattern[position]
        position += 1
        if character == "*":
            parts.append(STAR)
        elif character == "?":
            parts.append("[^/]")
        elif character == "[":
            text, position = _parse_class(pattern, position)
            parts.append(text)
        elif character == "\\":
            if position == len(pattern):
                raise BadReferencePattern
            parts.append(re.escape(pattern[position]))
            position += 1
        else:
            parts.append(re.escape(character))
    return compile_glob(parts)


def _parse_class(pattern: str, position: int) -> tuple[str, int]:
    """Parse the class after a `[`; return it as a regular expression, and its end.

    Raises BadReferencePattern if it is empty or unterminated, or has a reversed range.
    """
    negated = pattern[position : position + 1] == "^"
    position += negated
    ranges: list[str] = []
    while not (ranges and pattern[position : position + 1] == "]"):
        low, position = _parse_class_member(pattern, position)
        high = low
        if pattern[position : position + 1] == "-":
            high, position = _parse_class_member(pattern, position + 1)
        if high < low:
            raise BadReferencePattern
        ranges.append(f"{re.escape(low)}-{re.escape(high)}")
    return f"[{'^' if negated else ''}{''.join(ranges)}]", position + 1


def _parse_class_member(pattern: str, position: int) -> tuple[str, int]:
    """Read one character, possibly escaped, of a glob's class; return it and the next position.

    Raises BadReferencePattern at the pattern's end, and for an unescaped `-` or `]`.
    """
    if pattern[position : position + 1] in {"", "-", "]"}:
        raise BadReferencePattern
    if pattern[position] == "\\":
        position += 1
        if position == len(pattern):
            raise BadReferencePattern
    return pattern[position], position + 1
