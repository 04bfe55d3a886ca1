"""A repository's tags, the platforms behind each, and the layers of one image.

Manifests are read from the database, where the registry keeps their bytes; image configs are blobs
and are read by the caller through the storage (`ImageDetails.config_digest`). Attestations that
build tools put into an index (platform unknown/unknown) are not platforms of the image: see
`attachments.py`.

A page of tags needs only a few queries and bounded memory, although users can push 4 MiB indexes
with thousands of entries. Indexes are read up to a total of `MAX_PAGE_PAYLOAD_BYTES`, with at most
`MAX_PLATFORMS` platforms each. If an index is not read, its platforms appear only on the tag's own
page.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec
from sqlalchemy import Column, ColumnElement, Connection, Row, func, or_, select

from sampan.hub.db.schema import manifests, tags
from sampan.hub.repositories import kinds
from sampan.hub.repositories.edits import TagNotFound
from sampan.hub.repositories.history import ManifestLayerInfo
from sampan.hub.repositories.tag_order import make_version_key
from sampan.hub.retention.retention import find_subject_digest

MAX_PAGE_PAYLOAD_BYTES = 8 << 20  # index bytes read for one page of tags
MAX_PLATFORMS = 100  # of one tag
MAX_ALIASES = 3  # per tag in a list
_MAX_QUERY_PARAMETERS = 1000  # parameters

INDEX_TYPES = frozenset(
    {
        "application/vnd.oci.image.index.v1+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
    }
)
ORDERINGS = {
    "newest": tags.c.pushed_ns.desc(),
    "oldest": tags.c.pushed_ns,
    "name": tags.c.name,
    "-name": tags.c.name.desc(),
    "pulled": tags.c.pulled_ns.desc().nulls_last(),
}
_VERSION_ORDERINGS = ("version", "-version")

_PLATFORM_COLUMNS: tuple[Column[Any], ...] = (
    *(manifests.c.digest, manifests.c.os, manifests.c.architecture, manifests.c.variant),
    *(manifests.c.image_size, manifests.c.pushed_ns),
)


class TagPlatform(msgspec.Struct, frozen=True):
    """One image of a tag. `size` is compressed: config and layers."""

    os: str
    architecture: str
    variant: str
    digest: str
    size: int
    pushed_ns: int

    @property
    def name(self) -> str:
        """Return the platform as `os/architecture[/variant]`, defaulting to linux/unknown."""
        parts = [self.os or "linux", self.architecture or "unknown", self.variant]
        return "/".join(part for part in parts if part)


class Tag(msgspec.Struct, frozen=True):
    name: str
    digest: str
    media_type: str
    pusher: str
    pushed_ns: int
    pulled_ns: int | None
    platforms: tuple[TagPlatform, ...]
    kind: kinds.ArtifactKind = kinds.IMAGE
    artifact_type: str = ""
    subject: str = ""  # the digest of the image that it belongs to
    attestations: tuple[str, ...] = ()  # digests of the index's attestation manifests

    @property
    def size(self) -> int:
        """The size of the first platform, as Docker Hub reports it."""
        return self.platforms[0].size if self.platforms else 0

    def choose_platform(self, digest: str) -> TagPlatform | None:
        """Return the platform with this digest, or else the first; None if there is none."""
        first = self.platforms[0] if self.platforms else None
        return next((platform for platform in self.platforms if platform.digest == digest), first)

    def fetch(self, repository: str, *, short: bool = False) -> str:
        """Return the tag's pull command for `repository`; `short` omits an image's `latest`."""
        name = "" if short and self.name == "latest" and self.kind is kinds.IMAGE else self.name
        return kinds.format_pull_command(self.kind, repository, tag=name, subject=self.subject)


class ImageDetails(msgspec.Struct, frozen=True):
    """One platform's image with its config and layers."""

    platform: TagPlatform
    config_digest: str
    layers: tuple[ManifestLayerInfo, ...]


class _Descriptor(msgspec.Struct, frozen=True, rename="camel"):
    digest: str = ""
    size: int = 0
    media_type: str = ""
    platform: dict[str, Any] | None = None
    annotations: dict[str, str] | None = None


class _Manifest(msgspec.Struct, frozen=True):
    artifact_type: str | None = msgspec.field(default=None, name="artifactType")
    config: _Descriptor | None = None
    layers: list[_Descriptor] | None = None
    manifests: list[_Descriptor] | None = None


class _ManifestSummary(msgspec.Struct, frozen=True):
    """The parts of a manifest that a list of tags shows."""

    artifact_type: str
    images: Sequence[_Descriptor]
    attestations: tuple[str, ...]
    layers: tuple[str, ...]  # media types


_EMPTY_SUMMARY = _ManifestSummary("", (), (), ())


def list_tags(
    connection: Connection,
    repository_id: int,
    *,
    name: str = "",
    ordering: str = "newest",
    limit: int = 25,
    offset: int = 0,
    attached: bool | None = None,
) -> tuple[list[Tag], int]:
    """Return one page of the tags whose name contains `name`, and the total count.

    `attached` selects only attachments such as signatures (True) or excludes them (False).
    `ordering` is a key of ORDERINGS, "version" or "-version"; any other means "newest".
    """
    condition = tags.c.repository_id == repository_id
    if attached is not None:
        condition &= _match_attached(repository_id) if attached else ~_match_attached(repository_id)
    if name:
        condition &= tags.c.name.contains(name, autoescape=True)
    count = connection.execute(select(func.count()).select_from(tags).where(condition)).scalar_one()
    if not limit:
        return [], count
    names = select(tags.c.name).where(condition)
    if ordering in _VERSION_ORDERINGS:
        all_names = connection.scalars(names).all()
        ordered = sorted(all_names, key=make_version_key, reverse=ordering == "-version")
        return _list_by_name(connection, repository_id, ordered[offset : offset + limit]), count
    names = names.order_by(ORDERINGS.get(ordering, ORDERINGS["newest"]), tags.c.name)
    page_names = connection.scalars(names.limit(limit).offset(offset)).all()
    return _list_by_name(connection, repository_id, page_names), count


def find_aliases(
    connection: Connection, repository_id: int, listed_tags: Sequence[Tag]
) -> dict[str, tuple[list[str], int]]:
    """Return for each tag's name the newest other tags of its image, and the number of the rest.

    At most MAX_ALIASES tags are named.
    """
    rank = func.row_number().over(partition_by=tags.c.digest, order_by=tags.c.pushed_ns.desc())
    count = func.count().over(partition_by=tags.c.digest)
    ranked = (
        select(tags.c.digest, tags.c.name, rank.label("place"), count.label("total"))
        .where(tags.c.repository_id == repository_id)
        .where(tags.c.digest.in_({tag.digest for tag in listed_tags}))
        .subquery()
    )
    first = select(ranked).where(ranked.c.place <= MAX_ALIASES + 1).order_by(ranked.c.place)
    rows = connection.execute(first).all()
    aliases = {}
    for tag in listed_tags:
        others = [row for row in rows if row.digest == tag.digest and row.name != tag.name]
        names = [row.name for row in others[:MAX_ALIASES]]
        aliases[tag.name] = names, others[0].total - 1 - len(names) if others else 0
    return aliases


def _list_by_name(connection: Connection, repository_id: int, names: Sequence[str]) -> list[Tag]:
    """Return the named tags in the given order, skipping unknown names.

    Callers sort only the names, which is several times faster than sorting whole rows.
    """
    condition = (tags.c.repository_id == repository_id) & tags.c.name.in_(names)
    rows = {row.name: row for row in connection.execute(_select_tags().where(condition))}
    return _make_tags(connection, repository_id, [rows[name] for name in names if name in rows])


def _match_attached(repository_id: int) -> ColumnElement[bool]:
    """Return a condition on `tags`: the name is made of a digest, or the manifest has a subject."""
    referrers = select(manifests.c.digest).where(
        manifests.c.repository_id == repository_id, manifests.c.subject_digest.is_not(None)
    )
    return or_(
        tags.c.name.like(f"sha256-{'_' * 64}%"),
        tags.c.name.like(f"sha512-{'_' * 128}%"),
        tags.c.digest.in_(referrers),
    )


def find_newest(connection: Connection, repository_id: int) -> Tag | None:
    """Return the tag to pull: `latest`, or else the newest that isn't a signature or the like."""
    condition = (tags.c.repository_id == repository_id) & ~tags.c.name.like("sha256-%")
    names = select(tags.c.name).where(condition, ~_match_attached(repository_id)).limit(1)
    best = names.order_by((tags.c.name == "latest").desc(), tags.c.pushed_ns.desc())
    newest = _list_by_name(connection, repository_id, connection.scalars(best).all())
    return newest[0] if newest else None


def get_tag(connection: Connection, repository_id: int, path: str, tag: str) -> Tag:
    """Return the tag with its platforms. Raises TagNotFound, whose message uses `path`."""
    row = connection.execute(
        _select_tags().where(tags.c.repository_id == repository_id, tags.c.name == tag)
    ).first()
    if row is None:
        raise TagNotFound(path, tag)
    return _make_tags(connection, repository_id, [row])[0]


def _select_tags() -> Any:
    """Build the SQL query for tags joined with their manifests."""
    return select(
        tags.c.repository_id,
        tags.c.name,
        tags.c.pulled_ns,
        tags.c.pusher.label("tag_pusher"),
        tags.c.pushed_ns.label("tag_pushed_ns"),
        manifests.c.media_type,
        manifests.c.size,
        manifests.c.artifact_type,
        manifests.c.subject_digest,
        *_PLATFORM_COLUMNS,
    ).join(
        manifests,
        (manifests.c.repository_id == tags.c.repository_id) & (manifests.c.digest == tags.c.digest),
    )


def _make_tags(connection: Connection, repository_id: int, rows: Sequence[Row[Any]]) -> list[Tag]:
    """Build a Tag for each row, in order, reading index payloads and child manifests in bulk."""
    summaries = _read_summaries(connection, repository_id, rows)
    children = _read_children(
        connection, repository_id, (manifest.images for manifest in summaries.values())
    )
    return [_make_tag(row, summaries.get(row.digest, _EMPTY_SUMMARY), children) for row in rows]


def _make_tag(row: Row[Any], summary: _ManifestSummary, children: Mapping[str, Row[Any]]) -> Tag:
    """Build a tag from its row, manifest summary and child manifests.

    An index is an image if it lists images or has no artifact type; anything else is classified.
    The subject is the manifest's, or else the digest in a cosign tag's name.
    """
    artifact_type = row.artifact_type or summary.artifact_type
    is_image = row.media_type in INDEX_TYPES and (summary.images or not artifact_type)
    return Tag(
        name=row.name,
        digest=row.digest,
        media_type=row.media_type,
        pusher=row.tag_pusher or "",
        pushed_ns=row.tag_pushed_ns,
        pulled_ns=row.pulled_ns,
        platforms=_make_platforms(row, summary.images, children),
        kind=kinds.IMAGE
        if is_image
        else kinds.classify(artifact_type, summary.layers, tag=row.name),
        artifact_type=artifact_type,
        subject=row.subject_digest or find_subject_digest(row.name),
        attestations=summary.attestations,
    )


def _read_summaries(
    connection: Connection, repository_id: int, rows: Sequence[Row[Any]]
) -> dict[str, _ManifestSummary]:
    """Return summaries, by digest, of the manifests that need their payload read.

    Stops before MAX_PAGE_PAYLOAD_BYTES is exceeded, but always reads the first.
    """
    sizes = {row.digest: row.size for row in rows if _needs_payload(row)}
    digests: list[str] = []
    total = 0
    for digest, size in sizes.items():
        total += size
        if digests and total > MAX_PAGE_PAYLOAD_BYTES:
            break
        digests.append(digest)
    if not digests:
        return {}
    payload_rows = connection.execute(
        select(manifests.c.digest, manifests.c.payload).where(
            manifests.c.repository_id == repository_id, manifests.c.digest.in_(digests)
        )
    )
    return {row.digest: _summarize_payload(row.payload) for row in payload_rows}


def _needs_payload(row: Row[Any]) -> bool:
    """Return whether the row is an index, or has a generic artifact type and no architecture."""
    return row.media_type in INDEX_TYPES or (
        not row.architecture and kinds.is_generic_type(row.artifact_type)
    )


def _summarize_payload(payload: bytes) -> _ManifestSummary:
    """Extract artifact type, images, attestations and layer types from a manifest's JSON.

    Each list is capped at MAX_PLATFORMS. Invalid JSON gives an empty summary.
    """
    document = _decode(payload)
    children = document.manifests or ()
    return _ManifestSummary(
        document.artifact_type or "",
        [child for child in children if _is_image(child)][:MAX_PLATFORMS],
        tuple(child.digest for child in children if not _is_image(child))[:MAX_PLATFORMS],
        tuple(layer.media_type for layer in document.layers or ())[:MAX_PLATFORMS],
    )


def _read_children(
    connection: Connection, repository_id: int, indexes: Iterable[Sequence[_Descriptor]]
) -> dict[str, Row[Any]]:
    """Return the rows of the manifests that the indexes list, by digest."""
    digests = list(dict.fromkeys(child.digest for index in indexes for child in index))
    children: dict[str, Row[Any]] = {}
    for start in range(0, len(digests), _MAX_QUERY_PARAMETERS):
        rows = connection.execute(
            # Omit the payloads: there may be thousands, of several megabytes each.
            select(*_PLATFORM_COLUMNS).where(
                manifests.c.repository_id == repository_id,
                manifests.c.digest.in_(digests[start : start + _MAX_QUERY_PARAMETERS]),
            )
        )
        children |= {row.digest: row for row in rows}
    return children


def _make_platforms(
    row: Row[Any],
    images: Sequence[_Descriptor],
    children: Mapping[str, Row[Any]],
) -> tuple[TagPlatform, ...]:
    """Return a manifest's own platform, or those of an index's images that are in `children`."""
    if row.media_type not in INDEX_TYPES:
        return (_make_platform(row, None),)
    return tuple(
        _make_platform(children[image.digest], image.platform)
        for image in images
        if image.digest in children
    )


def _make_platform(row: Row[Any], declared: Mapping[str, Any] | None) -> TagPlatform:
    """Build a tag's platform from a manifest's row; the index's `declared` values win."""
    declared = declared or {}
    return TagPlatform(
        os=str(declared.get("os") or row.os),
        architecture=str(declared.get("architecture") or row.architecture),
        variant=str(declared.get("variant") or row.variant),
        digest=row.digest,
        size=row.image_size,
        pushed_ns=row.pushed_ns,
    )


def _is_image(entry: _Descriptor) -> bool:
    """Return whether the index's entry is an image; an attestation has the OS "unknown"."""
    return (entry.platform or {}).get("os") != "unknown"


def _decode(payload: bytes) -> _Manifest:
    """Decode a manifest; anything else that was pushed counts as an empty one."""
    try:
        return msgspec.json.decode(payload, type=_Manifest)
    except msgspec.MsgspecError:
        return _Manifest()


def get_image(connection: Connection, repository_id: int, platform: TagPlatform) -> ImageDetails:
    """Return the image's config digest and layers; both are empty if the manifest is missing."""
    row = connection.execute(
        select(manifests.c.payload).filter_by(repository_id=repository_id, digest=platform.digest)
    ).first()
    manifest = _decode(row.payload) if row else _Manifest()
    return ImageDetails(
        platform,
        manifest.config.digest if manifest.config else "",
        tuple(_make_layer(layer) for layer in manifest.layers or ()),
    )


def _make_layer(descriptor: _Descriptor) -> ManifestLayerInfo:
    title = (descriptor.annotations or {}).get("org.opencontainers.image.title", "")
    return ManifestLayerInfo(descriptor.digest, descriptor.size, descriptor.media_type, title)
