"""The userland UDP proxy, for clients that NAT rules can't translate.

Each client gets its own socket to the container, which identifies the replies. The socket expires
after `IDLE_S` without traffic, as in docker-proxy. Replies are sent from the address that the
client contacted.
"""

import asyncio
import socket
import time
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct

from sampan.network.slots import SocketSlots

IDLE_S = 90.0
_PACKET_BYTES = 1 << 16
_BURST = 64  # packets read before yielding to the event loop
_BUFFER_BYTES = 1 << 18
_PKTINFO = socket.CMSG_SPACE(20)  # struct in6_pktinfo; IPv4's is smaller
_IP_PKTINFO = 8  # <linux/in.h>; the socket module doesn't name it before Python 3.14
Client = tuple[str, int, int, int] | tuple[str, int]


class Flow(Struct):
    socket: socket.socket
    address: str  # of the container
    heard_at: float


class UdpRelay:
    """A UDP proxy that owns `listener`. `target` gives the container's address, or ""."""

    def __init__(
        self, door: socket.socket, port: int, target: Callable[[], str], slots: SocketSlots
    ) -> None:
        self._door = door
        self.port = port
        self._target = target
        self._slots = slots
        self._six = door.family == socket.AF_INET6
        self._loop = asyncio.get_running_loop()
        self._flows: dict[tuple[Client, bytes], Flow] = {}
        self._sweep: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._door.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        if self._six:
            self._door.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        else:
            self._door.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
        self._loop.add_reader(self._door, self._hear_clients)

    async def aclose(self) -> None:
        self._loop.remove_reader(self._door)
        self._door.close()
        if self._sweep:
            self._sweep.cancel()
        for key in list(self._flows):
            self._drop(key)

    def _hear_clients(self) -> None:
        """Forward a burst of waiting packets from clients to the container."""
        for _ in range(_BURST):
            try:
                data, extra, _, client = self._door.recvmsg(_PACKET_BYTES, _PKTINFO)
            except OSError:  # nothing more
                return
            spoken_to = extra[0][2] if extra else b""
            flow = self._find_flow((client, spoken_to))
            if flow:
                flow.heard_at = time.monotonic()
                with suppress(OSError):  # e.g. the port is closed; UDP may drop packets
                    flow.socket.send(data)

    def _find_flow(self, key: tuple[Client, bytes]) -> Flow | None:
        """Return the client's flow to the container, opening one if needed; None if that fails."""
        address = self._target()
        existing = self._flows.get(key)
        if existing and existing.address == address:
            return existing
        if existing:  # the container has another address now
            self._drop(key)
        if not address or not self._slots.take(len(self._flows)):
            return None
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            made = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        except OSError:
            self._slots.give()
            return None
        flow = self._flows[key] = Flow(made, address, time.monotonic())
        with suppress(OSError):
            made.connect((address, self.port))
        self._loop.add_reader(made, self._hear_container, key, flow)
        if self._sweep is None:
            self._sweep = self._loop.call_later(IDLE_S, self._drop_idle)
        return flow

    def _hear_container(self, key: tuple[Client, bytes], flow: Flow) -> None:
        """Forward a burst of the container's replies to the flow's client."""
        client, spoken_to = key
        kind = (socket.IPPROTO_IPV6, socket.IPV6_PKTINFO)
        if not self._six:
            kind = (socket.IPPROTO_IP, _IP_PKTINFO)
            spoken_to = bytes(4) + spoken_to[4:]  # let routing choose the interface
        extra = [(*kind, spoken_to)] if spoken_to else []
        for _ in range(_BURST):
            try:
                data = flow.socket.recv(_PACKET_BYTES)
            except OSError:  # no more packets, or ICMP port unreachable
                return
            flow.heard_at = time.monotonic()
            with suppress(OSError):
                self._door.sendmsg([data], extra, 0, client)

    def _drop_idle(self) -> None:
        oldest = time.monotonic() - IDLE_S
        for key in [key for key, flow in self._flows.items() if flow.heard_at <= oldest]:
            self._drop(key)
        self._sweep = self._loop.call_later(IDLE_S, self._drop_idle) if self._flows else None

    def _drop(self, key: tuple[Client, bytes]) -> None:
        """Close the client's flow, and release its slot."""
        flow = self._flows.pop(key)
        self._loop.remove_reader(flow.socket)
        flow.socket.close()
        self._slots.give()
