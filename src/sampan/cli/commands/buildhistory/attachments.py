"""The attachments of a build's record, logs and attestations, read by digest."""

from __future__ import annotations

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.cli.type_hints import Any
from sampan.client.buildkit.calls import call_grpc
from sampan.lib.jsontext import NotJson, decode
from sampan.wire.buildkit.content import READ, ReadContentRequest, ReadContentResponse

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.buildkit.history import BlobDescriptor, HistoryRecord

PREDICATE_TYPE_ANNOTATION = "in-toto.io/predicate-type"
PROVENANCE_PREFIX = "https://slsa.dev/provenance/"
SPDX_PREDICATE = "https://spdx.dev/Document"


def read_blob(context: Context, digest: str) -> bytes:
    """Read a blob from the builder's content store. Raises CallFailed."""
    chunks = call_grpc(context.client, READ, ReadContentRequest(digest), ReadContentResponse)
    return b"".join(chunk.data for chunk in chunks)


def get_attachment_type(blob: BlobDescriptor) -> str:
    """Return the blob's in-toto predicate type, or else its media type."""
    return blob.annotations.get(PREDICATE_TYPE_ANNOTATION, "") or blob.media_type


def list_attachments(record: HistoryRecord) -> list[BlobDescriptor]:
    """Return the attestations of a build's result, sorted by type."""
    return sorted(
        record.Result.Attestations if record.Result is not None else [], key=get_attachment_type
    )


def get_attachment(record: HistoryRecord, kind: str) -> BlobDescriptor:
    """Return the record's first attachment of a type, which may be `provenance` or `sbom`.

    Raises Exit if there is none.
    """
    attachment_type = {"provenance": PROVENANCE_PREFIX, "sbom": SPDX_PREDICATE}.get(kind, kind)
    for blob in list_attachments(record):
        if get_attachment_type(blob) == attachment_type or (
            kind == "provenance" and get_attachment_type(blob).startswith(attachment_type)
        ):
            return blob
    raise Exit(1, f'ERROR: no matching attachment found for ref "{record.Ref}"')


def list_materials(context: Context, record: HistoryRecord) -> list[dict[str, Any]]:
    """Return the sources that the build's provenance lists, with their digests.

    Each is `{"URI", "Digests"}`. Returns an empty list without provenance. Raises Exit if the
    provenance is not valid JSON.
    """
    provenances = [
        attachment
        for attachment in list_attachments(record)
        if get_attachment_type(attachment).startswith(PROVENANCE_PREFIX)
    ]
    if not provenances:
        return []
    try:
        provenance = decode(read_blob(context, provenances[0].digest))
    except NotJson as error:
        raise Exit(
            1, f"ERROR: provenance {provenances[0].digest} can't be read: {error}"
        ) from error
    provenance = provenance.get("predicate", provenance)
    materials = provenance.get("buildDefinition", {}).get("resolvedDependencies") or []
    return [
        {
            "URI": material.get("uri", ""),
            "Digests": [
                f"{kind}:{value}" for kind, value in (material.get("digest") or {}).items()
            ],
        }
        for material in materials
    ]
