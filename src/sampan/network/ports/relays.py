"""The relays of all containers: for published ports whose clients no rule translates."""

import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial

from sampan.network.model import PublishedPort
from sampan.network.ports.relay_udp import UdpRelay
from sampan.network.ports.userland_proxy import TcpRelay
from sampan.network.slots import SocketSlots, count_slots

# `RelayListeners`: the listening sockets with their container ports, and a getter for the target
# address.
ListenerKey = tuple[int, tuple[str, int], int]  # socket type, address, PROXY protocol version
RelayListeners = tuple[Iterable[tuple[socket.socket, int]], Callable[[socket.AddressFamily], str]]


class Relays:
    """The relays of all containers, on the event loop.

    `open_listeners` returns a container's listening sockets. With `relays_ipv4`, IPv4 ports need
    relays too.
    """

    def __init__(
        self, open_listeners: Callable[[str], Awaitable[RelayListeners]], *, relays_ipv4: bool
    ) -> None:
        self._open_listeners = open_listeners
        self._relays_ipv4 = relays_ipv4
        self._slots = SocketSlots(count_slots(4))  # a TCP client takes two descriptors
        self._relays: dict[str, dict[ListenerKey, TcpRelay | UdpRelay]] = {}

    async def ensure(self, container_id: str, ports: Sequence[PublishedPort]) -> None:
        """Restart the container's relays if a port is IPv6, or for any port with `relays_ipv4`."""
        if any(self._relays_ipv4 or ":" in port.host_ip for port in ports):
            await self.stop(container_id)
            await self.sync(container_id, {})

    async def sync(self, container_id: str, proxy_protocols: Mapping[int, int]) -> None:
        """Start and stop relays to match the container's ports; unchanged relays keep running.

        `proxy_protocols` maps ports to PROXY protocol versions.
        """
        listeners, target = await self._open_listeners(container_id)
        previous = self._relays.get(container_id, {})
        relays = dict[ListenerKey, TcpRelay | UdpRelay]()
        for listener, port in listeners:
            proxy_protocol = (
                proxy_protocols.get(port, 0) if listener.type == socket.SOCK_STREAM else 0
            )
            key = (listener.type, listener.getsockname()[:2], proxy_protocol)
            if key in previous:
                relays[key] = previous.pop(key)
                listener.close()
                continue
            get_target = partial(target, listener.family)
            if listener.type == socket.SOCK_STREAM:
                relays[key] = TcpRelay(
                    listener, port, get_target, self._slots, proxy_protocol=proxy_protocol
                )
            else:
                relays[key] = UdpRelay(listener, port, get_target, self._slots)
            relays[key].start()
        self._relays[container_id] = relays
        for relay in previous.values():
            await relay.aclose()

    async def stop_accepting(self, container_id: str) -> None:
        """Stop accepting clients and close the UDP relays; TCP connections last until `stop`."""
        relays = self._relays.get(container_id, {})
        for key, relay in list(relays.items()):
            if isinstance(relay, TcpRelay):
                relay.close_listener()
            else:
                await relays.pop(key).aclose()

    async def stop(self, container_id: str) -> None:
        """Close the container's relays, if any, and abort their connections."""
        for relay in self._relays.pop(container_id, {}).values():
            await relay.aclose()

    async def aclose(self) -> None:
        for container_id in list(self._relays):
            await self.stop(container_id)
