"""The userland UDP proxy, for clients that NAT rules can't translate.

Each client gets its own socket to the container, which identifies the replies. The socket expires
after `IDLE_TIMEOUT_S` without traffic, as in docker-proxy. Replies are sent from the address that
the client contacted.
"""

import asyncio
import socket
import time
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct

from sampan.network.slots import SocketSlots

IDLE_TIMEOUT_S = 90.0
_PACKET_BYTES = 1 << 16
_BATCH_SIZE = 64  # packets read before yielding to the event loop
_BUFFER_BYTES = 1 << 18
_PKTINFO_BYTES = socket.CMSG_SPACE(20)  # struct in6_pktinfo; IPv4's is smaller
_IP_PKTINFO = 8  # <linux/in.h>; the socket module doesn't name it before Python 3.14
ClientAddress = tuple[str, int, int, int] | tuple[str, int]


class Flow(Struct):
    socket: socket.socket
    address: str  # of the container
    last_active_at: float


class UdpRelay:
    """A UDP proxy that owns `listener`. `target` gives the container's address, or ""."""

    def __init__(
        self, listener: socket.socket, port: int, target: Callable[[], str], slots: SocketSlots
    ) -> None:
        self._listener = listener
        self.port = port
        self._target = target
        self._slots = slots
        self._is_ipv6 = listener.family == socket.AF_INET6
        self._loop = asyncio.get_running_loop()
        self._flows: dict[tuple[ClientAddress, bytes], Flow] = {}
        self._sweep: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Enlarge the receive buffer, request destination addresses, and start forwarding."""
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        if self._is_ipv6:
            self._listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        else:
            self._listener.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
        self._loop.add_reader(self._listener, self._on_client_readable)

    async def aclose(self) -> None:
        """Close the listening socket and all flows."""
        self._loop.remove_reader(self._listener)
        self._listener.close()
        if self._sweep:
            self._sweep.cancel()
        for key in list(self._flows):
            self._close_flow(key)

    def _on_client_readable(self) -> None:
        """Forward up to `_BATCH_SIZE` waiting packets from clients to the container.

        Opens or refreshes each client's flow. A packet that has no flow or can't be sent is
        dropped.
        """
        for _ in range(_BATCH_SIZE):
            try:
                data, ancillary, _, client = self._listener.recvmsg(_PACKET_BYTES, _PKTINFO_BYTES)
            except OSError:  # nothing more
                return
            pktinfo = ancillary[0][2] if ancillary else b""
            flow = self._ensure_flow((client, pktinfo))
            if flow:
                flow.last_active_at = time.monotonic()
                with suppress(OSError):  # e.g. the port is closed; UDP may drop packets
                    flow.socket.send(data)

    def _ensure_flow(self, key: tuple[ClientAddress, bytes]) -> Flow | None:
        """Return the client's flow to the container, opening one if needed.

        A flow to an outdated address is replaced. Returns None if there is no target address, free
        slot or socket.
        """
        address = self._target()
        existing = self._flows.get(key)
        if existing and existing.address == address:
            return existing
        if existing:  # the container has another address now
            self._close_flow(key)
        if not address or not self._slots.try_acquire(len(self._flows)):
            return None
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        except OSError:
            self._slots.release()
            return None
        flow = self._flows[key] = Flow(sock, address, time.monotonic())
        with suppress(OSError):
            sock.connect((address, self.port))
        self._loop.add_reader(sock, self._on_container_readable, key, flow)
        if self._sweep is None:
            self._sweep = self._loop.call_later(IDLE_TIMEOUT_S, self._close_idle_flows)
        return flow

    def _on_container_readable(self, key: tuple[ClientAddress, bytes], flow: Flow) -> None:
        """Forward up to `_BATCH_SIZE` of the container's replies to the flow's client.

        Replies keep the flow alive, and come from the address that the client contacted. Socket
        errors are ignored.
        """
        client, pktinfo = key
        kind = (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO)
        if not self._is_ipv6:
            kind = (socket.IPPROTO_IP, _IP_PKTINFO)
            pktinfo = bytes(4) + pktinfo[4:]  # let routing choose the interface
        ancillary = [(*kind, pktinfo)] if pktinfo else []
        for _ in range(_BATCH_SIZE):
            try:
                data = flow.socket.recv(_PACKET_BYTES)
            except OSError:  # no more packets, or ICMP port unreachable
                return
            flow.last_active_at = time.monotonic()
            with suppress(OSError):
                self._listener.sendmsg([data], ancillary, 0, client)

    def _close_idle_flows(self) -> None:
        """Close the flows idle for `IDLE_TIMEOUT_S`, and schedule another sweep if any remain."""
        cutoff = time.monotonic() - IDLE_TIMEOUT_S
        for key in [key for key, flow in self._flows.items() if flow.last_active_at <= cutoff]:
            self._close_flow(key)
        self._sweep = (
            self._loop.call_later(IDLE_TIMEOUT_S, self._close_idle_flows) if self._flows else None
        )

    def _close_flow(self, key: tuple[ClientAddress, bytes]) -> None:
        """Close the client's flow, and release its slot."""
        flow = self._flows.pop(key)
        self._loop.remove_reader(flow.socket)
        flow.socket.close()
        self._slots.release()
