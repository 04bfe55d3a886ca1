"""A gRPC connection over an upgraded HTTP/1.1 socket (h2c, without its own TLS).

On /grpc, the client calls the engine; on /session, the engine calls the client. One class handles
both roles, and the `h2` library implements HTTP/2.

Each incoming stream runs its method in a task and ends with status trailers. A reset or a lost
connection cancels the task, which is awaited before `run` returns.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, Protocol

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    RemoteSettingsChanged,
    RequestReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
    WindowUpdated,
)
from h2.exceptions import ProtocolError, StreamClosedError
from h2.settings import SettingCodes

from sampan.errors import Cancelled, Internal, SampanError
from sampan.rpc.calls import Metadata, SessionLost, make_status
from sampan.rpc.data_fast_path import DataFrameSplitter, FlowControlExceeded
from sampan.rpc.framing import Headers, make_trailers
from sampan.rpc.streams import GrpcStream
from sampan.wire.buildkit.common import Code, Status

log = logging.getLogger(__name__)

Handler = Callable[[GrpcStream], Awaitable[None]]

UnexpectedErrorHandler = Callable[[Exception, str], SampanError]  # gets the method's path

SWITCHING_PROTOCOLS_RESPONSE = (
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
)
CONTENT_TYPE = "application/grpc"
STREAM_WINDOW_BYTES = 4 << 20
CONNECTION_WINDOW_BYTES = 16 << 20
MAX_FRAME_BYTES = 256 << 10  # maximum incoming frame size
MAX_HEADER_LIST_BYTES = 1 << 20

# hpack's debug log would contain every header, including credentials.
logging.getLogger("hpack").setLevel(logging.WARNING)

_INITIAL_WINDOW_BYTES = 65_535  # HTTP/2's initial window size
_PREFACE_BYTES = 24  # what a client sends before its first frame


class UpgradedSocket(Protocol):
    """A socket whose HTTP/1.1 request asked for a protocol upgrade."""

    @property
    def disconnected(self) -> asyncio.Future[None]:
        """A future that completes when the peer disconnects or the server stops."""
        ...

    def take_over(self, protocol: asyncio.Protocol) -> tuple[asyncio.Transport, bytes, bool]:
        """Hand the socket to `protocol`; return the transport, buffered bytes and an EOF flag."""
        ...

    def connection_lost(self, exc: Exception | None, /) -> None: ...


def _log_unexpected(error: Exception, path: str) -> SampanError:
    """Log an unexpected error of the call to `path`, and return it as Internal."""
    log.error("call failed path=%s", path, exc_info=error)
    return Internal(f"{type(error).__name__}: {error}")


class GrpcConnection(asyncio.Protocol):
    """A gRPC connection, which takes over the socket on construction.

    `methods` maps paths, or `/service/` prefixes, to the handlers that the peer may call.
    `greeting` is sent before HTTP/2 begins, and `headers` with each response.
    """

    def __init__(
        self,
        connection: UpgradedSocket,
        *,
        is_client: bool,
        methods: Mapping[str, Handler],
        greeting: bytes = b"",
        on_unexpected: UnexpectedErrorHandler = _log_unexpected,
        headers: Callable[[], Metadata] = tuple,
    ) -> None:
        self._get_response_headers = headers
        self._connection = connection
        self._methods = methods
        self._on_unexpected = on_unexpected
        self._streams: dict[int, GrpcStream] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._writable = asyncio.Event()
        self._writable.set()
        self._window_changed = asyncio.Event()
        self._closed = asyncio.Event()
        self._h2 = _start_h2(is_client)
        self._splitter = DataFrameSplitter(
            preface_bytes=0 if is_client else _PREFACE_BYTES,
            max_frame_bytes=MAX_FRAME_BYTES,
            window_bytes=STREAM_WINDOW_BYTES,
        )
        self._transport, buffered, is_eof = connection.take_over(self)
        if greeting:
            self._transport.write(greeting)
        self._flush()
        if buffered:
            self.data_received(buffered)
        if is_eof:
            self._transport.close()

    async def run(self) -> None:
        """Serve until a disconnect or server stop, then close, and cancel and await all calls."""
        closed = asyncio.ensure_future(self._closed.wait())
        futures: set[asyncio.Future[Any]] = {closed, self._connection.disconnected}
        try:
            await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        finally:
            closed.cancel()
            self._transport.close()
            self._mark_lost()
            tasks = list(self._tasks.values())
            for task in tasks:
                task.cancel()
            if tasks:
                await asyncio.wait(tasks)

    @property
    def is_lost(self) -> bool:
        return self._closed.is_set()

    def close(self) -> None:
        self._transport.close()

    # --- outgoing calls ---------------------------------------------------------------------

    @asynccontextmanager
    async def call(self, method: str, metadata: Metadata = ()) -> AsyncIterator[GrpcStream]:
        """Open a call to the peer; leaving the block early resets it. Raises SessionLost."""
        if self.is_lost:
            raise SessionLost
        stream_id = self._h2.get_next_available_stream_id()
        stream = self._streams[stream_id] = GrpcStream(self, stream_id)
        headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", method),
            (":authority", "localhost"),
            ("content-type", CONTENT_TYPE),
            ("te", "trailers"),
            *metadata,
        ]
        self.write_headers(stream_id, headers, end=False)
        try:
            yield stream
        finally:
            self._remove_stream(stream_id)
            self._reset(stream_id)

    # --- called by streams ------------------------------------------------------------------

    async def wait_for_window(self, stream_id: int) -> int:
        """Wait until the stream may send, and return how many bytes fit in one frame.

        Raises SessionLost if the connection is lost, and Cancelled if the stream is gone.
        """
        while True:
            await self._writable.wait()
            if self.is_lost:
                raise SessionLost
            try:
                size = self._h2.local_flow_control_window(stream_id)
            except (ProtocolError, KeyError):
                raise Cancelled("the call was cancelled") from None
            if size > 0:
                return min(size, self._h2.max_outbound_frame_size)
            self._window_changed.clear()
            await self._window_changed.wait()

    def write_data(self, stream_id: int, data: bytes, *, end: bool) -> None:
        """Send a DATA frame. Raises Cancelled if h2 rejects it, as on a closed stream."""
        try:
            self._h2.send_data(stream_id, data, end_stream=end)
        except ProtocolError:
            raise Cancelled("the call was cancelled") from None
        self._flush()

    def write_headers(self, stream_id: int, headers: Headers, *, end: bool) -> None:
        """Send headers or trailers. Raises Cancelled if h2 rejects them, as on a closed stream."""
        try:
            self._h2.send_headers(stream_id, headers, end_stream=end)
        except ProtocolError:
            raise Cancelled("the call was cancelled") from None
        self._flush()

    def acknowledge(self, stream_id: int, size_bytes: int) -> None:
        """Give the peer flow-control credit for bytes that the stream has consumed."""
        h2_bytes, update = self._splitter.acknowledge(stream_id, size_bytes)
        with suppress(ProtocolError, KeyError):
            if h2_bytes:
                self._h2.acknowledge_received_data(h2_bytes, stream_id)
        self._flush(update)

    # --- called by the transport ------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Dispatch incoming frames. Close the connection on a protocol or flow control error."""
        try:
            for stream_id, chunk in self._splitter.split(data, self._streams.__contains__):
                if stream_id:
                    self._streams[stream_id].on_data(chunk, len(chunk))
                    continue
                for event in self._h2.receive_data(chunk):
                    self._on_event(event)
        except (ProtocolError, FlowControlExceeded) as error:
            log.debug("not HTTP/2: %s", error)
            self._flush()
            self._transport.close()
            return
        self._flush()

    def eof_received(self) -> bool:
        """Return False, so that the transport closes at EOF."""
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail all streams, cancel the served calls, and notify the upgraded socket."""
        self._mark_lost()
        self._connection.connection_lost(exc)

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    # --- internals --------------------------------------------------------------------------

    def _on_event(self, event: Event) -> None:
        """Dispatch an h2 event: start a call, feed or reset a stream, or wake blocked senders.

        GOAWAY closes the transport. Events of unknown streams are ignored.
        """
        match event:
            case RequestReceived():
                self._accept(event.stream_id, _decode_headers(event.headers))
            case WindowUpdated() | RemoteSettingsChanged():
                self._window_changed.set()
            case ConnectionTerminated():
                self._transport.close()
            case ResponseReceived() | TrailersReceived():
                stream = self._streams.get(event.stream_id)
                if stream is not None:
                    stream.on_headers(_decode_headers(event.headers))
            case DataReceived():
                self._on_data(event)
            case StreamEnded():
                stream = self._streams.get(event.stream_id)
                if stream is not None:
                    stream.on_end()
            case StreamReset():
                self._on_reset(event.stream_id)
            case _:
                pass  # pings and acknowledgements: h2 has answered them

    def _on_data(self, event: DataReceived) -> None:
        """Pass data to its stream, or discard and acknowledge it if the stream is gone."""
        stream = self._streams.get(event.stream_id)
        if stream is None:
            self.acknowledge(event.stream_id, event.flow_controlled_length)
        else:
            stream.on_data(event.data, event.flow_controlled_length)

    def _on_reset(self, stream_id: int) -> None:
        """Fail the stream with Cancelled, cancel its handler and wake blocked senders."""
        self._window_changed.set()
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.on_failure(Cancelled("the call was cancelled"))
        task = self._tasks.get(stream_id)
        if task is not None:
            task.cancel()

    def _accept(self, stream_id: int, headers: Headers) -> None:
        """Register an incoming call's stream, and start the task that serves it."""
        stream = self._streams[stream_id] = GrpcStream(self, stream_id)
        stream.on_headers(headers)
        task = asyncio.ensure_future(self._serve(stream))
        self._tasks[stream_id] = task
        task.add_done_callback(lambda _: self._remove_call(stream_id))

    def _remove_call(self, stream_id: int) -> None:
        """Drop a finished call's task and its stream."""
        del self._tasks[stream_id]
        self._remove_stream(stream_id)

    def _remove_stream(self, stream_id: int) -> None:
        """Remove the stream, and acknowledge its remaining bytes for flow control."""
        self._streams.pop(stream_id).acknowledge_all()
        self._flush(self._splitter.remove_stream(stream_id))

    async def _serve(self, stream: GrpcStream) -> None:
        """Run the call's handler and send its status; UNIMPLEMENTED for an unknown method.

        The stream is then reset if the peer has not ended it. A cancelled call or lost session is
        only logged.
        """
        path = stream.headers.get(":path", "")
        method = self._methods.get(path) or self._methods.get(path[: path.rfind("/") + 1])
        try:
            if method is None:
                service, _, name = path.removeprefix("/").partition("/")
                status = Status(Code.UNIMPLEMENTED, f"unknown method {name} for service {service}")
                self._send_trailers_only(stream, status)
                return
            headers = [
                (":status", "200"),
                ("content-type", CONTENT_TYPE),
                *self._get_response_headers(),
            ]
            self.write_headers(stream.id, headers, end=False)
            status = await self._await_status(path, method(stream))
            self.write_headers(stream.id, make_trailers(status), end=True)
            if not stream.is_finished:
                self._reset(stream.id)
        except (Cancelled, SessionLost) as error:
            log.debug("nobody waits for the answer of %s: %s", path, error)

    async def _await_status(self, path: str, work: Awaitable[None]) -> Status:
        """Await a handler, and return OK or the status for its exception.

        An exception that is not a SampanError goes through `on_unexpected` first.
        """
        try:
            await work
        except SampanError as error:
            return make_status(error)
        except Exception as error:  # noqa: BLE001 - `on_unexpected` logs it
            return make_status(self._on_unexpected(error, path))
        return Status(Code.OK)

    def _send_trailers_only(self, stream: GrpcStream, status: Status) -> None:
        """End the call with only a status, in a single header frame."""
        headers = [(":status", "200"), ("content-type", CONTENT_TYPE), *make_trailers(status)]
        self.write_headers(stream.id, headers, end=True)

    def _reset(self, stream_id: int) -> None:
        """Cancel a stream, unless it is closed already."""
        if self.is_lost:
            return
        with suppress(ProtocolError, KeyError, StreamClosedError):
            if not self._h2.streams[stream_id].closed:
                self._h2.reset_stream(stream_id, ErrorCodes.CANCEL)
        self._flush()

    def _flush(self, extra: bytes = b"") -> None:
        """Write h2's pending bytes, followed by `extra`, unless the transport is closing."""
        data = self._h2.data_to_send() + extra
        if data and not self._transport.is_closing():
            self._transport.write(data)

    def _mark_lost(self) -> None:
        """Mark the connection as lost: fail its streams and cancel the calls being served."""
        self._closed.set()
        self._window_changed.set()
        self._writable.set()
        for stream in self._streams.values():
            stream.on_failure(SessionLost())
        for task in self._tasks.values():
            task.cancel()


def _start_h2(is_client: bool) -> H2Connection:
    """Create and initiate an HTTP/2 state machine, as the client if `is_client`.

    The window, frame and header limits are raised to this module's constants.
    """
    connection = H2Connection(
        H2Configuration(client_side=is_client, header_encoding="utf-8", logger=None)
    )
    connection.initiate_connection()
    connection.update_settings(
        {
            SettingCodes.INITIAL_WINDOW_SIZE: STREAM_WINDOW_BYTES,
            SettingCodes.MAX_FRAME_SIZE: MAX_FRAME_BYTES,
            SettingCodes.MAX_HEADER_LIST_SIZE: MAX_HEADER_LIST_BYTES,
        }
    )
    connection.increment_flow_control_window(CONNECTION_WINDOW_BYTES - _INITIAL_WINDOW_BYTES)
    return connection


def _decode_headers(headers: object) -> Headers:
    """Return the headers with names and values as text; h2 leaves some as bytes."""
    decoded: Headers = []
    for name, value in headers:  # type: ignore[attr-defined] # h2's own list of pairs
        key = name.decode() if isinstance(name, bytes) else str(name)
        decoded.append((key, value.decode() if isinstance(value, bytes) else str(value)))
    return decoded
