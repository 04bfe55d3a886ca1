"""The process that proxies a rootless engine's published ports and supervises its uplink.

    python -m sampan.network.rootless.keeper LISTENER NETNS

It outlives the daemon, as a root engine's rules do. The event loop is in the engine's network
namespace NETNS, where containers can be reached. One thread stays in the host's, since a user
namespace can't go back there: it binds the ports and starts the uplink.

The daemon connects to the socket LISTENER and sends JSON lists; each is answered by one. A keeper
may be older than its daemon, so these must keep their meaning:

    hello                                          [pid, why there is no egress]
    hold PROTO HOST_IP PORT                        [errno]; 0 also if the port is held already
    lead PROTO HOST_IP PORT ADDRESS TARGET_PORT    forward the port's clients there
    release PROTO HOST_IP PORT
    sweep                                          release all that this connection didn't hold

SIGTERM stops the keeper and the uplink.
"""

import asyncio
import json
import os
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from sampan.linux import libc
from sampan.linux.namespaces import open_netns
from sampan.network.ports.portmap import bind_port, start_listening
from sampan.network.ports.relay_udp import UdpRelay
from sampan.network.ports.userland_proxy import Relay
from sampan.network.rootless.uplink import Uplink
from sampan.network.slots import SocketSlots, count_slots

MESSAGE_BYTES = 4096

PortKey = tuple[str, str, int]  # protocol, host address, host port


class _Port:
    """A bound port of the host; it accepts clients once it has a target."""

    def __init__(self, door: socket.socket) -> None:
        self._door = door
        self._address = ""
        self._relay: Relay | UdpRelay | None = None

    def lead(self, address: str, port: int, slots: SocketSlots) -> None:
        """Forward new clients to this address and port; the first call starts listening."""
        self._address = address
        if self._relay is None:
            start_listening(self._door)
            self._door.setblocking(False)
            kind = Relay if self._door.type == socket.SOCK_STREAM else UdpRelay
            self._relay = kind(self._door, port, lambda: self._address, slots)
            self._relay.start()
        self._relay.port = port

    async def aclose(self) -> None:
        if self._relay is not None:
            await self._relay.aclose()
        self._door.close()


class Keeper:
    def __init__(self, netns: Path, host_thread: ThreadPoolExecutor) -> None:
        self._loop = asyncio.get_running_loop()
        self._host_thread = host_thread
        self._uplink = Uplink(netns, partial(self._loop.run_in_executor, host_thread))
        self._slots = SocketSlots(count_slots(3))  # a TCP client takes two descriptors
        self._ports: dict[PortKey, _Port] = {}

    async def serve(self, listener: socket.socket) -> None:
        """Keep the uplink running and answer one daemon after the other, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._uplink.keep())
            while True:
                daemon, _ = await self._loop.sock_accept(listener)
                held: set[PortKey] = set()
                with daemon, suppress(ConnectionError):
                    while message := await self._loop.sock_recv(daemon, MESSAGE_BYTES):
                        answer = await self._answer(json.loads(message), held)
                        await self._loop.sock_sendall(daemon, json.dumps(answer).encode())

    async def _answer(self, request: list[object], held: set[PortKey]) -> list[object]:
        """Handle one request, and update the connection's `requested_ports`."""
        match request:
            case ["hello"]:
                await self._uplink.settled.wait()
                return [os.getpid(), self._uplink.problem]
            case ["hold", str(proto), str(host_ip), int(port)]:
                held.add((proto, host_ip, port))
                return [await self._hold((proto, host_ip, port))]
            case ["lead", str(proto), str(host_ip), int(port), str(address), int(target_port)]:
                if forwarded := self._ports.get((proto, host_ip, port)):
                    forwarded.lead(address, target_port, self._slots)
            case ["release", str(proto), str(host_ip), int(port)]:
                held.discard((proto, host_ip, port))
                if forwarded := self._ports.pop((proto, host_ip, port), None):
                    await forwarded.aclose()
            case ["sweep"]:
                for key in self._ports.keys() - held:
                    await self._ports.pop(key).aclose()
        return []

    async def _hold(self, key: PortKey) -> int:
        """Bind the port on the host, unless it is held; return the errno of a failure, or 0."""
        if key not in self._ports:
            try:
                door = await self._loop.run_in_executor(self._host_thread, bind_port, *key)
            except OSError as error:
                return error.errno or 1
            self._ports[key] = _Port(door)
        return 0


async def _run(listener: socket.socket, netns: Path) -> None:
    host_thread = ThreadPoolExecutor(1, "host")
    host_thread.submit(os.getpid).result()  # starts the thread while still in the host's namespace
    libc.setns(open_netns(netns), libc.CLONE_NEWNET)
    listener.setblocking(False)
    serving = asyncio.ensure_future(Keeper(netns, host_thread).serve(listener))
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
    with suppress(asyncio.CancelledError):
        await serving


if __name__ == "__main__":
    asyncio.run(_run(socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2])))
