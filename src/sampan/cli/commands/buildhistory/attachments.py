"""The attachments of a build's record, logs and attestations, read by digest."""

from __future__ import annotations

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.hints import Any
from sampan.client.buildkit.calls import ask
from sampan.lib.jsontext import NotJson, decode
from sampan.wire.buildkit.content import READ, ReadContentRequest, ReadContentResponse

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.buildkit.history import BlobDescriptor, HistoryRecord

PREDICATE = "in-toto.io/predicate-type"
PROVENANCE = "https://slsa.dev/provenance/"
SPDX = "https://spdx.dev/Document"


def read_blob(context: Context, digest: str) -> bytes:
    """Read a blob from the builder's content store. Raises CallFailed."""
    pieces = ask(context.client, READ, ReadContentRequest(digest), ReadContentResponse)
    return b"".join(piece.data for piece in pieces)


def get_attachment_type(blob: BlobDescriptor) -> str:
    return blob.annotations.get(PREDICATE, "") or blob.media_type


def list_attachments(record: HistoryRecord) -> list[BlobDescriptor]:
    """Return the attestations of a build's result, sorted by type."""
    return sorted(
        record.Result.Attestations if record.Result is not None else [], key=get_attachment_type
    )


def find_attachment(record: HistoryRecord, kind: str) -> BlobDescriptor:
    """Return the record's attachment of a type, `provenance` or `sbom`. Raises Exit."""
    wanted = {"provenance": PROVENANCE, "sbom": SPDX}.get(kind, kind)
    for blob in list_attachments(record):
        if get_attachment_type(blob) == wanted or (
            kind == "provenance" and get_attachment_type(blob).startswith(wanted)
        ):
            return blob
    raise Exit(1, f'ERROR: no matching attachment found for ref "{record.Ref}"')


def list_materials(context: Context, record: HistoryRecord) -> list[dict[str, Any]]:
    """Return the sources that the build's provenance lists, with their digests.

    Returns an empty list without provenance. Raises Exit if the provenance is not valid JSON.
    """
    provenances = [
        attachment
        for attachment in list_attachments(record)
        if get_attachment_type(attachment).startswith(PROVENANCE)
    ]
    if not provenances:
        return []
    try:
        told = decode(read_blob(context, provenances[0].digest))
    except NotJson as error:
        raise Exit(
            1, f"ERROR: provenance {provenances[0].digest} can't be read: {error}"
        ) from error
    told = told.get("predicate", told)
    materials = told.get("buildDefinition", {}).get("resolvedDependencies") or []
    return [
        {
            "URI": material.get("uri", ""),
            "Digests": [
                f"{kind}:{value}" for kind, value in (material.get("digest") or {}).items()
            ],
        }
        for material in materials
    ]
