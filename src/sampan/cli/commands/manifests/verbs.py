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
    Listed,
    ManifestLists,
    NoSuchManifest,
    NotInList,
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
from sampan.registry.resolver import ManifestBlob, fetch_manifest, fetch_small

_INSECURE = "Allow communication with an insecure registry"


def _parse_name(text: str) -> Reference:
    return parse_reference(text).with_default_tag()


def _open_lists(context: Context) -> ManifestLists:
    """Open the store of local manifest lists, in the directory of the client's config file."""
    return ManifestLists(Path(context.config.path).parent)


async def _find(remote: RemoteImages, reference: Reference) -> tuple[Repository, ManifestBlob]:
    """Fetch an image's manifest from its registry; raise NotFound if there is none."""
    try:
        return await remote.find(reference)
    except NotFound as error:
        raise NotFound(f"no such manifest: {reference}") from error


async def _describe(
    name: str, repository: Repository, blob: ManifestBlob, platform: Platform | None = None
) -> ImageManifest:
    """Return an image's list entry, with `platform` or else the platform in its config.

    Raises InvalidArgument if the blob is itself a manifest list.
    """
    parsed = parse_manifest(blob.data, blob.descriptor.mediaType, skip_foreign=True)
    if isinstance(parsed, Index):
        raise InvalidArgument(f"{name} is a manifest list")
    if platform is None:
        config = await fetch_small(repository, parsed.config)
        with suppress(msgspec.MsgspecError):  # an artifact's config has no platform
            platform = msgspec.json.decode(config, type=Platform)
    described = msgspec.structs.replace(blob.descriptor, platform=platform or Platform())
    return make_image_manifest(name, described, blob.data, parsed)


def run_manifest_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Fetch the images' manifests and store them in a local list.

    Raises Exit if the list exists and --amend is not set.
    """
    lists = _open_lists(context)
    chosen = _parse_name(names[0])
    if lists.names(chosen) and not flags.on("amend"):
        raise Exit(1, "refusing to amend an existing manifest list with no --amend flag")
    images = [_parse_name(name) for name in names[1:]]
    unknown = [image for image in images if lists.find(chosen, image) is None]

    async def fetch() -> list[ImageManifest]:
        async with open_registries(context, unknown if flags.on("insecure") else ()) as remote:
            return [await _describe(str(name), *await _find(remote, name)) for name in unknown]

    for image, manifest in zip(unknown, asyncio.run(fetch()), strict=True):
        lists.put(chosen, image, manifest)
    context.say(f"Created manifest list {chosen}")


def run_manifest_annotate(context: Context, flags: Flags, names: list[str]) -> None:
    lists = _open_lists(context)
    chosen, image = map(_parse_name, names)
    manifest = lists.find(chosen, image)
    if manifest is None:
        raise NotInList(image, chosen)
    now = manifest.Descriptor.platform or Platform()
    features = (*(now.os_features or ()), *flags.items("os-features"))
    platform = msgspec.structs.replace(
        now,
        os=flags.text("os") or now.os,
        architecture=flags.text("arch") or now.architecture,
        variant=flags.text("variant") or now.variant,
        os_version=flags.text("os-version") or now.os_version,
        os_features=tuple(dict.fromkeys(features)) or None,
    )
    check_platform(platform)
    described = msgspec.structs.replace(manifest.Descriptor, platform=platform)
    lists.put(chosen, image, msgspec.structs.replace(manifest, Descriptor=described))


def run_manifest_inspect(context: Context, flags: Flags, names: list[str]) -> None:
    lists = _open_lists(context)
    verbose = flags.on("verbose")
    if len(names) > 1:
        chosen, image = map(_parse_name, names)
        manifest = lists.find(chosen, image)
        if manifest is None:
            raise NoSuchManifest(image)
        _show_image(context, manifest, verbose=verbose)
        return
    reference = _parse_name(names[0])
    images = lists.images(reference)
    if images:
        whole = encode_list(image.Descriptor for image in images)[1]
        _show_list(context, whole, images, verbose=verbose)
        return

    asyncio.run(_show_remote(context, flags, reference))


async def _show_remote(context: Context, flags: Flags, reference: Reference) -> None:
    """Print an image or a list from its registry, without entries of unknown digest algorithms."""
    verbose = flags.on("verbose")
    async with open_registries(context, [reference] if flags.on("insecure") else ()) as remote:
        repository, blob = await _find(remote, reference)
        parsed = parse_manifest(blob.data, blob.descriptor.mediaType, skip_foreign=True)
        if not isinstance(parsed, Index):
            _show_image(context, await _describe(str(reference), repository, blob), verbose=verbose)
            return
        images = []
        for entry in parsed.manifests if verbose else ():
            manifest = await fetch_manifest(repository, entry.digest, expected=entry)
            name = f"{reference.name}:{reference.tag}@{entry.digest}"
            images.append(await _describe(name, repository, manifest, entry.platform))
    whole = encode_list(msgspec.json.decode(blob.data, type=Listed).manifests)[1]
    _show_list(context, whole, images, verbose=verbose)


def _show_image(context: Context, manifest: ImageManifest, *, verbose: bool) -> None:
    shown = msgspec.to_builtins(manifest) if verbose else manifest.fields
    context.say(_format_json(shown))


def _show_list(
    context: Context, whole: bytes, images: Iterable[ImageManifest], *, verbose: bool
) -> None:
    """Print the encoded manifest list, or with `verbose` its images' details."""
    context.say(_format_json(msgspec.to_builtins(list(images))) if verbose else whole.decode())


def _format_json(value: Any) -> str:
    return json.dumps(value, indent="\t", ensure_ascii=False)


def run_manifest_push(context: Context, flags: Flags, names: list[str]) -> None:
    """Push a local list, first copying images from other repositories, and print its digest.

    --purge then deletes the local list. Raises NoSuchManifest for an unknown list, and Exit for an
    image in another registry.
    """
    lists = _open_lists(context)
    chosen = _parse_name(names[0])
    images = [(_parse_name(entry.Ref), entry) for entry in lists.images(chosen)]
    if not images:
        raise NoSuchManifest(chosen)
    for source, _ in images:
        if source.domain != chosen.domain:
            problem = "cannot use source images from a different registry than the target image"
            raise Exit(1, f"{problem}: {source.domain} != {chosen.domain}")

    async def send() -> None:
        async with open_registries(context, [chosen] if flags.on("insecure") else ()) as remote:
            for source, image in images:
                if source.name != chosen.name:
                    digest = image.Descriptor.digest
                    await remote.copy(digest, source, chosen)
                    context.say(f"Pushed ref {chosen.name}@{digest} with digest: {digest}")
            media_type, data = encode_list(image.Descriptor for _, image in images)
            await remote.put(chosen, data, media_type)
            context.say(sha256_of(data))

    asyncio.run(send())
    if flags.on("purge"):
        lists.remove(chosen)


def run_manifest_rm(context: Context, flags: Flags, names: list[str]) -> None:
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
        Flag("--insecure", _INSECURE),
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
        Flag("--insecure", _INSECURE),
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
