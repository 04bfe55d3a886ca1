"""The relays of all containers: for published ports whose clients no rule translates."""

import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial

from sampan.network.model import PublishedPort
from sampan.network.ports.relay_udp import UdpRelay
from sampan.network.ports.userland_proxy import Relay
from sampan.network.slots import SocketSlots, count_slots

# `Doors`: the listening sockets with their container ports, and a getter for the target address.
ListenerKey = tuple[int, tuple[str, int], int]  # socket type, address, PROXY protocol version
Doors = tuple[Iterable[tuple[socket.socket, int]], Callable[[socket.AddressFamily], str]]


class Relays:
    """The relays of all containers, on the event loop.

    `open_listeners` returns a container's listening sockets. With `relays_ipv4`, IPv4 ports need
    relays too.
    """

    def __init__(self, doors: Callable[[str], Awaitable[Doors]], *, everywhere: bool) -> None:
        self._doors = doors
        self._everywhere = everywhere
        self._slots = SocketSlots(count_slots(4))  # a TCP client takes two descriptors
        self._relays: dict[str, dict[ListenerKey, Relay | UdpRelay]] = {}

    async def ensure(self, container_id: str, ports: Sequence[PublishedPort]) -> None:
        """Restart the container's relays, unless NAT rules serve all its ports."""
        if any(self._everywhere or ":" in port.host_ip for port in ports):
            await self.stop(container_id)
            await self.follow(container_id, {})

    async def follow(self, container_id: str, told: Mapping[int, int]) -> None:
        """Start and stop relays to match the container's ports; unchanged relays keep running.

        `proxy_protocols` maps ports to PROXY protocol versions.
        """
        doors, target = await self._doors(container_id)
        known = self._relays.get(container_id, {})
        relays = dict[ListenerKey, Relay | UdpRelay]()
        for door, port in doors:
            tells = told.get(port, 0) if door.type == socket.SOCK_STREAM else 0
            key = (door.type, door.getsockname()[:2], tells)
            if key in known:
                relays[key] = known.pop(key)
                door.close()
                continue
            where = partial(target, door.family)
            if door.type == socket.SOCK_STREAM:
                relays[key] = Relay(door, port, where, self._slots, tells=tells)
            else:
                relays[key] = UdpRelay(door, port, where, self._slots)
            relays[key].start()
        self._relays[container_id] = relays
        for relay in known.values():
            await relay.aclose()

    async def retire(self, container_id: str) -> None:
        """Stop accepting clients and close the UDP relays; TCP connections last until `stop`."""
        relays = self._relays.get(container_id, {})
        for key, relay in list(relays.items()):
            if isinstance(relay, Relay):
                relay.close_door()
            else:
                await relays.pop(key).aclose()

    async def stop(self, container_id: str) -> None:
        for relay in self._relays.pop(container_id, {}).values():
            await relay.aclose()

    async def aclose(self) -> None:
        for container_id in list(self._relays):
            await self.stop(container_id)
