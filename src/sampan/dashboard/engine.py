"""Read from the engine, side by side and within a time limit. Nothing here changes it.

Connections are kept, because each new one over ssh is a login. The client blocks, so each request
has a thread, which nobody waits for at the end.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from threading import Thread
from typing import TypeVar, cast

import msgspec

from sampan.client.api import Client
from sampan.client.errors import ConnectFailed, EngineError
from sampan.client.exchange import Response, SocketStream
from sampan.client.jobs import call_jobs
from sampan.client.transport import dial
from sampan.errors import Denied, InvalidArgument, NotFound, SampanError, Unavailable, Unsupported
from sampan.rpc.jobs import JobFilter, JobInfo, JobList
from sampan.wire.recorder.subjects import SubjectView

T = TypeVar("T")

LIMIT_S = 15.0
_MOST_IDLE = 8
_KINDS = {400: InvalidArgument, 403: Denied, 404: NotFound, 501: Unsupported}
_OLD = "this engine has no dashboard: it is Docker, or an older Sampan"


class _KeptStream(SocketStream):
    """A stream that stays open after a response."""

    def __init__(self, inner: SocketStream) -> None:
        self.inner = inner

    def recv(self, size: int, /) -> bytes:
        return self.inner.recv(size)

    def sendall(self, data: bytes, /) -> None:
        self.inner.sendall(data)

    def close(self) -> None:
        return


class EngineReader:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._idle: list[SocketStream] = []
        self._answers: dict[object, tuple[float, object]] = {}  # with the end of their use

    async def read(self, path: str, kind: type[T], *, keep_s: float = 0, **query: object) -> T:
        """Return a route's JSON as `kind`; the answer is used again for `keep_s`."""
        key, now_s = (path, *query.items()), time.monotonic()
        self._answers = {key: kept for key, kept in self._answers.items() if kept[0] > now_s}
        if key in self._answers:
            return cast("T", self._answers[key][1])
        found = await self.fetch(path, lambda x: msgspec.json.decode(x.read(), type=kind), query)
        self._answers[key] = now_s + keep_s, found
        return found

    async def read_subjects(self) -> list[SubjectView]:
        return await self.read("/sampan/subjects", list[SubjectView])

    async def read_jobs(self) -> list[JobInfo]:
        found = await _wait(lambda: call_jobs(self._client, "List", JobFilter(), JobList), LIMIT_S)
        return list(found.jobs)

    async def fetch(
        self,
        path: str,
        parse: Callable[[Response], T],
        query: dict[str, object],
        limit_s: float = LIMIT_S,
    ) -> T:
        """Return what `parse` makes of the whole response. Raises a kind of errors.py."""
        pairs, in_use = [(name, str(value)) for name, value in query.items()], list[SocketStream]()

        def ask(stream: SocketStream) -> T:
            in_use.append(stream)
            is_whole = False
            try:
                found = parse(self._client.call("GET", path, query=pairs, via=_KeptStream(stream)))
                is_whole = True
            except EngineError as error:
                is_whole = True
                if error.detail == "page not found":
                    raise Unsupported(_OLD, hint="upgrade Sampan on that machine") from error
                raise _KINDS.get(error.status, Unavailable)(error.detail) from error
            except msgspec.DecodeError as error:
                raise Unsupported(f"the engine's answer to {path} is unknown: {error}") from error
            finally:
                in_use.clear()
                if is_whole and len(self._idle) < _MOST_IDLE:
                    self._idle.append(stream)
                else:
                    stream.close()
            return found

        def ask_any() -> T:
            while kept := self._take_idle():
                with suppress(ConnectFailed):  # the engine has closed it meanwhile
                    return ask(kept)
            return ask(dial(self._client.endpoint))

        try:
            return await _wait(ask_any, limit_s)
        finally:
            for stream in [*in_use, *self._idle] if in_use else ():  # they may all be dead
                stream.abort()

    def _take_idle(self) -> SocketStream | None:
        with suppress(IndexError):
            return self._idle.pop()
        return None


async def _wait(work: Callable[[], T], limit_s: float) -> T:
    """Run `work` in a thread of its own. Raises Unavailable after `limit_s`."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 - the caller's
            future.set_exception(error)

    Thread(target=run, daemon=True).start()
    try:
        async with asyncio.timeout(limit_s):
            return await asyncio.wrap_future(future)
    except TimeoutError:
        raise Unavailable(f"the engine hasn't answered for {limit_s:.0f} s") from None


async def attempt(work: Awaitable[T]) -> T | SampanError:
    """Return the result or the failure of a part that a page can do without."""
    try:
        return await work
    except SampanError as error:
        return error
