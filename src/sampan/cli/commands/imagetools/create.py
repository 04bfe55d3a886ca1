"""`buildx imagetools create`: create an image index from images in registries.

    imagetools create -t app:1 app:1-amd64 app:1-arm64
    imagetools create -t there.example/app:1 app:1

A source is a reference, a digest (of the target's repository), or a descriptor as JSON.
"""

import asyncio
from dataclasses import dataclass
from pathlib import Path

from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON
from sampan.cli.commands.imagetools.index import Combined, Entry, combine, read_annotation
from sampan.cli.commands.imagetools.remote import RemoteImages, open_registries
from sampan.cli.context import Context
from sampan.lib.jsontext import NotJson, decode, encode_indented
from sampan.lib.text.flags import Flag, Flags
from sampan.oci.digest import parse_digest
from sampan.oci.reference import Reference, parse_reference


@dataclass(frozen=True, slots=True)
class SourceArgument:
    """A parsed source argument. `reference` is None for a source in the target's repository."""

    reference: Reference | None
    known: Entry


def read_source(text: str) -> SourceArgument:
    """Parse a reference, a digest or a JSON descriptor. Raises Exit, InvalidReference."""
    if text.startswith("sha256:"):
        return SourceArgument(None, {"digest": parse_digest(text)})
    if not text.lstrip().startswith("{"):
        return SourceArgument(parse_reference(text).with_default_tag(), {})
    try:
        known = decode(text)
    except NotJson as error:
        raise Exit(1, f"ERROR: invalid descriptor: {error}") from error
    if "schemaVersion" in known:
        raise Exit(1, "ERROR: expected an OCI content descriptor, got a manifest or index")
    if "digest" not in known:
        raise Exit(1, "ERROR: invalid descriptor: digest is required")
    parse_digest(known["digest"])
    return SourceArgument(None, known)


def _read_sources(flags: Flags, names: list[str], tags: list[Reference]) -> list[SourceArgument]:
    """Parse the source images from `--file` and `names`; `--append` adds the first tag."""
    texts = []
    for name in flags.items("file"):
        try:
            texts.append(Path(name).read_text(encoding="utf-8-sig").strip())
        except (OSError, UnicodeDecodeError) as error:
            raise Exit(1, f"ERROR: {name}: {error}") from error
    wishes = [read_source(text) for text in [*texts, *names]]
    if not wishes:
        raise Exit(1, "ERROR: no sources specified")
    if flags.on("append") and tags:
        wishes.insert(0, SourceArgument(tags[0], {}))
    return wishes


def _locate(wishes: list[SourceArgument], tags: list[Reference]) -> list[Reference]:
    """Return a full reference for each source. Raises Exit if its repository is ambiguous."""
    named = [wish.reference for wish in wishes if wish.reference is not None]
    repositories = {reference.name for reference in [*named, *tags]}
    locations = []
    for wish in wishes:
        if wish.reference is not None:
            locations.append(wish.reference)
            continue
        if len(repositories) != 1:
            problem = "multiple repositories specified, cannot infer repository for"
            raise Exit(1, f"ERROR: {problem} {wish.known['digest']}")
        locations.append((named + tags)[0].without_tag().with_digest(wish.known["digest"]))
    return locations


def run_buildx_imagetools_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Combine the sources into one index and push it to each tag, or print it with --dry-run."""
    tags = [parse_reference(tag).with_default_tag() for tag in flags.items("tag")]
    if not tags and not flags.on("dry-run"):
        raise Exit(1, "ERROR: can't push with no tags specified, please set --tag or --dry-run")
    wishes = _read_sources(flags, names, tags)
    places = _locate(wishes, tags)
    annotations = [read_annotation(text) for text in flags.items("annotation")]
    platforms = [platform for text in flags.items("platform") for platform in text.split(",")]

    async def work() -> Combined:
        async with open_registries(context) as images:
            sources = [
                await images.source(place, wish.known)
                for place, wish in zip(places, wishes, strict=True)
            ]
            combined = combine(
                sources, annotations, platforms, prefer_index=flags.on("prefer-index")
            )
            if not flags.on("dry-run"):
                await _push(context, images, combined, places, tags)
            return combined

    combined = asyncio.run(work())
    if flags.on("dry-run"):
        context.out(combined.data.decode() + "\n")
    elif flags.text("metadata-file"):
        _write_metadata(flags.text("metadata-file"), combined, tags)


async def _push(
    context: Context,
    images: RemoteImages,
    combined: Combined,
    places: list[Reference],
    tags: list[Reference],
) -> None:
    """Copy the index's manifests to the tags' repositories, then push it to each tag."""
    for target in {tag.name: tag for tag in tags}.values():
        for entry, number in combined.parts:
            if places[number].name != target.name:
                digest = entry["digest"]
                context.err(f"copying {digest} from {places[number]} to {target.name}\n")
                await images.copy(digest, places[number], target)
    for tag in tags:
        context.err(f"pushing {combined.entry['digest']} to {tag}\n")
        await images.put(tag, combined.data, combined.entry["mediaType"])


def _write_metadata(path: str, combined: Combined, tags: list[Reference]) -> None:
    """Write the new image's descriptor and repository names to a JSON file."""
    document = {
        "containerimage.descriptor": combined.entry,
        "image.name": ",".join(sorted({tag.name for tag in tags})),
    }
    Path(path).write_text(encode_indented(document, "  "), encoding="utf-8")


CREATE = Command(
    run_buildx_imagetools_create,
    "[OPTIONS] [SOURCE...]",
    flags=(
        *COMMON,
        Flag("--annotation list", "Add an annotation (index:NAME=VALUE)"),
        Flag("--append", "Append to the image that the first tag names"),
        Flag("--dry-run", "Show the new image instead of pushing it"),
        Flag("-f, --file list", "Read a source's descriptor from a file"),
        Flag("--metadata-file string", "Write the result as JSON to the file"),
        Flag("-p, --platform list", "Only these platforms of the sources"),
        Flag("--prefer-index", "Create an index even for a single image", default=True),
        Flag("--progress string", "No effect: each copy is one line", hidden=True),
        Flag("-t, --tag list", "Name of the new image"),
    ),
)
