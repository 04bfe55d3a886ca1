"""Write the virtual addresses of services as rules into the sandboxes of their networks.

Owned by the networking thread. A sandbox gets all rules of a network when it joins, and afterwards
only changes. The kernel makes each writer wait, so sandboxes are written in parallel. UDP flows to
a service that lost a backend are dropped from connection tracking, or they would stay with that
backend.

When hundreds of tasks start in a network, each sandbox would be written once for each task. So
writing many sandboxes is followed by a cooldown. New backends are deferred until it ends
(`apply_deferred`); a lost backend is removed at once.

`NetfilterSockets` keeps a netfilter socket into each sandbox open, since closing one costs several
times what a change does. An open socket keeps its namespace alive, so it is closed before the
sandbox.
"""

import hashlib
import logging
import socket
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net.conntrack import delete_udp_flows_to_address
from sampan.linux.net.nfmessages import NftMessage, commit, open_channel
from sampan.network.overlay.model import OverlayService
from sampan.network.overlay.vip_rules import make_changes, make_full_table, make_removal

log = logging.getLogger(__name__)

WRITER_THREADS = 8
MAX_IMMEDIATE_SANDBOXES = 16  # writes to at most this many sandboxes are never postponed
COOLDOWN_FACTOR = 9  # the delay after a write, as a multiple of the write's duration
MAX_COOLDOWN_S = 2.0  # the maximum delay, also used after a failure
_BUFFER_BYTES = 1 << 20  # a limit, not an allocation


class NetfilterSockets:
    def __init__(self) -> None:
        self._sockets: dict[str, socket.socket] = {}  # by container

    def commit(self, container_id: str, path: Path, changes: list[NftMessage]) -> None:
        """Apply the changes as one transaction in the container's sandbox.

        Raises OSError. The socket is opened on first use and stays open, unless the transaction
        fails.
        """
        if not changes:
            return
        sock = self._sockets.pop(container_id, None)
        if sock is None:
            with namespaces.enter_netns_at(path):
                sock = open_channel(_BUFFER_BYTES)
        try:
            commit(changes, sock)
        except BaseException:  # replies may still arrive, so the socket can't be reused
            sock.close()
            raise
        self._sockets[container_id] = sock

    def close(self, container_id: str) -> None:
        """Close the container's socket, if one is open."""
        sock = self._sockets.pop(container_id, None)
        if sock is not None:
            sock.close()

    def close_all(self) -> None:
        for container_id in list(self._sockets):
            self.close(container_id)


class NetworkVips(Struct, frozen=True):
    """The services of one network."""

    vni: int
    services: tuple[OverlayService, ...] = ()
    has_ipv6: bool = False  # also write IPv6 tables
    keep_established: bool = False  # the VIPs were real addresses and may have connections


class VirtualAddresses:
    def __init__(self) -> None:
        self._networks: dict[str, NetworkVips] = {}
        self._written: dict[tuple[str, str], NetworkVips] = {}  # by container and network
        self._generation = 0
        self._writers = ThreadPoolExecutor(WRITER_THREADS, thread_name_prefix="vips")
        self._sockets = NetfilterSockets()
        self._deferred: set[str] = set()  # networks whose rules still have to be written
        self._failed: set[str] = set()  # containers whose last write failed
        self._cooldown_until = 0.0

    def update(self, network_id: str, vips: NetworkVips, sandboxes: Mapping[str, Path]) -> None:
        """Store a network's services and write their rules into `sandboxes` (by container id).

        Drops UDP flows to VIPs that lost a backend, and starts a cooldown. Additions to a large
        network are deferred during a cooldown. A failed write is logged and deferred too.
        """
        old = self._networks.get(network_id)
        self._networks[network_id] = vips
        self._deferred.discard(network_id)
        if old == vips and all(
            self._written.get((container_id, network_id)) == vips for container_id in sandboxes
        ):
            return
        shrunk = _find_shrunk(old, vips) if old else ()
        started_at = time.monotonic()
        if (
            len(sandboxes) > MAX_IMMEDIATE_SANDBOXES
            and not shrunk
            and started_at < self._cooldown_until
        ):
            self._deferred.add(network_id)
            return
        self._generation += 1
        for key in [key for key in self._written if key[1] == network_id]:
            if key[0] not in sandboxes:
                del self._written[key]

        def write(container_id: str) -> None:
            self._try_write(container_id, sandboxes[container_id], network_id, shrunk)

        list(self._writers.map(write, sandboxes))
        finished_at = time.monotonic()
        cooldown_s = (
            MAX_COOLDOWN_S
            if network_id in self._deferred
            else COOLDOWN_FACTOR * (finished_at - started_at)
        )
        self._cooldown_until = finished_at + min(cooldown_s, MAX_COOLDOWN_S)

    @property
    def deferred_delay_s(self) -> float | None:
        """The seconds until postponed rules may be written; None if there are none."""
        return max(0.0, self._cooldown_until - time.monotonic()) if self._deferred else None

    def list_deferred(self) -> list[str]:
        """Return the ids of the networks whose rules are postponed."""
        return list(self._deferred)

    def apply_deferred(self, network_id: str, sandboxes: Mapping[str, Path]) -> None:
        """End the cooldown and write a network's postponed rules now, if the network is known."""
        self._cooldown_until = 0.0
        self._deferred.discard(network_id)
        if network_id in self._networks:
            self.update(network_id, self._networks[network_id], sandboxes)

    def forget_network(self, network_id: str) -> None:
        """Forget a network that this node has left."""
        self._networks.pop(network_id, None)
        self._deferred.discard(network_id)
        for key in [key for key in self._written if key[1] == network_id]:
            del self._written[key]

    def join(self, container_id: str, path: Path, network_id: str) -> None:
        """Write all of a known network's rules into a sandbox that joins it. Raises OSError."""
        self._written.pop((container_id, network_id), None)
        if network_id in self._networks:
            self._write(container_id, path, network_id)

    def adopt_existing(self, container_id: str, path: Path, network_id: str) -> None:
        """Write the network's rules into an earlier daemon's sandbox; log a failure."""
        if network_id in self._networks:
            self._try_write(container_id, path, network_id)

    def leave(self, container_id: str, path: Path, network_id: str) -> None:
        """Remove a known network's VIP rules from the sandbox at `path`, if that still exists."""
        self._written.pop((container_id, network_id), None)
        vips = self._networks.get(network_id)
        if vips:
            with suppress(FileNotFoundError):
                self._sockets.commit(
                    container_id, path, make_removal(vips.vni, with_ipv6=vips.has_ipv6)
                )

    def forget_container(self, container_id: str) -> None:
        """Close the container's socket and forget its rules, before its sandbox is removed."""
        self._sockets.close(container_id)
        self._failed.discard(container_id)
        for key in [key for key in self._written if key[0] == container_id]:
            del self._written[key]

    def close(self) -> None:
        """Stop the threads and close the sockets; the rules remain."""
        self._writers.shutdown()
        self._sockets.close_all()

    def _try_write(
        self, container_id: str, path: Path, network_id: str, shrunk: tuple[str, ...] = ()
    ) -> None:
        """Write one sandbox's rules and log a first failure; `apply_deferred` tries again."""
        try:
            self._write(container_id, path, network_id, shrunk)
        except (OSError, SampanError) as error:
            self._deferred.add(network_id)
            if container_id not in self._failed:
                log.warning(fields("vip.not_written", container=container_id, reason=error))
            self._failed.add(container_id)
        else:
            self._failed.discard(container_id)

    def _write(
        self, container_id: str, path: Path, network_id: str, shrunk: tuple[str, ...] = ()
    ) -> None:
        """Update the sandbox's rules, and drop tracked UDP flows to the `shrunk` addresses.

        Writes only the differences, or the whole table the first time, after a failure, and if the
        VNI or IPv6 support changed. Raises OSError.
        """
        vips = self._networks[network_id]
        written = self._written.pop((container_id, network_id), None)
        start = choose_first_backend(container_id, self._generation)
        if written is None or (written.vni, written.has_ipv6) != (vips.vni, vips.has_ipv6):
            changes = make_full_table(
                vips.vni,
                vips.services,
                start,
                with_ipv6=vips.has_ipv6,
                keep_established=vips.keep_established,
            )
        else:
            changes = make_changes(
                vips.vni, written.services, vips.services, start, with_ipv6=vips.has_ipv6
            )
        self._sockets.commit(container_id, path, changes)
        if shrunk:
            with namespaces.enter_netns_at(path):
                for address in shrunk:
                    delete_udp_flows_to_address(address)
        self._written[container_id, network_id] = vips


def choose_first_backend(container_id: str, generation: int) -> int:
    """Return a round-robin offset: a 32-bit hash of the container id and the rules' generation.

    The kernel counts from 0 after each change, which would favour the first backends.
    """
    return int.from_bytes(
        hashlib.sha256(f"{container_id}{generation}".encode()).digest()[:4], "big"
    )


def _find_shrunk(old: NetworkVips, new: NetworkVips) -> tuple[str, ...]:
    """Return the virtual addresses that lost a backend."""
    current = _list_backends(new)
    return tuple(
        vip for vip, backends in _list_backends(old).items() if backends - current.get(vip, set())
    )


def _list_backends(vips: NetworkVips) -> dict[str, set[str]]:
    """Return the backends' addresses by each service's virtual address."""
    backends = {service.vip: set(service.backends) for service in vips.services if service.vip}
    backends |= {service.vip6: set(service.backends6) for service in vips.services if service.vip6}
    return backends
