"""The port keeper: a helper process that proxies a rootless engine's ports and runs its uplink.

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
from sampan.network.ports.userland_proxy import TcpRelay
from sampan.network.rootless.uplink import Uplink
from sampan.network.slots import SocketSlots, count_slots

MESSAGE_BYTES = 4096

PortKey = tuple[str, str, int]  # protocol, host address, host port


class _Port:
    """A bound port of the host; it accepts clients once it has a target."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._address = ""
        self._relay: TcpRelay | UdpRelay | None = None

    def set_target(self, address: str, port: int, slots: SocketSlots) -> None:
        """Forward new clients to this address and port; the first call starts listening."""
        self._address = address
        if self._relay is None:
            start_listening(self._listener)
            self._listener.setblocking(False)
            relay_class = TcpRelay if self._listener.type == socket.SOCK_STREAM else UdpRelay
            self._relay = relay_class(self._listener, port, lambda: self._address, slots)
            self._relay.start()
        self._relay.port = port

    async def aclose(self) -> None:
        if self._relay is not None:
            await self._relay.aclose()
        self._listener.close()


class PortKeeper:
    def __init__(self, netns: Path, host_thread: ThreadPoolExecutor) -> None:
        self._loop = asyncio.get_running_loop()
        self._host_thread = host_thread
        self._uplink = Uplink(netns, partial(self._loop.run_in_executor, host_thread))
        self._slots = SocketSlots(count_slots(3))  # a TCP client takes two descriptors
        self._ports: dict[PortKey, _Port] = {}

    async def serve(self, listener: socket.socket) -> None:
        """Keep the uplink running and serve one daemon connection at a time, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._uplink.supervise())
            while True:
                daemon, _ = await self._loop.sock_accept(listener)
                requested_ports: set[PortKey] = set()
                with daemon, suppress(ConnectionError):
                    while message := await self._loop.sock_recv(daemon, MESSAGE_BYTES):
                        response = await self._handle_request(json.loads(message), requested_ports)
                        await self._loop.sock_sendall(daemon, json.dumps(response).encode())

    async def _handle_request(
        self, request: list[object], requested_ports: set[PortKey]
    ) -> list[object]:
        """Handle one request, and update the connection's `requested_ports`.

        `hello` waits until the uplink's status is known. All requests but `hello` and `hold` return
        [], even unknown ones.
        """
        match request:
            case ["hello"]:
                await self._uplink.status_known.wait()
                return [os.getpid(), self._uplink.problem]
            case ["hold", str(proto), str(host_ip), int(port)]:
                requested_ports.add((proto, host_ip, port))
                return [await self._bind((proto, host_ip, port))]
            case ["lead", str(proto), str(host_ip), int(port), str(address), int(target_port)]:
                if forwarded := self._ports.get((proto, host_ip, port)):
                    forwarded.set_target(address, target_port, self._slots)
            case ["release", str(proto), str(host_ip), int(port)]:
                requested_ports.discard((proto, host_ip, port))
                if forwarded := self._ports.pop((proto, host_ip, port), None):
                    await forwarded.aclose()
            case ["sweep"]:
                for key in self._ports.keys() - requested_ports:
                    await self._ports.pop(key).aclose()
        return []

    async def _bind(self, key: PortKey) -> int:
        """Bind the port on the host, unless it is bound; return the errno of a failure, or 0."""
        if key not in self._ports:
            try:
                listener = await self._loop.run_in_executor(self._host_thread, bind_port, *key)
            except OSError as error:
                return error.errno or 1
            self._ports[key] = _Port(listener)
        return 0


async def _run(listener: socket.socket, netns: Path) -> None:
    """Enter `netns`, leaving one thread in the host's namespace, and serve until SIGTERM."""
    host_thread = ThreadPoolExecutor(1, "host")
    host_thread.submit(os.getpid).result()  # starts the thread while still in the host's namespace
    libc.setns(open_netns(netns), libc.CLONE_NEWNET)
    listener.setblocking(False)
    serving = asyncio.ensure_future(PortKeeper(netns, host_thread).serve(listener))
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
    with suppress(asyncio.CancelledError):
        await serving


if __name__ == "__main__":
    asyncio.run(_run(socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2])))
