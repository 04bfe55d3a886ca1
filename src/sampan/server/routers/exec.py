"""Exec instances: create in a container, start (detached or hijacked), resize, inspect."""

from aiohttp import web

from sampan.engine.containers.io.execs import Execs
from sampan.errors import InvalidArgument, SampanError
from sampan.server.call import EngineCall
from sampan.server.connection import NoResponse
from sampan.server.errors import describe_error
from sampan.server.hijack import bridge, upgrade
from sampan.server.routes import EngineRoute
from sampan.wire.execs import ExecCreate, ExecStart
from sampan.wire.stdcopy import Stream, encode_frame


class ExecRouter:
    def __init__(self, *, execs: Execs) -> None:
        self._execs = execs

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/containers/{id}/exec", self.create),
            EngineRoute("POST", "/exec/{id}/start", self.start),
            EngineRoute("POST", "/exec/{id}/resize", self.resize),
            EngineRoute("GET", "/exec/{id}/json", self.inspect),
        ]

    async def create(self, call: EngineCall) -> web.Response:
        """Create an exec, and reply 201 with its `Id`."""
        exec_id = await self._execs.create(call.params["id"], await call.body(ExecCreate))
        return call.reply({"Id": exec_id}, status=201)

    async def start(self, call: EngineCall) -> web.StreamResponse:
        """Start an exec, detached or over the hijacked connection.

        If an attached exec fails to start, the error is written to its output stream.
        """
        exec_id = call.params["id"]
        request = await call.body(ExecStart)
        await self._execs.inspect(exec_id)  # raise a 404 before the upgrade
        if request.Detach:
            await self._execs.start(exec_id, request)
            return call.empty(200)
        stream = await upgrade(call, tty=request.Tty)
        try:
            session = await self._execs.start(exec_id, request)
        except SampanError as error:
            # The 101 is already sent, so report the error as output; inspect has the exit code.
            line = f"{describe_error(error)}\r\n".encode()
            await stream.write(line if request.Tty else encode_frame(Stream.STDOUT, line))
            await stream.finish()
            return NoResponse()
        except BaseException:
            stream.close()
            raise
        assert session is not None
        try:
            await bridge(stream, session)
        finally:
            await session.aclose()
        return NoResponse()

    async def resize(self, call: EngineCall) -> web.Response:
        """Resize the exec's terminal to the query's `h` and `w`; respond 200."""
        rows, columns = read_terminal_size(call)
        await self._execs.resize(call.params["id"], rows=rows, columns=columns)
        return call.empty(200)

    async def inspect(self, call: EngineCall) -> web.Response:
        return call.reply(await self._execs.inspect(call.params["id"]))


MAX_TERMINAL_DIMENSION = 0xFFFF  # struct winsize has 16 bits for each


def read_terminal_size(call: EngineCall) -> tuple[int, int]:
    """Return the rows and columns of a resize request. Raises InvalidArgument."""
    return _read_dimension(call, "h", "height"), _read_dimension(call, "w", "width")


def _read_dimension(call: EngineCall, name: str, dimension: str) -> int:
    """Parse the query parameter `name` as a `dimension` of 0 to 65535. Raises InvalidArgument."""
    text = call.request.query.get(name, "")
    digits = text.removeprefix("-")
    if not (digits.isascii() and digits.isdecimal()):
        raise InvalidArgument(f'invalid resize {dimension} "{text}": invalid syntax')
    if digits != text or int(digits) > MAX_TERMINAL_DIMENSION:
        raise InvalidArgument(f'invalid resize {dimension} "{text}": value out of range')
    return int(digits)
