"""`buildx imagetools create`: create an image index from images in registries.

    imagetools create -t app:1 app:1-amd64 app:1-arm64
    imagetools create -t there.example/app:1 app:1

A source is a reference, a digest (of the target's repository), or a descriptor as JSON.
"""

import asyncio
from dataclasses import dataclass
from pathlib import Path

from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON_FLAGS
from sampan.cli.commands.imagetools.index import (
    CombinedIndex,
    DescriptorJson,
    combine,
    parse_annotation,
)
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
    descriptor: DescriptorJson


def parse_source(text: str) -> SourceArgument:
    """Parse a reference, a digest or a JSON descriptor. Raises Exit, InvalidReference."""
    if text.startswith("sha256:"):
        return SourceArgument(None, {"digest": parse_digest(text)})
    if not text.lstrip().startswith("{"):
        return SourceArgument(parse_reference(text).with_default_tag(), {})
    try:
        descriptor = decode(text)
    except NotJson as error:
        raise Exit(1, f"ERROR: invalid descriptor: {error}") from error
    if "schemaVersion" in descriptor:
        raise Exit(1, "ERROR: expected an OCI content descriptor, got a manifest or index")
    if "digest" not in descriptor:
        raise Exit(1, "ERROR: invalid descriptor: digest is required")
    parse_digest(descriptor["digest"])
    return SourceArgument(None, descriptor)


def _read_sources(flags: Flags, names: list[str], tags: list[Reference]) -> list[SourceArgument]:
    """Parse the source images from `--file` and `names`; `--append` adds the first tag.

    Raises Exit for an unreadable file, or if there are no sources.
    """
    texts = []
    for name in flags.get_list("file"):
        try:
            texts.append(Path(name).read_text(encoding="utf-8-sig").strip())
        except (OSError, UnicodeDecodeError) as error:
            raise Exit(1, f"ERROR: {name}: {error}") from error
    source_args = [parse_source(text) for text in [*texts, *names]]
    if not source_args:
        raise Exit(1, "ERROR: no sources specified")
    if flags.get_bool("append") and tags:
        source_args.insert(0, SourceArgument(tags[0], {}))
    return source_args


def _resolve_references(
    source_args: list[SourceArgument], tags: list[Reference]
) -> list[Reference]:
    """Return a full reference for each source.

    A digest or descriptor gets the repository that the other sources and the tags share. Raises
    Exit unless there is exactly one.
    """
    named = [source_arg.reference for source_arg in source_args if source_arg.reference is not None]
    repositories = {reference.name for reference in [*named, *tags]}
    references = []
    for source_arg in source_args:
        if source_arg.reference is not None:
            references.append(source_arg.reference)
            continue
        if len(repositories) != 1:
            problem = "multiple repositories specified, cannot infer repository for"
            raise Exit(1, f"ERROR: {problem} {source_arg.descriptor['digest']}")
        references.append(
            (named + tags)[0].without_tag().with_digest(source_arg.descriptor["digest"])
        )
    return references


def run_buildx_imagetools_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Combine the sources into one index and push it to each tag, or print it with --dry-run.

    A push also writes --metadata-file. Raises Exit without --tag or --dry-run.
    """
    tags = [parse_reference(tag).with_default_tag() for tag in flags.get_list("tag")]
    if not tags and not flags.get_bool("dry-run"):
        raise Exit(1, "ERROR: can't push with no tags specified, please set --tag or --dry-run")
    source_args = _read_sources(flags, names, tags)
    references = _resolve_references(source_args, tags)
    annotations = [parse_annotation(text) for text in flags.get_list("annotation")]
    platforms = [platform for text in flags.get_list("platform") for platform in text.split(",")]

    async def create_index() -> CombinedIndex:
        async with open_registries(context) as images:
            sources = [
                await images.fetch_source(reference, source_arg.descriptor)
                for reference, source_arg in zip(references, source_args, strict=True)
            ]
            combined = combine(
                sources, annotations, platforms, prefer_index=flags.get_bool("prefer-index")
            )
            if not flags.get_bool("dry-run"):
                await _push(context, images, combined, references, tags)
            return combined

    combined = asyncio.run(create_index())
    if flags.get_bool("dry-run"):
        context.out(combined.data.decode() + "\n")
    elif flags.get_text("metadata-file"):
        _write_metadata(flags.get_text("metadata-file"), combined, tags)


async def _push(
    context: Context,
    images: RemoteImages,
    combined: CombinedIndex,
    references: list[Reference],
    tags: list[Reference],
) -> None:
    """Copy the index's manifests to the tags' repositories, then push it to each tag.

    Manifests that are already in a repository are not copied. Each step is printed to stderr.
    """
    for target in {tag.name: tag for tag in tags}.values():
        for entry, number in combined.entries:
            if references[number].name != target.name:
                digest = entry["digest"]
                context.err(f"copying {digest} from {references[number]} to {target.name}\n")
                await images.copy(digest, references[number], target)
    for tag in tags:
        context.err(f"pushing {combined.descriptor['digest']} to {tag}\n")
        await images.push_manifest(tag, combined.data, combined.descriptor["mediaType"])


def _write_metadata(path: str, combined: CombinedIndex, tags: list[Reference]) -> None:
    """Write the new image's descriptor and repository names to a JSON file."""
    document = {
        "containerimage.descriptor": combined.descriptor,
        "image.name": ",".join(sorted({tag.name for tag in tags})),
    }
    Path(path).write_text(encode_indented(document, "  "), encoding="utf-8")


CREATE = Command(
    run_buildx_imagetools_create,
    "[OPTIONS] [SOURCE...]",
    flags=(
        *COMMON_FLAGS,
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
