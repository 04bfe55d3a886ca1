"""Connections of the log sender to receivers: sockets and HTTP servers.

Each remote driver derives from one of the two classes and adds its format. `settings` are those
that the driver's `make_settings` returned: `network`, with `paths` or `host` and `port`, or `url`;
`tls` has `ca`, `cert`, `key` (paths), `verify` and `name`, all optional. Optional durations are
`every_s` (flush interval), `retry_s` (initial retry delay), `renew_s` (reconnect interval) and
`patience_s` (read and write timeout).
"""

import asyncio
import errno
import os
import select
import socket
import ssl
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from sampan.lib.tls import make_client_context
from sampan.logs.queue import QueuedLine

if TYPE_CHECKING:
    import aiohttp

SEVERITIES = {"stdout": 6, "stderr": 3}  # syslog's "info" and "error"
CONNECT_TIMEOUT_S = 10.0
WRITE_TIMEOUT_S = 60.0
RESPONSE_TIMEOUT_S = 30.0  # as in Docker's Splunk driver
MAX_RESPONSE_BYTES = 1 << 16


class Destination:
    """The receiver of one container's lines. `report` writes into the daemon's log."""

    retry_delays_s = (0.1, 5.0)  # initial and maximum retry delay

    def __init__(self, settings: dict[str, Any], report: Callable[[str], None]) -> None:
        self.settings = settings
        self.report = report
        self.flush_interval_s: float = settings.get("every_s", 0)  # the wait for a fuller batch
        if "retry_s" in settings:
            self.retry_delays_s = (max(settings["retry_s"], 0.01), self.retry_delays_s[1])

    def send(self, lines: list[QueuedLine]) -> AsyncGenerator[QueuedLine, None]:
        """Send lines in order; yield a line once it and all earlier lines are delivered."""
        raise NotImplementedError

    async def close(self) -> None:
        """Close the connection; the next `send` reconnects."""
        raise NotImplementedError

    def make_tls_context(self) -> ssl.SSLContext:
        """Build a client TLS context from the `tls` setting: CA, verification and certificate."""
        tls = self.settings.get("tls", {})
        context = make_client_context(tls.get("ca"))
        if not tls.get("verify", True):
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if tls.get("cert"):
            context.load_cert_chain(tls["cert"], tls["key"] or None)
        return context


def _is_peer_closed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """Return whether the peer has closed, which the kernel may know before the event loop."""
    if reader.at_eof() or writer.is_closing():
        return True
    poll = select.poll()
    poll.register(writer.get_extra_info("socket"), select.POLLRDHUP)
    return bool(poll.poll(0))


class SocketDestination(Destination):
    """A socket receiver. A message counts as delivered once the kernel has accepted it."""

    _datagram_socket: socket.socket | None = None
    _stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
    _connected_at = 0.0

    def encode(self, line: QueuedLine) -> Sequence[bytes]:
        """Encode a line as zero or more messages."""
        raise NotImplementedError

    def send_large(self, sock: socket.socket, message: bytes) -> None:
        """Handle a message too large for a datagram; the default is to drop it."""

    async def send(self, lines: list[QueuedLine]) -> AsyncGenerator[QueuedLine, None]:
        """Connect and write the lines, yielding each one once it is written."""
        await self.connect()
        for line in lines:
            for message in self.encode(line):
                await self.write(message)
            yield line

    async def connect(self) -> None:
        """Make a connection, unless one is open; raise OSError after a failure or 10 seconds.

        A stream that the peer has closed, or that is older than the setting `renew_s`, is replaced.
        """
        is_expired = 0 < self.settings.get("renew_s", 0) < time.monotonic() - self._connected_at
        if self._stream and (is_expired or _is_peer_closed(*self._stream)):
            await self.close()
        if self._stream or self._datagram_socket:
            return
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            if self.settings["network"].startswith("tcp"):
                tls = self.make_tls_context() if self.settings["network"] == "tcp+tls" else None
                address = self.settings["host"], self.settings["port"]
                self._stream = await asyncio.open_connection(*address, ssl=tls)
            elif (sock := await self._open_socket()).type == socket.SOCK_DGRAM:
                self._datagram_socket = sock
            else:
                self._stream = await asyncio.open_connection(sock=sock)
        if self._stream:
            self._stream[1].transport.set_write_buffer_limits(1, 0)
        self._connected_at = time.monotonic()

    async def _open_socket(self) -> socket.socket:
        """Connect over UDP, or to the first of `paths` that listens, whatever its socket's type.

        UDP prefers IPv4. Raises OSError if no address accepts.
        """
        candidates: list[tuple[int, int, Any]]
        if self.settings["network"] == "udp":
            address_infos = await asyncio.get_running_loop().getaddrinfo(
                self.settings["host"], self.settings["port"], type=socket.SOCK_DGRAM
            )
            # Prefer IPv4: connecting over UDP does not reveal that nothing listens on ::1.
            candidates = [
                (address_info[0], address_info[1], address_info[4])
                for address_info in sorted(address_infos, key=lambda address_info: address_info[0])
            ]
        else:
            kinds = (socket.SOCK_DGRAM, socket.SOCK_STREAM)
            candidates = [(socket.AF_UNIX, k, p) for p in self.settings["paths"] for k in kinds]
        error_code = errno.ENOENT
        for family, kind, address in candidates:
            with socket.socket(family, kind | socket.SOCK_NONBLOCK) as sock:
                if not (error_code := sock.connect_ex(address)):
                    return sock.dup()
        raise OSError(f"can't connect to {candidates[0][2]}: {errno.errorcode[error_code]}")

    async def write(self, message: bytes) -> None:
        """Write one message on the open connection; oversized datagrams go to `send_large`.

        Raises OSError, including TimeoutError.
        """
        if self._stream:
            writer = self._stream[1]
            writer.write(message)
            if writer.transport.get_write_buffer_size() or writer.is_closing():
                async with asyncio.timeout(self.settings.get("patience_s") or WRITE_TIMEOUT_S):
                    await writer.drain()
            return
        assert self._datagram_socket is not None
        try:
            async with asyncio.timeout(WRITE_TIMEOUT_S):
                await asyncio.get_running_loop().sock_sendall(self._datagram_socket, message)
        except OSError as error:
            is_udp = self.settings["network"] == "udp"
            if error.errno == errno.EMSGSIZE or (error.errno == errno.ENOBUFS and not is_udp):
                self.send_large(self._datagram_socket, message)
            else:
                raise

    async def read_until(self, marker: bytes) -> None:
        """Wait until the receiver has sent `marker`. Raises OSError, also on a timeout."""
        assert self._stream is not None
        async with asyncio.timeout(self.settings.get("patience_s") or WRITE_TIMEOUT_S):
            await self._stream[0].readuntil(marker)

    async def close(self) -> None:
        """Close the socket; a stream is aborted if it has not closed within 10 seconds."""
        stream = self._stream
        datagrams = self._datagram_socket
        self._stream = self._datagram_socket = None
        if datagrams:
            datagrams.close()
        if stream:
            stream[1].close()
            try:
                with suppress(OSError):
                    async with asyncio.timeout(CONNECT_TIMEOUT_S):
                        await stream[1].wait_closed()
            finally:
                stream[1].transport.abort()


class HttpDestination(Destination):
    """An HTTP receiver, which takes a batch of lines per request."""

    retry_delays_s = (1.0, 30.0)
    _session: "aiohttp.ClientSession | None" = None

    async def post(self, headers: dict[str, str], body: bytes) -> tuple[int, str]:
        """POST to the configured URL; return the status, and a message with the body's start.

        Uses the proxy environment variables, and does not follow redirects. Connection errors are
        raised, but HTTP error statuses are not.
        """
        import aiohttp  # slow to import, and most drivers do not need it

        from sampan.lib.web.bodies import open_session, read_up_to
        from sampan.lib.web.failures import describe_failure
        from sampan.lib.web.proxies import read_proxies

        url = self.settings["url"]
        server_name = None
        is_secure = url.startswith("https:")
        if is_secure:
            server_name = self.settings.get("tls", {}).get("name") or None
        if self._session is None:
            connector = aiohttp.TCPConnector(ssl=self.make_tls_context() if is_secure else True)
            self._session = open_session(connector, aiohttp.ClientTimeout(RESPONSE_TIMEOUT_S))
        proxy = read_proxies(os.environ).find(url)
        try:
            async with self._session.post(
                url,
                data=body,
                headers=headers,
                server_hostname=server_name,
                allow_redirects=False,
                proxy=proxy,
            ) as response:
                content = await read_up_to(response, MAX_RESPONSE_BYTES)
        except aiohttp.ClientHttpProxyError as error:
            raise ConnectionError(describe_failure(error)) from error
        return (
            response.status,
            f"status {response.status}: {content[:500].decode(errors='replace')}",
        )

    async def close(self) -> None:
        """Close the HTTP session, if any; the next `post` opens a new one."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()
