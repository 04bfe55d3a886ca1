"""Local OCI layout directories, for images (`type=oci,tar=false`) and build caches.

    blobs/sha256/<hex>    written first, each renamed into place once its digest is verified
    index.json            written last, from the build's response; other images are retained

Blob names are validated digests, so an engine cannot cause path traversal.
"""

import hashlib
import os
from base64 import b64decode
from collections.abc import Mapping
from pathlib import Path

import msgspec

from sampan.errors import AlreadyExists, DataLoss, InvalidArgument, SampanError
from sampan.lib.atomicfile import write_atomic
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import parse_digest
from sampan.oci.manifest import Index, encode, parse_manifest
from sampan.oci.reference import parse_reference
from sampan.rpc.streams import GrpcStream
from sampan.store.layout.documents import (
    INDEX,
    LAYOUT,
    LAYOUT_DOCUMENT,
    NAME_ANNOTATION,
    REF_ANNOTATION,
    blob_path,
)
from sampan.wire.buildkit import protobuf
from sampan.wire.buildkit.content import (
    STORE_HEADER,
    ReadContentRequest,
    ReadContentResponse,
    WriteAction,
    WriteContentRequest,
    WriteContentResponse,
)

_CHUNK_BYTES = 1 << 20


class LayoutStores:
    """The gRPC Content service for the directories in `paths`, keyed by store id."""

    def __init__(self, paths: Mapping[str, str]) -> None:
        self._paths = paths

    def _locate(self, stream: GrpcStream, digest: str) -> Path:
        """Return a blob's path in the OCI layout that the call's header names.

        Raises InvalidArgument for an unknown store or a malformed digest.
        """
        path = self._paths.get(stream.headers.get(STORE_HEADER, ""))
        if path is None:
            raise InvalidArgument("no such directory")
        return Path(path) / blob_path(parse_digest(digest))

    async def send_blob(self, stream: GrpcStream) -> None:
        """Send one whole blob to the engine, ignoring offset and size: Content/Read."""
        request = protobuf.decode(ReadContentRequest, await stream.receive() or b"")
        with self._locate(stream, request.digest).open("rb") as source:
            while data := source.read(_CHUNK_BYTES):
                await stream.send(protobuf.encode(ReadContentResponse(data=data)))

    async def receive_blob(self, stream: GrpcStream) -> None:
        """Receive one blob from the engine, and check its digest: Content/Write.

        Stores the blob atomically. Raises AlreadyExists if it exists, and DataLoss on a mismatch.
        """
        request = protobuf.decode(WriteContentRequest, await stream.receive() or b"")
        digest = parse_digest(request.expected)
        target = self._locate(stream, digest)
        if target.exists():
            raise AlreadyExists(f"{digest} already exists")
        target.parent.mkdir(parents=True, exist_ok=True)
        temporary = target.with_name(f".{target.name}.{os.urandom(5).hex()}")
        try:
            with temporary.open("xb") as out:
                hasher = hashlib.sha256()
                while request.action != WriteAction.COMMIT:
                    out.write(request.data)
                    hasher.update(request.data)
                    await _acknowledge_write(stream, request, out.tell())
                    request = protobuf.decode(WriteContentRequest, await stream.receive() or b"")
                if f"sha256:{hasher.hexdigest()}" != digest:
                    raise DataLoss(f"the received content does not match digest {digest}")
                size = out.tell()
            temporary.rename(target)
        finally:
            temporary.unlink(missing_ok=True)
        await _acknowledge_write(stream, request, size)


async def _acknowledge_write(stream: GrpcStream, request: WriteContentRequest, offset: int) -> None:
    """Acknowledge a content write request, reporting the current offset."""
    response = WriteContentResponse(
        action=request.action, offset=offset, total=request.total, digest=request.expected
    )
    await stream.send(protobuf.encode(response))


def write_index(path: str, exporter_response: Mapping[str, str]) -> None:
    """Add the built image to the layout's index, under its names or else as `latest`.

    Replaces entries with the same name and tag, and writes the `oci-layout` file too.
    """
    descriptor = msgspec.json.decode(
        b64decode(exporter_response["containerimage.descriptor"]), type=Descriptor
    )
    names = [name for name in exporter_response.get("image.name", "").split(",") if name]
    annotations = [_make_annotations(name) for name in names] or [{REF_ANNOTATION: "latest"}]
    _update_index(Path(path), descriptor, annotations)


def write_cache_index(path: str, tag: str, manifest: str) -> None:
    """Add a cache to the layout's index, if it was written; `manifest` is its descriptor."""
    descriptor = msgspec.json.decode(manifest, type=Descriptor)
    if (Path(path) / blob_path(descriptor.digest)).exists():
        _update_index(Path(path), descriptor, [{REF_ANNOTATION: tag}])


def find_cache(path: str, tag: str) -> str:
    """Return the digest of the cache with that tag, else of an untagged cache, else "".

    An unreadable or malformed index also yields "".
    """
    try:
        entries = _read_index(Path(path))
    except (OSError, SampanError):
        return ""
    digests = {_select_names(entry).get(REF_ANNOTATION): entry.digest for entry in entries}
    return digests.get(tag) or digests.get(None, "")


def _update_index(root: Path, descriptor: Descriptor, names: list[dict[str, str]]) -> None:
    """Rewrite the layout marker and index so that `names` point to `descriptor`; keep the rest."""
    others = [entry for entry in _read_index(root) if _select_names(entry) not in names]
    entries = [
        msgspec.structs.replace(descriptor, annotations={**(descriptor.annotations or {}), **name})
        for name in names
    ]
    index = Index(mediaType=mediatypes.OCI_INDEX, manifests=(*others, *entries))
    write_atomic(root / LAYOUT, LAYOUT_DOCUMENT, mode=0o644)
    write_atomic(root / INDEX, encode(index), mode=0o644)


def _read_index(root: Path) -> tuple[Descriptor, ...]:
    """Return the manifests in an OCI layout's index; () if it is missing or is not an index.

    Raises SampanError if the file is malformed.
    """
    try:
        index = parse_manifest((root / INDEX).read_bytes(), mediatypes.OCI_INDEX)
    except FileNotFoundError:
        return ()
    return index.manifests if isinstance(index, Index) else ()


def _make_annotations(name: str) -> dict[str, str]:
    """Build the annotations that give an index entry its image name and tag."""
    tag = parse_reference(name).with_default_tag().tag or ""
    return {NAME_ANNOTATION: name, REF_ANNOTATION: tag}


def _select_names(entry: Descriptor) -> dict[str, str]:
    """Return an index entry's image name and tag annotations."""
    annotations = entry.annotations or {}
    return {
        name: annotations[name] for name in (NAME_ANNOTATION, REF_ANNOTATION) if name in annotations
    }
