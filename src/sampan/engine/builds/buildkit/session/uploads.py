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
MEETING_TIMEOUT_S = 30.0

MakeFolder = Callable[[], Awaitable[Path]]


class UploadMissing(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("the client sent no build context")


class PostedUploads:
    """Pending context uploads, by build id."""

    def __init__(self) -> None:
        self._meetings: dict[str, _Meeting] = {}

    async def offer(self, identifier: str, body: AsyncIterator[bytes]) -> None:
        """Offer an upload to a build, and wait until the build has read it.

        Returns silently if no build starts reading within `MEETING_TIMEOUT_S`. Raises
        InvalidArgument for a duplicate upload.
        """
        meeting = self._meetings.setdefault(identifier, _Meeting())
        meeting.arrive(body)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(MEETING_TIMEOUT_S):
                    await meeting.begun.wait()
                await meeting.ended.wait()
        finally:  # either side may have disconnected before the transfer
            if self._meetings.get(identifier) is meeting:
                del self._meetings[identifier]

    async def take(self, url: str, path: Path) -> None:
        """Wait for the upload at `url` and write it to `path`. Raises UploadMissing on timeout."""
        identifier = url.removeprefix(POSTED_URL)
        meeting = self._meetings.setdefault(identifier, _Meeting())
        try:
            async with asyncio.timeout(MEETING_TIMEOUT_S):
                body = await meeting.body
            meeting.begun.set()
            await _write(body, path)
        except TimeoutError:
            raise UploadMissing from None
        finally:
            self._meetings.pop(identifier, None)
            meeting.ended.set()


class _Meeting:
    """The rendezvous between an upload request and its build."""

    def __init__(self) -> None:
        self.body: asyncio.Future[AsyncIterator[bytes]] = asyncio.get_running_loop().create_future()
        self.begun = asyncio.Event()
        self.ended = asyncio.Event()

    def arrive(self, body: AsyncIterator[bytes]) -> None:
        """Pass an uploaded context to its build. Raises InvalidArgument for a second upload."""
        if self.body.done():
            raise InvalidArgument("the build context of this build was already sent")
        self.body.set_result(body)


class SessionUploads:
    """The uploads of one build, retained until it ends because a frontend may read them again."""

    def __init__(
        self, get_caller: Callable[[], Awaitable[GrpcCaller]], make_folder: MakeFolder
    ) -> None:
        self._get_caller = get_caller
        self._make_folder = make_folder
        self._taken: dict[str, Path] = {}
        self._lock = asyncio.Lock()

    async def take(self, url: str) -> Path:
        """Return the path of an upload; fetch it the first time. Raises Unsupported, CallFailed."""
        async with self._lock:
            if url not in self._taken:
                path = await self._make_folder() / "upload"
                caller = await self._get_caller()
                if not caller.supports(UPLOAD):
                    raise Unsupported("the client's session has no upload")
                await _write(_receive_pieces(caller, url), path)
                self._taken[url] = path
            return self._taken[url]


async def _write(pieces: AsyncIterator[bytes], path: Path) -> None:
    def write(feed: BlockingSource) -> None:
        with path.open("xb") as out:
            while piece := feed.read(1 << 20):
                out.write(piece)

    await stream_to_thread(pieces, write)


async def _receive_pieces(caller: GrpcCaller, url: str) -> AsyncIterator[bytes]:
    """Yield the chunks of the client's upload that the URL names."""
    async with caller.call(UPLOAD, [(UPLOAD_PATH_HEADER, urlsplit(url).path)]) as exchange:
        while (message := await exchange.receive()) is not None:
            yield decode(BytesMessage, message).data
        await exchange.finish()
