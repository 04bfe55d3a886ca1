"""Write the virtual addresses of services as rules into the sandboxes of their networks.

Owned by the networking thread. A sandbox gets all rules of a network when it joins, and afterwards
only changes. The kernel makes each writer wait, so sandboxes are written in parallel. UDP flows to
a service that lost a backend are dropped from connection tracking, or they would stay with that
backend.

When hundreds of tasks start in a network, each sandbox would be written once for each task. So
writing many sandboxes is followed by a cooldown. New backends are deferred until it ends
(`catch_up`); a lost backend is removed at once.

`Channels` keeps a netfilter socket into each sandbox open, since closing one costs several times
what a change does. An open socket keeps its namespace alive, so it is closed before the sandbox.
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
from sampan.network.overlay.vip_rules import make_changes, make_removal, make_whole_table

log = logging.getLogger(__name__)

WRITERS = 8
FEW = 16  # writes to at most this many sandboxes are never postponed
REST = 9  # the delay after a write, as a multiple of the write's duration
LONGEST_REST_S = 2.0  # the maximum delay, also used after a failure
_BUFFER_BYTES = 1 << 20  # a limit, not an allocation


class Channels:
    def __init__(self) -> None:
        self._open: dict[str, socket.socket] = {}  # by container

    def commit(self, container_id: str, path: Path, changes: list[NftMessage]) -> None:
        """Apply the changes as one transaction in the container's sandbox. Raises OSError."""
        if not changes:
            return
        channel = self._open.pop(container_id, None)
        if channel is None:
            with namespaces.enter_netns_at(path):
                channel = open_channel(_BUFFER_BYTES)
        try:
            commit(changes, channel)
        except BaseException:  # replies may still arrive, so the socket can't be reused
            channel.close()
            raise
        self._open[container_id] = channel

    def close(self, container_id: str) -> None:
        """Close the container's socket, if one is open."""
        channel = self._open.pop(container_id, None)
        if channel is not None:
            channel.close()

    def close_all(self) -> None:
        for container_id in list(self._open):
            self.close(container_id)


class Served(Struct, frozen=True):
    """The services of one network."""

    vni: int
    services: tuple[OverlayService, ...] = ()
    six: bool = False  # the network has IPv6
    spares_open: bool = False  # the addresses were real ones, and may have connections


class VirtualAddresses:
    def __init__(self) -> None:
        self._networks: dict[str, Served] = {}
        self._written: dict[tuple[str, str], Served] = {}  # by container and network
        self._round = 0
        self._writers = ThreadPoolExecutor(WRITERS, thread_name_prefix="vips")
        self._channels = Channels()
        self._late: set[str] = set()  # networks whose rules still have to be written
        self._failed: set[str] = set()  # containers whose last write failed
        self._rests_until = 0.0

    def set(self, network_id: str, served: Served, sandboxes: Mapping[str, Path]) -> None:
        """Store a network's services and write their rules into `sandboxes` (by container id).

        Additions to a large network may be deferred. A failed write is logged and deferred too.
        """
        old = self._networks.get(network_id)
        self._networks[network_id] = served
        self._late.discard(network_id)
        if old == served and all(
            self._written.get((container_id, network_id)) == served for container_id in sandboxes
        ):
            return
        shrunk = _find_shrunk(old, served) if old else ()
        begun = time.monotonic()
        if len(sandboxes) > FEW and not shrunk and begun < self._rests_until:
            self._late.add(network_id)
            return
        self._round += 1
        for key in [key for key in self._written if key[1] == network_id]:
            if key[0] not in sandboxes:
                del self._written[key]

        def write(container_id: str) -> None:
            self._try_write(container_id, sandboxes[container_id], network_id, shrunk)

        list(self._writers.map(write, sandboxes))
        ended = time.monotonic()
        rest_s = LONGEST_REST_S if network_id in self._late else REST * (ended - begun)
        self._rests_until = ended + min(rest_s, LONGEST_REST_S)

    @property
    def late_s(self) -> float | None:
        """The seconds until postponed rules may be written; None if there are none."""
        return max(0.0, self._rests_until - time.monotonic()) if self._late else None

    def late(self) -> list[str]:
        """Return the ids of the networks whose rules are postponed."""
        return list(self._late)

    def catch_up(self, network_id: str, sandboxes: Mapping[str, Path]) -> None:
        """Write a network's postponed rules now."""
        self._rests_until = 0.0
        self._late.discard(network_id)
        if network_id in self._networks:
            self.set(network_id, self._networks[network_id], sandboxes)

    def drop(self, network_id: str) -> None:
        """Forget a network that this node has left."""
        self._networks.pop(network_id, None)
        self._late.discard(network_id)
        for key in [key for key in self._written if key[1] == network_id]:
            del self._written[key]

    def enter(self, container_id: str, path: Path, network_id: str) -> None:
        """Write all of the network's rules into a sandbox that joins it."""
        self._written.pop((container_id, network_id), None)
        if network_id in self._networks:
            self._write(container_id, path, network_id)

    def adopt_existing(self, container_id: str, path: Path, network_id: str) -> None:
        """Write the network's rules into an earlier daemon's sandbox; log a failure."""
        if network_id in self._networks:
            self._try_write(container_id, path, network_id)

    def leave(self, container_id: str, path: Path, network_id: str) -> None:
        """Remove the network's rules for virtual addresses from the sandbox at `path`."""
        self._written.pop((container_id, network_id), None)
        served = self._networks.get(network_id)
        if served:
            with suppress(FileNotFoundError):
                self._channels.commit(container_id, path, make_removal(served.vni, six=served.six))

    def forget(self, container_id: str) -> None:
        """Close the container's socket and forget its rules, before its sandbox is removed."""
        self._channels.close(container_id)
        self._failed.discard(container_id)
        for key in [key for key in self._written if key[0] == container_id]:
            del self._written[key]

    def close(self) -> None:
        """Stop the threads and close the sockets; the rules remain."""
        self._writers.shutdown()
        self._channels.close_all()

    def _try_write(
        self, container_id: str, path: Path, network_id: str, shrunk: tuple[str, ...] = ()
    ) -> None:
        """Write one sandbox's rules and log a first failure; `catch_up` tries again."""
        try:
            self._write(container_id, path, network_id, shrunk)
        except (OSError, SampanError) as error:
            self._late.add(network_id)
            if container_id not in self._failed:
                log.warning(fields("vip.not_written", container=container_id, reason=error))
            self._failed.add(container_id)
        else:
            self._failed.discard(container_id)

    def _write(
        self, container_id: str, path: Path, network_id: str, shrunk: tuple[str, ...] = ()
    ) -> None:
        """Update the sandbox's rules, and drop tracked UDP flows to the `shrunk` addresses."""
        served = self._networks[network_id]
        there = self._written.pop((container_id, network_id), None)
        start = choose_first_backend(container_id, self._round)
        if there is None or (there.vni, there.six) != (served.vni, served.six):
            lacking = make_whole_table(
                served.vni, served.services, start, six=served.six, spares_open=served.spares_open
            )
        else:
            lacking = make_changes(
                served.vni, there.services, served.services, start, six=served.six
            )
        self._channels.commit(container_id, path, lacking)
        if shrunk:
            with namespaces.enter_netns_at(path):
                for address in shrunk:
                    delete_udp_flows_to_address(address)
        self._written[container_id, network_id] = served


def choose_first_backend(container_id: str, number: int) -> int:
    """Return the round-robin offset of a sandbox for this generation of its rules.

    The kernel counts from 0 after each change, which would favour the first backends.
    """
    return int.from_bytes(hashlib.sha256(f"{container_id}{number}".encode()).digest()[:4], "big")


def _find_shrunk(old: Served, new: Served) -> tuple[str, ...]:
    """Return the virtual addresses that lost a backend."""
    now = _list_backends(new)
    return tuple(
        vip for vip, backends in _list_backends(old).items() if backends - now.get(vip, set())
    )


def _list_backends(served: Served) -> dict[str, set[str]]:
    """Return the backends' addresses by each service's virtual address."""
    backends = {service.vip: set(service.backends) for service in served.services if service.vip}
    backends |= {
        service.vip6: set(service.backends6) for service in served.services if service.vip6
    }
    return backends
