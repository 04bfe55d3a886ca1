"""Concurrent read-only requests to the engine, with a timeout.

Connections are reused, because each new SSH connection is a login. The client blocks, so each
request runs in a daemon thread, which doesn't delay exit.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar, cast

import msgspec

from sampan.client.api import Client
from sampan.client.errors import ConnectFailed, EngineError
from sampan.client.exchange import Response, SocketStream
from sampan.client.transport import dial
from sampan.errors import Denied, InvalidArgument, NotFound, SampanError, Unavailable, Unsupported

T = TypeVar("T")

_ERROR_BY_STATUS = {400: InvalidArgument, 403: Denied, 404: NotFound, 501: Unsupported}
_UNSUPPORTED_MESSAGE = "this engine has no dashboard: it is Docker, or an older Sampan"


class EngineReader:
    def __init__(self, client: Client, timeout_s: float = 15.0) -> None:
        self.client = client
        self._timeout_s = timeout_s
        self._idle: list[SocketStream] = []
        self._cache: dict[object, tuple[float, object]] = {}  # with their expiry time

    async def read(self, path: str, kind: type[T], *, keep_s: float = 0, **query: object) -> T:
        """GET a route's JSON as `kind`, and cache it for `keep_s`. Raises as `fetch` does."""
        key = (path, *query.items())
        now_s = time.monotonic()
        self._cache = {key: entry for key, entry in self._cache.items() if entry[0] > now_s}
        if key in self._cache:
            return cast("T", self._cache[key][1])
        response = await self.fetch(
            path, lambda body: msgspec.json.decode(body.read(), type=kind), **query
        )
        self._cache[key] = now_s + keep_s, response
        return response

    async def fetch(self, path: str, parse: Callable[[Response], T], **query: object) -> T:
        """GET a route and return `parse(response)`; `parse` must read the whole body.

        Retries if a reused connection was closed. Raises the SampanError for the HTTP status,
        Unavailable on a timeout, or Unsupported if the engine is too old.
        """
        pairs = [(name, str(value)) for name, value in query.items()]
        streams = [self._idle.pop()] if (is_reused := bool(self._idle)) else []

        def send_request() -> T:
            streams[:] = streams or [dial(self.client.endpoint)]
            return parse(self.client.call("GET", path, query=pairs, connection=streams[0]))

        try:
            response = await self.run(send_request)
            self._idle.append(streams.pop())
            return response
        except ConnectFailed:
            if not is_reused:
                raise
            return await self.fetch(path, parse, **query)  # the engine had closed the connection
        except EngineError as error:
            if error.detail == "page not found":
                raise Unsupported(
                    _UNSUPPORTED_MESSAGE, hint="upgrade Sampan on that machine"
                ) from error
            raise _ERROR_BY_STATUS.get(error.status, Unavailable)(error.detail) from error
        except msgspec.DecodeError as error:
            raise Unsupported(
                f"the engine's response to {path} can't be parsed: {error}"
            ) from error
        finally:
            for stream in streams:
                stream.abort()
                stream.close()

    async def run(self, work: Callable[[], T]) -> T:
        """Call `work` in a new thread. On timeout, raise Unavailable; the thread keeps running."""
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def call() -> None:
            try:
                future.set_result(work())
            except Exception as error:  # noqa: BLE001 - the caller raises it
                future.set_exception(error)

        Thread(target=call, daemon=True).start()
        try:
            async with asyncio.timeout(self._timeout_s):
                return await asyncio.wrap_future(future)
        except TimeoutError:
            raise Unavailable(f"the engine hasn't answered for {self._timeout_s:.0f} s") from None


async def attempt(work: Awaitable[T]) -> T | SampanError:
    """Await an optional part of a page; return its SampanError instead of raising it."""
    try:
        return await work
    except SampanError as error:
        return error
