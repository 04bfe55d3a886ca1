"""Decide which of a site's replicas get requests, and whether requests wait for one."""

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.record import HEALTH_HEALTHY, ROLE_RETIRED, ROLE_STOP_FIRST, Container
from sampan.engine.containers.update_policy import read_policy
from sampan.engine.domains.upstreams import MAX_WAIT_S, UpstreamPool
from sampan.errors import InvalidArgument
from sampan.lib.units import NANOS
from sampan.linux.net.listeners import list_listening_ports, list_tcp_listeners
from sampan.network.model import HOST
from sampan.wire.containers import parse_container_mode

_RESTART_GAP_S = 2.0  # from the stop of a `restart` to its start
_START_GAP_S = 30.0  # Compose creates a container, stops the old one, and starts the new one


class SiteReplica(Struct, frozen=True):
    """A container of a site. `address` is "" unless it runs and has its slot.

    With `is_uncommitted`, its port is served by the new container of an unfinished update.
    """

    container: Container
    address: str = ""
    is_listening: bool = False
    is_starting: bool = False
    is_stopping: bool = False
    is_uncommitted: bool = False
    keepalive: bool = False


def choose_pool(replicas: Sequence[SiteReplica], now_ns: int) -> UpstreamPool:
    """Return a pool of the healthy replicas, or else of those that can respond at all. Pure.

    Its wait time is the longest of the expected replicas, and 0 if none is expected.
    """
    responsive = [replica for replica in replicas if _can_respond(replica, now_ns)]
    healthy = [replica for replica in responsive if _is_healthy(replica)]
    pids = {replica.address: replica.container.state.pid for replica in healthy or responsive}
    waits_s = [_choose_wait_s(replica) for replica in replicas if is_expected(replica, now_ns)]
    return UpstreamPool(pids, max(waits_s, default=0.0), _may_reuse_connections(replicas))


def _may_reuse_connections(replicas: Sequence[SiteReplica]) -> bool:
    """Return whether all running replicas allow keep-alive, and no update is in progress.

    A slot passes to the new container, but pooled connections to it would still reach the old
    container.
    """
    if any(replica.container.replacement for replica in replicas):
        return False
    running = [replica for replica in replicas if replica.address]
    return bool(running) and all(replica.keepalive for replica in running)


def _can_respond(replica: SiteReplica, now_ns: int) -> bool:
    """Return whether a replica listens, has an address, and isn't stopping, paused or uncommitted.

    One that started over `MAX_WAIT_S` ago counts as listening, except in the host network.
    """
    container = replica.container
    if not replica.address or replica.is_stopping or container.state.paused:
        return False
    if replica.is_uncommitted:  # the update may still be undone, along with its writes
        return False
    # Under gVisor or Kata, listeners are invisible. A host port may belong to another process.
    is_overdue = not is_recently_started(container, now_ns) and container.host.NetworkMode != HOST
    return replica.is_listening or is_overdue


def _is_healthy(replica: SiteReplica) -> bool:
    """Return whether the replica listens, and is healthy or has no health check."""
    health = replica.container.state.health
    return replica.is_listening and (health is None or health.status == HEALTH_HEALTHY)


def list_uncommitted_sharers(
    containers: Sequence[Container], stopping: Collection[int]
) -> list[Container]:
    """Return the successors that share a network namespace and whose old containers stopped.

    `stopping` has the pids of the containers that are about to get their stop signal, which count
    as stopped. Pure.
    """
    serving = {
        container.id
        for container in containers
        if container.state.pid and container.state.pid not in stopping
    }
    return [
        container
        for container in containers
        if container.replacement
        and container.replacement_state.role == ROLE_STOP_FIRST
        and container.replacement_state.other not in serving
        and parse_container_mode(container.host.NetworkMode)
    ]


def is_served_by_successor(container: Container, port: int, sharers: Sequence[Container]) -> bool:
    """Return whether a successor serves the port: this one, or one in its network. Blocks."""
    if container.replacement:
        return True
    has_sharer = any(
        parse_container_mode(sharer.host.NetworkMode) in {container.id, container.name}
        and port not in sharer.replacement_state.shared_ports
        for sharer in sharers
    )
    return has_sharer and not has_listener(container, port)


def is_recently_started(container: Container, now_ns: int) -> bool:
    """Return whether the container started under `MAX_WAIT_S` ago, and may not be ready yet."""
    return abs(now_ns - container.state.started_ns) < MAX_WAIT_S * NANOS


def is_expected(replica: SiteReplica, now_ns: int) -> bool:
    """Return whether the container serves, or will serve without further user action.

    That includes a successor whose update continues, a start in progress and, unless a user stopped
    it, a container created within 30 s or exited within 2 s.
    """
    container = replica.container
    state = container.state
    if update_state := container.replacement:
        return update_state.role != ROLE_RETIRED and not update_state.is_cancelled
    if replica.is_starting:
        return True
    if state.manually_stopped:
        return False
    if state.running:
        return True
    if not state.started_ns:
        return not state.error and abs(now_ns - container.created_ns) < _START_GAP_S * NANOS
    return abs(now_ns - state.finished_ns) < _RESTART_GAP_S * NANOS


def _choose_wait_s(replica: SiteReplica) -> float:
    """Return how long requests wait for this replica: its update timeout, up to the maximum."""
    with suppress(InvalidArgument):
        if timeout_s := read_policy(replica.container.control_labels).timeout_s:
            return min(timeout_s, MAX_WAIT_S)
    return MAX_WAIT_S


def is_listening(container: Container, port: int) -> bool:
    """Return whether Caddy would reach a running container at this port. Blocks."""
    if container.host.NetworkMode != HOST:
        return port in list_listening_ports(container.state.pid)
    return has_listener(container, port)


def has_listener(container: Container, port: int) -> bool:
    """Return whether one of the container's own processes listens on the port. Blocks."""
    listeners = _list_listeners(container.state.pid, port)
    if not listeners:
        return False
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited
            if _is_container_process(process, container) and listeners & _list_open_files(process):
                return True
    return False


def _list_listeners(pid: int, port: int) -> set[str]:
    """Return the sockets that listen on a port, as /proc/PID/fd names them."""
    return {
        f"socket:[{listener.inode}]"
        for listener in list_tcp_listeners(pid)
        if listener.port == port
    }


def _is_container_process(process: Path, container: Container) -> bool:
    """Return whether a process is the container's; a rootless one may have no cgroup."""
    if container.id in (process / "cgroup").read_text():
        return True
    return (process / "ns/mnt").samefile(f"/proc/{container.state.pid}/ns/mnt")


def _list_open_files(process: Path) -> set[str]:
    """Return the link targets of a process's file descriptors, such as `socket:[INODE]`."""
    files = set()
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # it was closed
            files.add(os.readlink(descriptor))  # noqa: PTH115 - not a path
    return files
