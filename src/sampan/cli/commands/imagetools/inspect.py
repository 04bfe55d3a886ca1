"""`buildx imagetools inspect`: show the manifest or index of a reference in a registry.

A template has `.Name`, `.Manifest`, `.Image`, `.SBOM` and `.Provenance`; the last three by platform
("linux/amd64") where there are several. They are fetched only if the template may use them.
"""

import asyncio
import re
from typing import Any

from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON_FLAGS
from sampan.cli.commands.imagetools.index import REFERENCE_DIGEST, get_platform, is_index
from sampan.cli.commands.imagetools.remote import open_registries
from sampan.cli.context import Context
from sampan.cli.output import render_template, unescape
from sampan.lib.gotemplate.functions import FUNCTIONS
from sampan.lib.gotemplate.nodes import TemplateError
from sampan.lib.gotemplate.template import Template
from sampan.lib.gotemplate.values import GoStruct, to_json
from sampan.lib.jsontext import decode, encode_indented
from sampan.lib.text.flags import Flag, Flags
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.client import Repository
from sampan.registry.resolver import ManifestBlob, fetch_manifest, fetch_small_blob

Document = dict[str, Any]

_PREDICATE_TYPE_ANNOTATION = "in-toto.io/predicate-type"
_SPDX_PREDICATE = "https://spdx.dev/Document"
_SLSA_PREDICATE_PREFIX = "https://slsa.dev/provenance/"
# Go field names that are not simply the capitalized JSON name.
_GO_NAMES = {
    "os": "OS",
    "os.version": "OSVersion",
    "os.features": "OSFeatures",
    "rootfs": "RootFS",
    "diff_ids": "DiffIDs",
    "created_by": "CreatedBy",
    "empty_layer": "EmptyLayer",
    "urls": "URLs",
}
_MANIFEST_FIELD_PATTERN = re.compile(r"\.(Name|Manifest)\b")
_DETAIL_FIELD_PATTERN = re.compile(r"\.(Image|SBOM|Provenance)\b")
_IMAGE_CONFIG_FIELDS = (  # image config fields; older configs have more
    *("created", "author", "architecture", "os", "os.version", "os.features", "variant"),
    *("config", "rootfs", "history"),
)
_MAP_FIELDS = frozenset({"annotations", "Labels", "ExposedPorts", "Volumes"})


def run_buildx_imagetools_inspect(context: Context, flags: Flags, names: list[str]) -> None:
    """Print a registry's manifest for a reference: readable, raw or through a template.

    Raises Exit if --raw and --format are combined.
    """
    format_text = flags.get_text("format")
    if format_text and flags.get_bool("raw"):
        raise Exit(1, "ERROR: format and raw cannot be used together")
    reference = parse_reference(names[0]).with_default_tag()
    context.out(
        asyncio.run(_describe_reference(context, reference, format_text, raw=flags.get_bool("raw")))
    )


async def _describe_reference(
    context: Context, reference: Reference, format_text: str, *, raw: bool
) -> str:
    """Fetch an image's manifest and return it raw, readable, or through a template.

    An empty format and `{{.Manifest}}` give the readable form. Configs and attestations are fetched
    only if the template may use them.
    """
    async with open_registries(context) as images:
        repository, blob = await images.resolve(reference)
        if raw:
            return blob.data.decode()
        if format_text.replace(" ", "") in {"", "{{.Manifest}}"}:
            return _format_manifest(reference, blob)
        json_fields = {"name": str(reference), "manifest": _describe_manifest(blob)}
        go_fields: Document = {"Name": json_fields["name"], "Manifest": json_fields["manifest"]}
        if not _MANIFEST_FIELD_PATTERN.search(format_text) or _DETAIL_FIELD_PATTERN.search(
            format_text
        ):
            details = await _ImageDetailsLoader(repository, blob).load()
            json_fields["image"] = details["Image"]
            go_fields.update(details)
        return _render(format_text, GoStruct(json_fields, go_fields))


def _render(text: str, struct: GoStruct) -> str:
    """Render the Go template `text` with the image's data.

    Its `json` function indents. Raises Exit for an invalid template.
    """
    functions = {**FUNCTIONS, "json": (1, 1, _to_indented_json)}
    try:
        template = Template(unescape(text), functions=functions)
    except TemplateError as error:
        raise Exit(1, f"ERROR: {error}") from error
    return render_template(template, struct)


def _to_indented_json(value: object) -> str:
    """Encode a template value as indented JSON."""
    return encode_indented(decode(to_json(value)), "  ")


def _format_manifest(reference: Reference, blob: ManifestBlob) -> str:
    """Format a manifest's name, media type and digest, followed by the entries of an index."""
    media_type = blob.descriptor.mediaType
    digest = blob.descriptor.digest
    text = f"Name:      {reference}\nMediaType: {media_type}\nDigest:    {digest}\n"
    document = decode(blob.data)
    if "manifests" not in document:
        return text
    entries: list[Document] = document["manifests"]
    lines = [f"{text}           \nManifests: \n"]
    for number, entry in enumerate(entries):
        longest_label = (
            "Annotations:" if any(map(_get_annotations, entries[number:])) else "MediaType:"
        )
        lines.append(" " * (len(longest_label) + 3) + "\n" if number else "")
        lines.append(_format_entry(reference, entry, len(longest_label)))
    return "".join(lines)


def _get_annotations(entry: Document) -> dict[str, str]:
    return entry.get("annotations") or {}


def _format_entry(reference: Reference, entry: Document, width: int) -> str:
    """Format one manifest of an index as lines, with labels padded to `width`.

    Shows name, media type, platform, OS version, URLs and annotations, omitting empty ones.
    """
    fields = {
        "Name": f"{reference}@{entry['digest']}",
        "MediaType": entry["mediaType"],
        "Platform": str(get_platform(entry) or ""),
        "OSVersion": (entry.get("platform") or {}).get("os.version", ""),
        "URLs": ", ".join(entry.get("urls") or ()),
    }
    text = "".join(f"  {name + ':':<{width}} {value}\n" for name, value in fields.items() if value)
    if annotations := _get_annotations(entry):
        name_width = max(map(len, annotations)) + 1
        lines = (f"    {name + ':':<{name_width}} {value}\n" for name, value in annotations.items())
        text += "  Annotations: \n" + "".join(lines)
    return text


def _to_go_struct(value: object, key: str = "") -> object:
    """Convert JSON objects to structs whose fields also have their Go names.

    Annotations, labels, exposed ports and volumes remain dicts.
    """
    if isinstance(value, list):
        return [_to_go_struct(element) for element in value]
    if not isinstance(value, dict) or key in _MAP_FIELDS:
        return value
    members = {name: _to_go_struct(member, name) for name, member in value.items()}
    names = {_GO_NAMES.get(name, name[:1].upper() + name[1:]): name for name in members}
    return GoStruct(members, {go: members[name] for go, name in names.items()})


def _describe_manifest(blob: ManifestBlob) -> object:
    """Return a manifest's descriptor, with an index's entries, as a template value."""
    descriptor = blob.descriptor
    fields = {
        "mediaType": descriptor.mediaType,
        "digest": descriptor.digest,
        "size": descriptor.size,
    }
    document = decode(blob.data)
    if "manifests" not in document:
        return _to_go_struct(fields)
    index_fields = {
        name: document[name] for name in ("manifests", "annotations") if name in document
    }
    return _to_go_struct({"schemaVersion": 2, **fields, **index_fields})


class _ImageDetailsLoader:
    """A loader for the image configs and attestations of a manifest or index."""

    def __init__(self, repository: Repository, blob: ManifestBlob) -> None:
        self._repository = repository
        self._blob = blob

    async def load(self) -> Document:
        """Fetch `Image`, `SBOM` and `Provenance`; by platform if there are several images.

        Attestation entries and nested indexes are not counted as images.
        """
        by_platform: dict[str, Document] = {}
        entries = decode(self._blob.data).get("manifests") or [{"digest": ""}]
        for entry in entries:
            if REFERENCE_DIGEST in _get_annotations(entry):
                continue
            blob = await self._fetch_manifest(entry["digest"])
            if is_index({"mediaType": blob.descriptor.mediaType}):
                continue
            raw_config = await self._fetch_json(decode(blob.data)["config"])
            config = {name: raw_config[name] for name in _IMAGE_CONFIG_FIELDS if name in raw_config}
            attestations = [
                candidate for candidate in entries if _is_attestation_of(candidate, entry["digest"])
            ]
            platform = str(get_platform({"platform": _pick_platform(config)}) or "")
            by_platform[platform] = {
                "Image": _to_go_struct(config),
                **await self._load_attestations(attestations),
            }
        if len(by_platform) == 1:
            return next(iter(by_platform.values()))
        kinds = ("Image", "SBOM", "Provenance")
        return {
            kind: {name: document[kind] for name, document in by_platform.items()} for kind in kinds
        }

    async def _load_attestations(self, entries: list[Document]) -> Document:
        """Fetch the SBOM and the provenance from the attestation manifests in `entries`.

        Returns `SBOM` with the member `SPDX`, and `Provenance` with `SLSA`; a missing one is an
        empty struct.
        """
        attested: Document = {"SBOM": GoStruct({}), "Provenance": GoStruct({})}
        for entry in entries:
            for layer in decode((await self._fetch_manifest(entry["digest"])).data)["layers"]:
                predicate_type = (layer.get("annotations") or {}).get(
                    _PREDICATE_TYPE_ANNOTATION, ""
                )
                if predicate_type == _SPDX_PREDICATE:
                    attested["SBOM"] = GoStruct(
                        {"SPDX": (await self._fetch_json(layer))["predicate"]}
                    )
                elif predicate_type.startswith(_SLSA_PREDICATE_PREFIX):
                    statement = await self._fetch_json(layer)
                    attested["Provenance"] = GoStruct({"SLSA": statement["predicate"]})
        return attested

    async def _fetch_manifest(self, digest: str) -> ManifestBlob:
        """Fetch the manifest with this digest; "" stands for the top manifest."""
        return await fetch_manifest(self._repository, digest) if digest else self._blob

    async def _fetch_json(self, descriptor: Document) -> Document:
        """Fetch the blob that the descriptor names, and decode it as JSON."""
        blob_descriptor = Descriptor(
            mediaType=descriptor["mediaType"],
            digest=Digest(descriptor["digest"]),
            size=descriptor["size"],
        )
        document: Document = decode(await fetch_small_blob(self._repository, blob_descriptor))
        return document


def _is_attestation_of(entry: Document, digest: str) -> bool:
    """Return whether the entry's reference digest annotation equals `digest`; "" never matches."""
    return bool(digest) and _get_annotations(entry).get(REFERENCE_DIGEST) == digest


def _pick_platform(config: Document) -> Document:
    """Return the os, architecture and variant fields of an image config."""
    return {name: config[name] for name in ("os", "architecture", "variant") if name in config}


INSPECT = Command(
    run_buildx_imagetools_inspect,
    "[OPTIONS] NAME",
    flags=(
        *COMMON_FLAGS,
        Flag("--format string", 'Format output by a Go template (default "{{.Manifest}}")'),
        Flag("--raw", "Show the original manifest"),
    ),
)
