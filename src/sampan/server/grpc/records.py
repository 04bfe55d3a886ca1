"""The gRPC methods for the build history: records of past builds, and blobs by digest.

`docker buildx history` reads records over Control, and the logs and attestations that they name
over containerd's Content service. That service also serves image blobs.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

from sampan.engine.builds.buildkit.history import BuildHistory
from sampan.errors import NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.oci.digest import Digest, parse_digest
from sampan.rpc.connection import Handler
from sampan.rpc.methods import make_unary_handler, read_request
from sampan.rpc.streams import GrpcStream
from sampan.store.content import ContentStore
from sampan.wire.buildkit.common import Empty
from sampan.wire.buildkit.content import (
    INFO,
    READ,
    BlobInfo,
    ContentInfoResponse,
    InfoRequest,
    ReadContentRequest,
    ReadContentResponse,
)
from sampan.wire.buildkit.history import HistoryRequest, HistoryUpdate
from sampan.wire.buildkit.protobuf import Message, encode

_CONTROL_PREFIX = "/moby.buildkit.v1.Control/"
_CHUNK_BYTES = 1 << 20


class RecordServices(BaseComponent, kw_only=True):
    history: BuildHistory
    content: ContentStore
    workers: Workers

    def methods(self) -> Mapping[str, Handler]:
        return {
            f"{_CONTROL_PREFIX}ListenBuildHistory": self._listen_history,
            f"{_CONTROL_PREFIX}UpdateBuildHistory": make_unary_handler(
                HistoryUpdate, self._update_history
            ),
            INFO: make_unary_handler(InfoRequest, self._describe_blob),
            READ: self._read_blob,
        }

    async def _listen_history(self, stream: GrpcStream) -> None:
        """Stream the selected history events, following new ones unless `EarlyExit` is set.

        A `Filter` isn't applied; it only disables `Limit`.
        """
        request = await read_request(stream, HistoryRequest)
        events = self.history.listen(
            reference=request.Ref,
            active=request.ActiveOnly,
            follow=not request.EarlyExit,
            limit=0 if request.Filter else request.Limit,  # the client still filters
        )
        async for event in events:
            await stream.send(encode(event))

    async def _update_history(self, request: HistoryUpdate) -> Message:
        """Delete, pin or unpin a record of the build history; `Finalize` does nothing."""
        if request.Delete:
            await self.history.remove(request.Ref)
        elif not request.Finalize:  # Finalize requests traces, which records don't need
            await self.history.pin(request.Ref, pinned=request.Pinned)
        return Empty()

    async def _describe_blob(self, request: InfoRequest) -> Message:
        """Return the digest and size of a history or image blob. Raises NotFound."""
        path = await self.workers.run(self._find_blob, request.digest)
        return ContentInfoResponse(BlobInfo(request.digest, path.stat().st_size))

    async def _read_blob(self, stream: GrpcStream) -> None:
        """Stream the requested range of a blob in 1 MiB messages. Raises NotFound."""
        request = await read_request(stream, ReadContentRequest)
        path = await self.workers.run(self._find_blob, request.digest)
        chunks = _read_chunks(path, request.offset, request.size)
        offset = request.offset
        while data := await self.workers.run(next, chunks, b""):
            await stream.send(encode(ReadContentResponse(offset, data)))
            offset += len(data)

    def _find_blob(self, digest: str) -> Path:
        """Return the file of a blob of the history or of an image. Raises NotFound."""
        blob = self.history.find_blob(digest)
        if blob is not None:
            return blob
        parsed = Digest(parse_digest(digest))
        if not self.content.has(parsed):
            raise NotFound(f"content {digest}: not found")
        return self.content.path(parsed)


def _read_chunks(path: Path, offset: int, size_bytes: int) -> Iterator[bytes]:
    """Yield `size_bytes` of a file from `offset` on, in chunks; 0 means up to its end."""
    with path.open("rb") as source:
        source.seek(offset)
        remaining = size_bytes if size_bytes > 0 else path.stat().st_size
        while remaining > 0 and (data := source.read(min(_CHUNK_BYTES, remaining))):
            remaining -= len(data)
            yield data
