"""TLS over a connected socket, with a half-close.

`ssl.SSLSocket` cannot close its write side and continue reading, which attach and exec need. TLS
therefore runs over memory buffers: `shutdown_write` sends close_notify, and reading continues.
"""

from __future__ import annotations

import _socket
import _thread
import ssl
from contextlib import suppress

from sampan.client.errors import ConnectFailed, UnusableTlsFile
from sampan.client.exchange import SocketStream

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Protocol

    class TlsFiles(Protocol):
        """The paths of TLS files; `verify` checks the engine's certificate."""

        @property
        def ca(self) -> str: ...
        @property
        def certificate(self) -> str: ...
        @property
        def key(self) -> str: ...
        @property
        def verify(self) -> bool: ...


_CHUNK_BYTES = 65536


def make_context(files: TlsFiles) -> ssl.SSLContext:
    """Return a TLS client context with these files loaded.

    Raises UnusableTlsFile. Without `verify`, neither the certificate nor the host name is checked.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    path = files.ca
    try:
        if files.verify:
            context.load_verify_locations(path)
        else:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        path = files.certificate
        if path:
            context.load_cert_chain(path, files.key or None)
    except OSError as error:
        raise UnusableTlsFile(path, error.strerror or error) from error
    return context


class TlsStream(SocketStream):
    """A TLS connection.

    One thread may read while another writes. The TLS state is touched under `_lock`, which is never
    held while waiting for the network: the engine may stop reading until we have read. `_send_lock`
    keeps records in their order on the wire.
    """

    def __init__(self, sock: _socket.socket, host: str, context: ssl.SSLContext) -> None:
        """Perform the TLS handshake, blocking until it is complete."""
        super().__init__(sock)
        self._lock = _thread.allocate_lock()
        self._send_lock = _thread.allocate_lock()
        self._buffered_plaintext = b""  # decrypted by `shutdown_write`
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        while not self._advance_handshake():
            self._fill()

    def _advance_handshake(self) -> bool:
        """Advance the TLS handshake and send its output; return False if it needs more data."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        finally:
            self._flush()
        return True

    def _flush(self) -> None:
        if data := self._outgoing.read():
            self._socket.sendall(data)

    def _fill(self) -> None:
        """Receive once from the socket and feed the bytes, or EOF, to the TLS layer."""
        data = self._socket.recv(_CHUNK_BYTES)
        with self._lock:
            if data:
                self._incoming.write(data)
            else:
                self._incoming.write_eof()

    def recv(self, size: int, /) -> bytes:
        """Return up to `size` decrypted bytes; b"" at EOF, even without close_notify."""
        while True:
            with self._lock:
                if self._buffered_plaintext:
                    data, self._buffered_plaintext = (
                        self._buffered_plaintext[:size],
                        self._buffered_plaintext[size:],
                    )
                    return data
                try:
                    return self._tls.read(size)
                except ssl.SSLWantReadError:
                    pass  # the reply to a key update is sent with the next data
                except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
                    return b""
            self._fill()

    def sendall(self, data: bytes, /) -> None:
        view = memoryview(data)
        while view:
            with self._send_lock:
                with self._lock:
                    view = view[self._tls.write(view[:_CHUNK_BYTES]) :]
                    records = self._outgoing.read()
                self._socket.sendall(records)

    def shutdown_write(self) -> None:
        """Send close_notify and keep the stream readable; ignore a disconnected peer."""
        with self._send_lock:
            with self._lock:
                self._buffer_plaintext()
                with suppress(ssl.SSLError):  # queues close_notify; the peer's comes later
                    self._tls.unwrap()
                records = self._outgoing.read()
            try:
                self._socket.sendall(records)
            except OSError:
                return  # the peer has already disconnected

    def _buffer_plaintext(self) -> None:
        """Buffer pending plaintext, which OpenSSL would drop while looking for close_notify."""
        try:
            while data := self._tls.read(_CHUNK_BYTES):
                self._buffered_plaintext += data
        except ssl.SSLError:
            return


def wrap_socket(sock: _socket.socket, host: str, files: TlsFiles) -> TlsStream:
    """Perform a TLS handshake on the socket, and close the socket on failure.

    Raises ConnectFailed or UnusableTlsFile.
    """
    try:
        return TlsStream(sock, host, make_context(files))
    except OSError as error:
        sock.close()
        raise ConnectFailed(f"TLS to {host}", error) from error
    except UnusableTlsFile:
        sock.close()
        raise
