"""The two network namespaces of a rootless engine.

The daemon stays in the host's, for its API, pulls, name servers and `--network host`. Bridges and
rules are in the engine's own, where the networking thread lives. A thread that has left the host's
namespace can't return, so no other thread may enter a sandbox: `open_socket` does it for them.
"""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sampan.linux.namespaces import open_netns, switch_netns
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import set_up
from sampan.network.bridge import sandbox
from sampan.network.rootless.keeper_link import RootlessPortReservations


class RootlessNamespaces:
    """Access to both namespaces. Create it in the host's; `host` is for the networking thread."""

    def __init__(self, netns: Path) -> None:
        self._netns = netns
        self._sandbox_thread = ThreadPoolExecutor(1, "sandboxes", initializer=self.enter)
        self.host = Netlink()
        self._routes = Netlink()
        self._routes_lock = threading.Lock()
        self.ports = RootlessPortReservations(netns)

    def enter(self) -> None:
        """Move the calling thread into the engine's namespace permanently; bring up loopback."""
        switch_netns(open_netns(self._netns))
        with Netlink() as netlink:
            netlink.execute(set_up(sandbox.LOOPBACK_INDEX))

    def open_socket(
        self, path: Path, family: socket.AddressFamily, kind: socket.SocketKind
    ) -> socket.socket:
        """Return a non-blocking socket in a sandbox, to a thread in the host's namespace."""
        return self._sandbox_thread.submit(sandbox.open_socket, path, family, kind).result()

    def close(self, *, stop_keeper: bool) -> None:
        """Disconnect from the port keeper, and close the thread and the netlink sockets.

        `stop_keeper` also closes all ports and egress.
        """
        self.ports.close(stop_keeper=stop_keeper)
        self._sandbox_thread.shutdown()
        self.host.close()
        self._routes.close()

    def find_host_address(self) -> str:
        """Return the host's IPv4 address on its default route, or "". Thread-safe."""
        with self._routes_lock:
            indexes = [
                route.index
                for route in self._routes.list_routes()
                if route.destination.prefixlen == 0
            ]
            addresses = self._routes.list_addresses(indexes[0], version=4) if indexes else []
        return str(addresses[0][1].ip) if addresses else ""
