"""`buildx history export`: records as one file that Docker Desktop imports (.dockerbuild).

A gzipped OCI layout: one manifest for each record, whose configuration is the record as JSON and
whose layers are the log and the attestations. Several records have an index over them.
"""

import gzip
import io
import sys
import tarfile

from msgspec.structs import asdict

from sampan.cli.building.local_refs import load_local_paths
from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildhistory.attachments import list_attachments, read_blob
from sampan.cli.commands.buildhistory.records import get_record, list_records
from sampan.cli.commands.buildx.common import COMMON_FLAGS, check_builder
from sampan.cli.context import Context
from sampan.cli.type_hints import Document
from sampan.lib.jsontext import encode, encode_indented
from sampan.lib.text.flags import Flag, Flags
from sampan.oci.digest import sha256_of
from sampan.oci.mediatypes import OCI_INDEX, OCI_MANIFEST
from sampan.oci.platform import host_platform
from sampan.wire.buildkit.history import HistoryRecord
from sampan.wire.buildkit.protobuf import Message

RECORD_MEDIA_TYPE = "application/vnd.buildkit.historyrecord.v0"
REFERENCE_ANNOTATION = "vnd.buildkit.history.reference"


def run_buildx_history_export(context: Context, flags: Flags, names: list[str]) -> None:
    """Export the named build records, by default the newest, to --output or stdout.

    --all exports every completed record. Raises Exit if no record is found, if --all has
    references, or if the output would go to a terminal.
    """
    check_builder(context, flags)
    if flags.get_bool("all") and names:
        raise Exit(1, "ERROR: cannot specify refs when using --all")
    path = flags.get_text("output")
    if not path and sys.stdout.isatty():
        raise Exit(1, "ERROR: refusing to write to console, use --output to specify a file")
    if flags.get_bool("all"):
        records = list_records(context, completed_only=True)
    else:
        records = [get_record(context, name) for name in names or [""]]
    if not records:
        raise Exit(1, "ERROR: no records found")
    layout = _Layout()
    manifests = [_add_record(context, layout, record) for record in records]
    data = layout.pack(manifests)
    if path:
        with open(path, "wb") as file:
            file.write(data)
    else:
        sys.stdout.buffer.write(data)


class _Layout:
    """An OCI layout that is assembled in memory."""

    def __init__(self) -> None:
        self._blobs: dict[str, bytes] = {}

    def add(self, media_type: str, data: bytes) -> Document:
        """Store a blob and return its descriptor."""
        digest = sha256_of(data)
        self._blobs[digest] = data
        return {"mediaType": media_type, "digest": digest, "size": len(data)}

    def add_document(self, media_type: str, document: Document) -> Document:
        """Add a JSON document as a blob, and return its descriptor."""
        return self.add(media_type, encode_indented(document, "  ").encode())

    def pack(self, manifests: list[Document]) -> bytes:
        """Return the layout as a gzipped tar, with these manifests at the top.

        Several manifests are nested in one index blob, so that index.json always has one entry.
        """
        root = manifests[0]
        if len(manifests) > 1:
            index = {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests}
            root = self.add_document(OCI_INDEX, index)
        descriptor = {name: root[name] for name in ("mediaType", "digest", "size")}
        index = {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [descriptor]}
        files = {f"blobs/{name.replace(':', '/')}": data for name, data in self._blobs.items()}
        files["index.json"] = encode(index).encode()
        files["oci-layout"] = b'{"imageLayoutVersion":"1.0.0"}'
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w") as archive:
            for name, data in sorted(files.items()):
                member = tarfile.TarInfo(name)
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
        return gzip.compress(out.getvalue(), mtime=0)


def _add_record(context: Context, layout: _Layout, record: HistoryRecord) -> Document:
    """Add a build's record and blobs to the layout; return its manifest's descriptor.

    The layers are the log, the error and the attestations, fetched from the engine.
    """
    blobs = [blob for blob in (record.logs, record.externalError) if blob is not None]
    layers = []
    for blob in [*blobs, *list_attachments(record)]:
        layer = layout.add(blob.media_type, read_blob(context, blob.digest))
        layers.append({**layer, "annotations": blob.annotations} if blob.annotations else layer)
    config = layout.add_document(RECORD_MEDIA_TYPE, _make_record_document(context, record))
    manifest = {
        "schemaVersion": 2,
        "mediaType": OCI_MANIFEST,
        "config": config,
        "layers": layers,
    }
    descriptor = layout.add_document(OCI_MANIFEST, manifest)
    return {**descriptor, "annotations": {REFERENCE_ANNOTATION: record.Ref}}


def _make_record_document(context: Context, record: HistoryRecord) -> Document:
    """Convert a build record to its exported JSON form, with platform and local paths."""
    fields = _message_to_dict(record)
    fields["DefaultPlatform"] = str(host_platform())
    source, dockerfile = load_local_paths(context, record.Ref)
    if source:
        local_state = {"Target": "default", "LocalPath": source, "DockerfilePath": dockerfile}
        fields["localState"] = local_state
    return fields


def _message_to_dict(message: Message) -> Document:
    """Return a message's non-empty fields, by their names in the protocol."""
    fields: Document = {}
    for name, value in asdict(message).items():
        if isinstance(value, Message):
            fields[name] = _message_to_dict(value)
        elif isinstance(value, list):
            value = [
                _message_to_dict(element) if isinstance(element, Message) else element
                for element in value
            ]
            fields[name] = value
        else:
            fields[name] = value
    return {name: value for name, value in fields.items() if value}


EXPORT = Command(
    run_buildx_history_export,
    "[OPTIONS] [REF...]",
    flags=(
        *COMMON_FLAGS,
        Flag("--all", "Export all build records"),
        Flag("--finalize", "No effect: records are always complete", hidden=True),
        Flag("-o, --output string", "Output file path"),
    ),
)
