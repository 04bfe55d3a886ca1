"""The daemon's end of a monitor's control connection (monitor/connections.py)."""

import asyncio
import contextlib
import json
import logging
import socket
from collections.abc import Callable
from typing import Any

from sampan.errors import Conflict, Unavailable
from sampan.runtime.monitor.connections import MAX_REQUEST_BYTES

RUNTIME_TIMEOUT_S = 60.0  # timeout for requests that run the OCI runtime, on a busy host
RESPONSE_TIMEOUT_S = 10.0
RECOVERY_WAIT_S = 1.0
_RUNTIME_OPS = ("launch", "pause", "resume")

log = logging.getLogger(__name__)


class MonitorRefused(Conflict):
    """The monitor replied to a request with an error."""


class MonitorGone(Unavailable):
    """The connection to a monitor closed before the response."""


class MonitorTimeout(Unavailable):
    """The monitor exists but does not respond: it is stopped or blocked on disk I/O."""

    def __init__(self) -> None:
        super().__init__("the container's monitor doesn't answer")


class ControlConnection(asyncio.Protocol):
    """A connection that carries requests to one monitor, and its events.

    `on_event` gets each event; `on_lost` is called once when the connection closes. After a request
    times out, the monitor counts as unresponsive until it sends data. Nothing is sent to it
    meanwhile, because it would later execute requests that were reported as failed.
    """

    def __init__(
        self, on_event: Callable[[dict[str, Any]], None], on_lost: Callable[[], None]
    ) -> None:
        self._on_event = on_event
        self._on_lost = on_lost
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._pending: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._serial = 0
        self._lost = False
        self.closing = False
        self._responsive = asyncio.Event()
        self._responsive.set()
        self._abandoned: dict[int, str] = {}  # cancelled requests: serial -> op

    async def open(self, sock: socket.socket, *, send_handshake: bool = False) -> None:
        """Take over the socket.

        Set `send_handshake` if it comes from `connect`, not from the zygote.
        """
        sock.setblocking(False)
        loop = asyncio.get_running_loop()
        transport, _ = await loop.connect_accepted_socket(lambda: self, sock)
        if send_handshake:
            transport.write(b'{"op":"control"}\n')

    async def fetch_state(self) -> dict[str, Any]:
        """Ask the monitor for the task's state, without a time limit. Raises MonitorGone."""
        return await self._request("state", {})

    async def call(self, op: str, **arguments: Any) -> dict[str, Any]:
        """Send a request and return its result.

        Raises MonitorRefused, MonitorGone, and MonitorTimeout, which marks the monitor as
        unresponsive.
        """
        await self.wait_until_responsive()
        try:
            async with asyncio.timeout(
                RUNTIME_TIMEOUT_S if op in _RUNTIME_OPS else RESPONSE_TIMEOUT_S
            ):
                return await self._request(op, arguments)
        except TimeoutError:
            self.mark_unresponsive()
            raise MonitorTimeout from None

    def mark_unresponsive(self) -> None:
        """Mark the monitor as unresponsive; `call` sends nothing until data arrives."""
        self._responsive.clear()

    async def wait_until_responsive(self) -> None:
        """Wait up to RECOVERY_WAIT_S for an unresponsive monitor to recover.

        Raises MonitorTimeout.
        """
        if not self._responsive.is_set():
            try:
                async with asyncio.timeout(RECOVERY_WAIT_S):
                    await self._responsive.wait()
            except TimeoutError:
                raise MonitorTimeout from None

    async def _request(self, op: str, arguments: dict[str, Any]) -> dict[str, Any]:
        """Send the request `op` and await its `ok` result; raise MonitorRefused or MonitorGone.

        A cancelled request is remembered, so that a late pause can be undone.
        """
        if self._lost or self._transport is None:
            raise MonitorGone("the monitor is gone")
        serial = self._send(op, **arguments)
        future: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._pending[serial] = future
        try:
            response = await future
        except asyncio.CancelledError:
            self._abandoned[serial] = op
            raise
        finally:
            self._pending.pop(serial, None)
        if "error" in response:
            raise MonitorRefused(str(response["error"]))
        result: dict[str, Any] = response["ok"]
        return result

    def _send(self, op: str, **arguments: Any) -> int:
        """Write the request `op` to the monitor, and return its serial number."""
        self._serial += 1
        line = json.dumps({"n": self._serial, "op": op, **arguments})
        if self._transport is not None:
            self._transport.write(line.encode() + b"\n")
        return self._serial

    def close(self) -> None:
        """Close the connection; `on_lost` is called afterwards."""
        self.closing = True
        if self._transport is not None:
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Mark the monitor as responsive and dispatch each complete line, logging failures.

        Aborts the connection if more than `MAX_REQUEST_BYTES` are buffered.
        """
        self._responsive.set()
        self._received += data
        if len(self._received) > MAX_REQUEST_BYTES and self._transport is not None:
            self._transport.abort()  # `on_lost` reconnects
            return
        while (end := self._received.find(b"\n")) >= 0:
            line = bytes(self._received[:end])
            del self._received[: end + 1]
            try:
                self._dispatch(json.loads(line))
            except Exception:  # raising would close the connection and stop the container
                log.exception("a monitor's message wasn't understood")

    def connection_lost(self, error: Exception | None) -> None:
        """Fail pending requests with MonitorGone, and call `on_lost`."""
        self._lost = True
        self._responsive.set()
        for future in self._pending.values():
            if not future.done():
                future.set_exception(MonitorGone("the monitor exited before it answered"))
        self._on_lost()

    def _dispatch(self, message: dict[str, Any]) -> None:
        """Deliver an event or a response; undo a pause whose caller was cancelled."""
        if "event" in message:
            self._on_event(message)
            return
        if self._abandoned.pop(message["n"], "") == "pause" and "ok" in message:
            self._send("resume")
        future = self._pending.get(message["n"])
        if future is not None:
            with contextlib.suppress(asyncio.InvalidStateError):
                future.set_result(message)
