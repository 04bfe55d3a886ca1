"""A build context that the client uploads: a tar or a Dockerfile from its standard input.

The request refers to the upload by a placeholder URL (`http://buildkit-session/<id>`), which
identifies a session stream. Docker CLIs before version 23 POST the upload in a separate request
instead; `PostedUploads` matches that request with its build.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.concurrency.thread_streams import BlockingSource, stream_to_thread
from sampan.rpc.calls import GrpcCaller
from sampan.wire.buildkit.common import BytesMessage
from sampan.wire.buildkit.protobuf import decode
from sampan.wire.buildkit.session import UPLOAD, UPLOAD_PATH_HEADER, UPLOAD_URL

POSTED_URL = f"{UPLOAD_URL}posted/"  # URL prefix of uploads sent in a separate request
RENDEZVOUS_TIMEOUT_S = 30.0

MakeDirectory = Callable[[], Awaitable[Path]]


class UploadMissing(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("the client sent no build context")


class PostedUploads:
    """Pending context uploads, by build id."""

    def __init__(self) -> None:
        self._pending: dict[str, _Rendezvous] = {}

    async def offer(self, identifier: str, body: AsyncIterator[bytes]) -> None:
        """Offer an upload to a build, and wait until the build has read it.

        Returns silently if no build starts reading within `RENDEZVOUS_TIMEOUT_S`. Raises
        InvalidArgument for a duplicate upload.
        """
        rendezvous = self._pending.setdefault(identifier, _Rendezvous())
        rendezvous.set_body(body)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(RENDEZVOUS_TIMEOUT_S):
                    await rendezvous.started.wait()
                await rendezvous.finished.wait()
        finally:  # either side may have disconnected before the transfer
            if self._pending.get(identifier) is rendezvous:
                del self._pending[identifier]

    async def receive(self, url: str, path: Path) -> None:
        """Wait for the upload at `url` and write it to `path`. Raises UploadMissing on timeout."""
        identifier = url.removeprefix(POSTED_URL)
        rendezvous = self._pending.setdefault(identifier, _Rendezvous())
        try:
            async with asyncio.timeout(RENDEZVOUS_TIMEOUT_S):
                body = await rendezvous.body
            rendezvous.started.set()
            await _write_file(body, path)
        except TimeoutError:
            raise UploadMissing from None
        finally:
            self._pending.pop(identifier, None)
            rendezvous.finished.set()


class _Rendezvous:
    """The rendezvous between an upload request and its build."""

    def __init__(self) -> None:
        self.body: asyncio.Future[AsyncIterator[bytes]] = asyncio.get_running_loop().create_future()
        self.started = asyncio.Event()
        self.finished = asyncio.Event()

    def set_body(self, body: AsyncIterator[bytes]) -> None:
        """Pass an uploaded context to its build. Raises InvalidArgument for a second upload."""
        if self.body.done():
            raise InvalidArgument("the build context of this build was already sent")
        self.body.set_result(body)


class SessionUploads:
    """The uploads of one build, retained until it ends because a frontend may read them again."""

    def __init__(
        self, get_caller: Callable[[], Awaitable[GrpcCaller]], make_directory: MakeDirectory
    ) -> None:
        self._get_caller = get_caller
        self._make_directory = make_directory
        self._paths: dict[str, Path] = {}
        self._lock = asyncio.Lock()

    async def fetch(self, url: str) -> Path:
        """Return the path of an upload; fetch it the first time. Raises Unsupported, CallFailed."""
        async with self._lock:
            if url not in self._paths:
                path = await self._make_directory() / "upload"
                caller = await self._get_caller()
                if not caller.supports(UPLOAD):
                    raise Unsupported("the client's session has no upload")
                await _write_file(_receive_chunks(caller, url), path)
                self._paths[url] = path
            return self._paths[url]


async def _write_file(chunks: AsyncIterator[bytes], path: Path) -> None:
    """Write the chunks to a new file in a thread. Raises FileExistsError if it exists."""

    def write(source: BlockingSource) -> None:
        with path.open("xb") as out:
            while chunk := source.read(1 << 20):
                out.write(chunk)

    await stream_to_thread(chunks, write)


async def _receive_chunks(caller: GrpcCaller, url: str) -> AsyncIterator[bytes]:
    """Yield the chunks of the client's upload that the URL names."""
    async with caller.call(UPLOAD, [(UPLOAD_PATH_HEADER, urlsplit(url).path)]) as exchange:
        while (message := await exchange.receive()) is not None:
            yield decode(BytesMessage, message).data
        await exchange.finish()
