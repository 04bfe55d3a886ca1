"""TLS below the API's protocols, with a half-close in either direction.

    socket <-> TlsLink (asyncio's protocol) <-> SSLObject over memory buffers
                                            <-> TlsTransport <-> ClientConnection or RawStream

asyncio's own TLS reacts to a client's close_notify by closing the whole connection. `docker run -i`
sends one to signal the end of stdin and continues reading, so here it only closes the reading side
(`eof_received`), and `write_eof` sends ours without stopping to read.

* The protocol above is created only after a successful handshake.
* A TCP EOF counts as a disconnect: clients half-close with close_notify.
* A client that speaks plain HTTP gets a plain HTTP 400 response.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

log = logging.getLogger(__name__)

HANDSHAKE_TIMEOUT_S = 20.0
READ_BYTES = 64 << 10
_HANDSHAKE_RECORD = 0x16  # ContentType.handshake, the first byte of every TLS connection
_PLAIN_HTTP_RESPONSE = (
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n"
    b"Client sent an HTTP request to an HTTPS server.\n"
)


class TlsLink(asyncio.Protocol):
    """The TLS layer of one client's socket; `protocol_factory` creates the protocol above it."""

    def __init__(
        self, context: ssl.SSLContext, protocol_factory: Callable[[], asyncio.Protocol]
    ) -> None:
        self._protocol_factory = protocol_factory
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._lower: asyncio.Transport
        self._upper: TlsTransport | None = None
        self._handshake_timer: asyncio.TimerHandle | None = None
        self._has_received_data = False

    # --- called by the socket's transport -----------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the socket, and abort it unless the handshake completes within 20 s."""
        assert isinstance(transport, asyncio.Transport)
        self._lower = transport
        loop = asyncio.get_running_loop()
        self._handshake_timer = loop.call_later(HANDSHAKE_TIMEOUT_S, transport.abort)

    def data_received(self, data: bytes) -> None:
        """Advance the handshake or deliver decrypted data; answer non-TLS with 400 and close."""
        if not self._has_received_data and data[0] != _HANDSHAKE_RECORD:
            self._lower.write(_PLAIN_HTTP_RESPONSE)
            self._lower.close()
            return
        self._has_received_data = True
        self._incoming.write(data)
        if self._upper is None:
            self._do_handshake()
        if self._upper is not None:
            self._upper.deliver()

    def eof_received(self) -> None:
        """Let asyncio close the socket: the client has disconnected."""

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the handshake timer, and notify the protocol above if there is one."""
        if self._handshake_timer is not None:
            self._handshake_timer.cancel()
        if self._upper is not None:
            self._upper.notify_connection_lost(exc)

    def pause_writing(self) -> None:
        if self._upper is not None:
            self._upper.protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._upper is not None:
            self._upper.protocol.resume_writing()

    # --- internal -----------------------------------------------------------------------------

    def _do_handshake(self) -> None:
        """Advance the TLS handshake, and start the protocol above once it is complete.

        A failure is logged, sends the TLS alert, and closes the socket.
        """
        if self._lower.is_closing():
            return
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._lower.write(self._outgoing.read())
            return
        except ssl.SSLError as error:
            peer = self._lower.get_extra_info("peername")
            log.info("TLS handshake failed peer=%s: %s", peer, error)
            self._lower.write(self._outgoing.read())  # the alert tells the client why
            self._lower.close()
            return
        assert self._handshake_timer is not None
        self._handshake_timer.cancel()
        self._lower.write(self._outgoing.read())
        protocol = self._protocol_factory()
        self._upper = TlsTransport(self._lower, self._tls, (self._incoming, self._outgoing))
        self._upper.set_protocol(protocol)
        protocol.connection_made(self._upper)


class TlsTransport(asyncio.Transport):
    """The transport that protocols above the TLS layer read from and write to."""

    protocol: asyncio.Protocol

    def __init__(
        self,
        lower: asyncio.Transport,
        tls: ssl.SSLObject,
        buffers: tuple[ssl.MemoryBIO, ssl.MemoryBIO],
    ) -> None:
        super().__init__()
        self._lower = lower
        self._tls = tls
        self._incoming, self._outgoing = buffers
        self._paused = False
        self._eof = False  # the client's close_notify has arrived
        self._eof_sent = False

    # --- called by the link -------------------------------------------------------------------

    def deliver(self) -> None:
        """Hand decrypted bytes to the protocol, until it pauses reading; flush pending output.

        A close_notify becomes `eof_received`, and a TLS error aborts the connection.
        """
        while not (self._paused or self._eof or self._lower.is_closing()):
            try:
                data = self._tls.read(READ_BYTES)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLZeroReturnError:
                data = b""
            except ssl.SSLError as error:
                log.debug("TLS broken: %s", error)
                self._lower.abort()
                return
            if data:
                self.protocol.data_received(data)
            else:
                self._handle_eof()
        self._flush()

    def notify_connection_lost(self, exc: Exception | None) -> None:
        self.protocol.connection_lost(exc)

    def _handle_eof(self) -> None:
        """Report the end of input, and close unless the protocol keeps the connection open."""
        self._eof = True
        if not self.protocol.eof_received():
            self.close()

    def _flush(self) -> None:
        """Write the pending encrypted bytes to the socket."""
        if self._outgoing.pending and not self._lower.is_closing():
            self._lower.write(self._outgoing.read())

    # --- asyncio.Transport --------------------------------------------------------------------

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return `sslcontext`, `ssl_object` or `peercert`, or else the socket's information."""
        match name:
            case "sslcontext":
                return self._tls.context
            case "ssl_object":
                return self._tls
            case "peercert":
                return self._tls.getpeercert()
        return self._lower.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self.protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self.protocol

    def is_closing(self) -> bool:
        return self._lower.is_closing()

    def close(self) -> None:
        """Send the pending bytes and close_notify, then close the socket."""
        self.write_eof()
        self._lower.close()

    def abort(self) -> None:
        self._lower.abort()

    def is_reading(self) -> bool:
        return not self._paused and self._lower.is_reading()

    def pause_reading(self) -> None:
        if not self._paused:
            self._paused = True
            self._lower.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading if paused, and schedule the delivery of buffered data."""
        if self._paused:
            self._paused = False
            self._lower.resume_reading()
            asyncio.get_running_loop().call_soon(self.deliver)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send the data; drop it silently after `write_eof` or while closing."""
        if self.is_closing() or self._eof_sent:
            return
        view = memoryview(data)
        while view:
            view = view[self._tls.write(view) :]
        self._flush()

    def writelines(self, list_of_data: "Iterable[bytes | bytearray | memoryview]") -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """Deliver buffered input, then send close_notify once; reading continues."""
        if self._eof_sent or self.is_closing():
            return
        self._eof_sent = True
        # OpenSSL looks for the client's close_notify at once and would drop data that came first.
        self.deliver()
        with suppress(ssl.SSLError):
            self._tls.unwrap()
        self._flush()

    def get_write_buffer_size(self) -> int:
        return self._lower.get_write_buffer_size()

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._lower.get_write_buffer_limits()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._lower.set_write_buffer_limits(high, low)
