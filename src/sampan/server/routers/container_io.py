"""Container I/O routes: attach, resize, logs."""

from aiohttp import web
from msgspec.structs import replace

from sampan.engine.containers.io.attach import AttachOptions, ContainerAttacher
from sampan.engine.containers.io.logs import ContainerLogs, LogSelection
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.go import gotime
from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.connection import NoResponse
from sampan.server.errors import describe_error, find_status
from sampan.server.hijack import RAW, bridge, choose_content_type, upgrade
from sampan.server.routers.exec import read_terminal_size
from sampan.server.routes import EngineRoute
from sampan.server.websocket import accept
from sampan.wire.versions import ApiVersion

# In older versions, a WebSocket attach has all three streams, regardless of the query.
WEBSOCKET_STREAMS_SINCE = ApiVersion(1, 42)


class ContainerIoRouter:
    def __init__(self, *, attacher: ContainerAttacher, logs: ContainerLogs) -> None:
        self._attacher = attacher
        self._logs = logs

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/containers/{id}/attach", self.attach),
            EngineRoute("GET", "/containers/{id}/attach/ws", self.attach_websocket),
            EngineRoute("POST", "/containers/{id}/resize", self.resize),
            EngineRoute("GET", "/containers/{id}/logs", self.send_logs),
        ]

    async def attach(self, call: EngineCall) -> web.StreamResponse:
        """Hijack the connection and attach it to the container's streams until either closes.

        An attach error is returned as plain text with its status, not as JSON.
        """
        try:
            session = await self._attacher.attach(call.params["id"], _read_attach_options(call))
        except SampanError as error:  # dockerd sends this error as plain text
            body = f"{describe_error(error)}\r\n".encode()
            return web.Response(status=find_status(error), body=body, content_type=RAW)
        try:
            await bridge(await upgrade(call, tty=session.tty), session)
        finally:
            await session.aclose()
        return NoResponse()

    async def attach_websocket(self, call: EngineCall) -> web.StreamResponse:
        """Attach a WebSocket to the container's streams until either closes.

        Before API 1.42, all three streams are attached regardless of the query.
        """
        options = _read_attach_options(call)
        if call.version < WEBSOCKET_STREAMS_SINCE:
            options = replace(options, stdin=True, stdout=True, stderr=True)
        session = await self._attacher.attach(call.params["id"], options)
        try:
            socket, stream = await accept(call, tty=session.tty)
            await bridge(stream, session)
        finally:
            await session.aclose()
        return socket

    async def resize(self, call: EngineCall) -> web.Response:
        """Resize the container's terminal to the query's `h` and `w`; respond 200."""
        rows, columns = read_terminal_size(call)
        await self._attacher.resize(call.params["id"], rows=rows, columns=columns)
        return call.empty(200)

    async def send_logs(self, call: EngineCall) -> web.StreamResponse:
        """Stream the container's logs, multiplexed unless it has a terminal.

        Headers are sent immediately. `details` is ignored on a restricted socket, and `until`
        before API 1.35.
        """
        options = LogSelection(
            stdout=call.flag("stdout"),
            stderr=call.flag("stderr"),
            follow=call.flag("follow"),
            timestamps=call.flag("timestamps"),
            details=call.flag("details") and not call.is_restricted,  # `--log-opt env`
            tail=parse_tail(call.text("tail")),
            since_ns=read_timestamp_ns(call, "since"),
            until_ns=read_timestamp_ns(call, "until") if call.version >= ApiVersion(1, 35) else 0,
        )
        tty, chunks = self._logs.open(call.params["id"], options)
        return await streams.send_bytes(
            call, chunks, choose_content_type(call, tty=tty), eager_headers=True
        )


def _read_attach_options(call: EngineCall) -> AttachOptions:
    return AttachOptions(
        stdin=call.flag("stdin"),
        stdout=call.flag("stdout"),
        stderr=call.flag("stderr"),
        stream=call.flag("stream"),
        logs=call.flag("logs"),
        detach_keys=call.text("detachKeys"),
    )


def parse_tail(text: str) -> int | None:
    """Parse the number of last lines; return None (all) for anything but digits, as in dockerd."""
    return int(text) if text.isdecimal() else None


def read_timestamp_ns(call: EngineCall, name: str) -> int:
    """Return a time in the query as Unix nanoseconds, 0 if absent. Raises InvalidArgument."""
    text = call.text(name)
    if not text or text == "0":
        return 0
    try:
        return gotime.parse_since_until_ns(text)
    except ValueError:
        raise InvalidArgument(f'invalid value for "{name}": {text}') from None
