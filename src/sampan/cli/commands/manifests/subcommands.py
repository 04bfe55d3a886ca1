"""`manifest create|annotate|inspect|push|rm`: manage multi-platform manifest lists.

A list is assembled locally (`lists.py`) from images that are already in a registry, and then
pushed. The output, the files and the pushed bytes match those of the docker CLI.
"""

import asyncio
import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from sampan.cli.command import Command, Exit
from sampan.cli.commands.imagetools.remote import RemoteImages, open_registries
from sampan.cli.commands.manifests.lists import (
    ImageManifest,
    ManifestLists,
    NoSuchManifest,
    NotInList,
    RemoteManifestList,
    check_platform,
    encode_list,
    make_image_manifest,
)
from sampan.cli.context import Context
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.text.flags import Flag, Flags
from sampan.oci.descriptor import Platform
from sampan.oci.digest import sha256_of
from sampan.oci.manifest import Index, parse_manifest
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.client import Repository
from sampan.registry.resolver import ManifestBlob, fetch_manifest, fetch_small_blob

_INSECURE_HELP = "Allow communication with an insecure registry"


def _parse_name(text: str) -> Reference:
    """Parse an image reference, with `latest` as the default tag."""
    return parse_reference(text).with_default_tag()


def _open_lists(context: Context) -> ManifestLists:
    """Open the store of local manifest lists, in the directory of the client's config file."""
    return ManifestLists(Path(context.config.path).parent)


async def _resolve_manifest(
    remote: RemoteImages, reference: Reference
) -> tuple[Repository, ManifestBlob]:
    """Fetch an image's manifest from its registry; raise NotFound if there is none."""
    try:
        return await remote.resolve(reference)
    except NotFound as error:
        raise NotFound(f"no such manifest: {reference}") from error


async def _make_list_entry(
    name: str, repository: Repository, blob: ManifestBlob, platform: Platform | None = None
) -> ImageManifest:
    """Return an image's list entry, with `platform` or else the platform in its config.

    Raises InvalidArgument if the blob is itself a manifest list.
    """
    parsed = parse_manifest(blob.data, blob.descriptor.mediaType, skip_unsupported=True)
    if isinstance(parsed, Index):
        raise InvalidArgument(f"{name} is a manifest list")
    if platform is None:
        config = await fetch_small_blob(repository, parsed.config)
        with suppress(msgspec.MsgspecError):  # an artifact's config has no platform
            platform = msgspec.json.decode(config, type=Platform)
    descriptor = msgspec.structs.replace(blob.descriptor, platform=platform or Platform())
    return make_image_manifest(name, descriptor, blob.data, parsed)


def run_manifest_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Fetch the images' manifests and store them in a local list.

    Prints a confirmation. Images that the list already has are not fetched again. Raises Exit if
    the list exists and --amend is not set.
    """
    lists = _open_lists(context)
    list_ref = _parse_name(names[0])
    if lists.list_file_names(list_ref) and not flags.get_bool("amend"):
        raise Exit(1, "refusing to amend an existing manifest list with no --amend flag")
    images = [_parse_name(name) for name in names[1:]]
    new_images = [image for image in images if lists.find(list_ref, image) is None]

    async def fetch() -> list[ImageManifest]:
        async with open_registries(
            context, new_images if flags.get_bool("insecure") else ()
        ) as remote:
            return [
                await _make_list_entry(str(name), *await _resolve_manifest(remote, name))
                for name in new_images
            ]

    for image, manifest in zip(new_images, asyncio.run(fetch()), strict=True):
        lists.put(list_ref, image, manifest)
    context.println(f"Created manifest list {list_ref}")


def run_manifest_annotate(context: Context, flags: Flags, names: list[str]) -> None:
    """Set platform fields of an image in a local list; --os-features adds to the existing ones.

    Raises NotInList, or UnknownPlatform for an unsupported OS and architecture.
    """
    lists = _open_lists(context)
    list_ref, image = map(_parse_name, names)
    manifest = lists.find(list_ref, image)
    if manifest is None:
        raise NotInList(image, list_ref)
    current = manifest.Descriptor.platform or Platform()
    features = (*(current.os_features or ()), *flags.get_list("os-features"))
    platform = msgspec.structs.replace(
        current,
        os=flags.get_text("os") or current.os,
        architecture=flags.get_text("arch") or current.architecture,
        variant=flags.get_text("variant") or current.variant,
        os_version=flags.get_text("os-version") or current.os_version,
        os_features=tuple(dict.fromkeys(features)) or None,
    )
    check_platform(platform)
    descriptor = msgspec.structs.replace(manifest.Descriptor, platform=platform)
    lists.put(list_ref, image, msgspec.structs.replace(manifest, Descriptor=descriptor))


def run_manifest_inspect(context: Context, flags: Flags, names: list[str]) -> None:
    """Print a local list, or else the registry's image or list of that name.

    With two arguments, prints one image of a local list, or raises NoSuchManifest.
    """
    lists = _open_lists(context)
    verbose = flags.get_bool("verbose")
    if len(names) > 1:
        list_ref, image = map(_parse_name, names)
        manifest = lists.find(list_ref, image)
        if manifest is None:
            raise NoSuchManifest(image)
        _print_image(context, manifest, verbose=verbose)
        return
    reference = _parse_name(names[0])
    images = lists.list_images(reference)
    if images:
        data = encode_list(image.Descriptor for image in images)[1]
        _print_list(context, data, images, verbose=verbose)
        return

    asyncio.run(_print_remote(context, flags, reference))


async def _print_remote(context: Context, flags: Flags, reference: Reference) -> None:
    """Print an image or a list from its registry.

    Raises NotFound if it is missing. With --verbose, each image of a list is fetched and printed
    with its details, except entries with an unknown digest algorithm.
    """
    verbose = flags.get_bool("verbose")
    async with open_registries(
        context, [reference] if flags.get_bool("insecure") else ()
    ) as remote:
        repository, blob = await _resolve_manifest(remote, reference)
        parsed = parse_manifest(blob.data, blob.descriptor.mediaType, skip_unsupported=True)
        if not isinstance(parsed, Index):
            _print_image(
                context, await _make_list_entry(str(reference), repository, blob), verbose=verbose
            )
            return
        images = []
        for entry in parsed.manifests if verbose else ():
            manifest = await fetch_manifest(repository, entry.digest, expected=entry)
            name = f"{reference.name}:{reference.tag}@{entry.digest}"
            images.append(await _make_list_entry(name, repository, manifest, entry.platform))
    data = encode_list(msgspec.json.decode(blob.data, type=RemoteManifestList).manifests)[1]
    _print_list(context, data, images, verbose=verbose)


def _print_image(context: Context, manifest: ImageManifest, *, verbose: bool) -> None:
    """Print the image's manifest as JSON, or with `verbose` its whole list entry."""
    document = msgspec.to_builtins(manifest) if verbose else manifest.fields
    context.println(_format_json(document))


def _print_list(
    context: Context, data: bytes, images: Iterable[ImageManifest], *, verbose: bool
) -> None:
    """Print the encoded manifest list, or with `verbose` its images' details."""
    context.println(_format_json(msgspec.to_builtins(list(images))) if verbose else data.decode())


def _format_json(value: Any) -> str:
    return json.dumps(value, indent="\t", ensure_ascii=False)


def run_manifest_push(context: Context, flags: Flags, names: list[str]) -> None:
    """Push a local list, first copying images from other repositories, and print its digest.

    --purge then deletes the local list. Raises NoSuchManifest for an unknown list, and Exit for an
    image in another registry.
    """
    lists = _open_lists(context)
    list_ref = _parse_name(names[0])
    images = [(_parse_name(entry.Ref), entry) for entry in lists.list_images(list_ref)]
    if not images:
        raise NoSuchManifest(list_ref)
    for source, _ in images:
        if source.domain != list_ref.domain:
            problem = "cannot use source images from a different registry than the target image"
            raise Exit(1, f"{problem}: {source.domain} != {list_ref.domain}")

    async def push() -> None:
        async with open_registries(
            context, [list_ref] if flags.get_bool("insecure") else ()
        ) as remote:
            for source, image in images:
                if source.name != list_ref.name:
                    digest = image.Descriptor.digest
                    await remote.copy(digest, source, list_ref)
                    context.println(f"Pushed ref {list_ref.name}@{digest} with digest: {digest}")
            media_type, data = encode_list(image.Descriptor for _, image in images)
            await remote.push_manifest(list_ref, data, media_type)
            context.println(sha256_of(data))

    asyncio.run(push())
    if flags.get_bool("purge"):
        lists.remove(list_ref)


def run_manifest_rm(context: Context, flags: Flags, names: list[str]) -> None:
    """Remove local lists silently; afterwards raise Exit if any of them did not exist."""
    del flags
    lists = _open_lists(context)
    failures = []
    for name in names:
        try:
            lists.remove(_parse_name(name))
        except NoSuchManifest as error:
            failures.append(error.message)
    if failures:
        raise Exit(1, "\n".join(failures))


CREATE = Command(
    run_manifest_create,
    "MANIFEST_LIST MANIFEST [MANIFEST...]",
    flags=(
        Flag("-a, --amend", "Amend an existing manifest list"),
        Flag("--insecure", _INSECURE_HELP),
    ),
)
ANNOTATE = Command(
    run_manifest_annotate,
    "[OPTIONS] MANIFEST_LIST MANIFEST",
    flags=(
        Flag("--arch string", "Set architecture"),
        Flag("--os string", "Set operating system"),
        Flag("--os-features strings", "Set operating system feature"),
        Flag("--os-version string", "Set operating system version"),
        Flag("--variant string", "Set architecture variant"),
    ),
)
INSPECT = Command(
    run_manifest_inspect,
    "[OPTIONS] [MANIFEST_LIST] MANIFEST",
    flags=(
        Flag("--insecure", _INSECURE_HELP),
        Flag("-v, --verbose", "Output additional info including layers and platform"),
    ),
)
PUSH = Command(
    run_manifest_push,
    "[OPTIONS] MANIFEST_LIST",
    flags=(
        Flag("--insecure", "Allow push to an insecure registry"),
        Flag("-p, --purge", "Remove the local manifest list after push"),
    ),
)
RM = Command(run_manifest_rm, "MANIFEST_LIST [MANIFEST_LIST...]")
