"""A client directory that the build session exposes as a content store.

Used for `type=local` build caches and OCI layouts. The engine sends the blobs, and the client
writes the directory's index from the build's response.
"""

from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

from sampan.engine.builds.buildkit.build_call import BuildCall
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.engine.builds.cache_directory import EngineDirectory
from sampan.engine.builds.cache_store import BlobStore, OpenBlobStore
from sampan.errors import DataLoss, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.oci.digest import Digest
from sampan.rpc.calls import CallFailed, GrpcCaller
from sampan.wire.buildkit.common import Code
from sampan.wire.buildkit.content import (
    CACHE_STORE,
    READ,
    STORE_HEADER,
    WRITE,
    ReadContentRequest,
    ReadContentResponse,
    WriteAction,
    WriteContentRequest,
)
from sampan.wire.buildkit.protobuf import decode, encode

CHUNK_BYTES = 1 << 20


class ClientStore:
    """A client directory, accessed through the session's content API (cache_store.BlobStore)."""

    def __init__(self, caller: GrpcCaller, name: str) -> None:
        self._caller = caller
        self._headers = [(STORE_HEADER, name)]

    async def read_chunks(self, digest: Digest) -> AsyncIterator[bytes]:
        """Yield a blob's content. Raises CallFailed with the client's error message."""
        async with self._caller.call(READ, self._headers) as exchange:
            await exchange.send(encode(ReadContentRequest(digest)))
            await exchange.finish()
            while (message := await exchange.receive()) is not None:
                yield decode(ReadContentResponse, message).data

    async def write(self, digest: Digest, size_bytes: int, data: AsyncIterator[bytes]) -> None:
        """Send a blob, unless the client has it already. Raises CallFailed, DataLoss."""
        request = partial(WriteContentRequest, ref=digest, total=size_bytes, expected=digest)
        offset = 0
        try:
            async with self._caller.call(WRITE, self._headers) as exchange:
                async for chunk in data:
                    for start in range(0, len(chunk), CHUNK_BYTES):
                        part = chunk[start : start + CHUNK_BYTES]
                        message = request(action=WriteAction.WRITE, offset=offset, data=part)
                        await exchange.send(encode(message))
                        await exchange.receive()
                        offset += len(part)
                await exchange.send(encode(request(action=WriteAction.COMMIT, offset=offset)))
                await exchange.finish()
                while await exchange.receive() is not None:
                    pass
        except CallFailed as error:
            if error.status.code == Code.ALREADY_EXISTS:
                return
            raise
        if offset != size_bytes:
            raise DataLoss(f"{digest} has {offset} bytes instead of {size_bytes}")


def make_store_finder(sessions: ClientSessions, call: BuildCall, workers: Workers) -> OpenBlobStore:
    """Return a function that opens the build's cache directories, or raises Unsupported.

    It prefers the client's content store. Otherwise an absolute path on the engine's host is
    opened, but only if the client, not a frontend, specified it.
    """

    async def find(path: str) -> BlobStore:
        caller = await sessions.get(call.session) if call.session else None
        if caller is not None and caller.supports(WRITE):
            return ClientStore(caller, f"{CACHE_STORE}{path}")
        if path.startswith("/") and path in call.cache_paths:
            return EngineDirectory(Path(path), workers)
        raise Unsupported(f"the client doesn't share the build cache directory {path}")

    return find
