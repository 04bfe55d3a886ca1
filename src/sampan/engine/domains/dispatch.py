"""Keep the upstream pools up to date, and hold requests while no replica is ready.

A replica joins its pool when it listens, or when its update commits, and leaves before it gets its
stop signal. Without a replica, Caddy sends `GET /KEY` to a Unix socket and leaves the request body
unread until the response arrives. Only the request line is parsed. While no daemon runs, Caddy
keeps retrying.
"""

import asyncio
import logging
import os
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import field

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.domains.caddy import NOBODY, make_caddy_directory
from sampan.engine.domains.replicas import (
    SiteReplica,
    choose_pool,
    is_listening,
    is_recently_started,
    is_served_by_successor,
    list_uncommitted_sharers,
)
from sampan.engine.domains.routes import derive_pool_key, list_routes
from sampan.engine.domains.targets import find_upstream
from sampan.engine.domains.upstreams import MAX_WAIT_S, WAITING_SOCKET, UpstreamPool, write_pools
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.wire.extensions.domain_routes import DomainRoute

log = logging.getLogger(__name__)

_FAST_POLL_INTERVAL_S = 0.1  # poll interval while a request waits or a replica is starting
_RETRY_POLL_INTERVAL_S = 1.0  # while a replica doesn't serve
_IDLE_POLL_INTERVAL_S = 30.0
WITHDRAW_GRACE_S = 0.3  # grace period for requests just routed to a departing replica
_MAX_WAITING_REQUESTS = 500  # each uses a file descriptor; Caddy retries the others
_CHUNK_BYTES = 1 << 16
_RESPONSE = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"

_Listener = tuple[int, int, int]  # the container's PID, its start time, and the port


class UpstreamDispatcher(ContainerOperation, kw_only=True):
    """Maintains the upstream pools in `directory`, Caddy's directory."""

    directory: Path
    swarm_pools: Mapping[str, UpstreamPool] | None = None  # None unless this is an entry node
    _upstreams: dict[str, UpstreamPool] = field(default_factory=dict)
    _listeners: set[_Listener] = field(default_factory=set)
    _stopping: dict[int, float] = field(default_factory=dict)  # withdrawal time, by PID
    _waiting: set[asyncio.StreamWriter] = field(default_factory=set)
    _server: asyncio.Server | None = None
    _poll_interval_s: float = _IDLE_POLL_INTERVAL_S
    _woken: asyncio.Event = field(default_factory=asyncio.Event)
    _refreshed: asyncio.Event = field(default_factory=asyncio.Event)
    _refresh_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def wake(self) -> None:
        """Make `run` refresh the pools now."""
        self._woken.set()

    async def run(self) -> None:
        """Refresh the upstream pools periodically and on `wake`, until cancelled.

        Then close the socket and the waiting subrequests.
        """
        try:
            while True:
                self._woken.clear()
                await self.refresh()
                with suppress(TimeoutError):
                    async with asyncio.timeout(
                        _FAST_POLL_INTERVAL_S if self._waiting else self._poll_interval_s
                    ):
                        await self._woken.wait()
                await asyncio.sleep(_FAST_POLL_INTERVAL_S / 10)
        finally:
            self._stop_listening()
            for writer in self._waiting:
                writer.close()

    async def withdraw(self, identifier: ContainerId) -> None:
        """Stop routing to a container before its stop signal; wait briefly if it was serving.

        Does nothing unless it runs and has a domain; during an update, its network owner's domain
        counts. The withdrawal expires after `MAX_WAIT_S`.
        """
        container = self.registry.find(identifier)
        if container is None or not container.state.pid:
            return
        owner = container
        if self.registry.list_counterparts(identifier):  # it may serve another container's domain
            owner = find_network_owner(container, self.registry.find) or container
        if not list_routes(owner):
            return
        was_serving = any(
            owner.state.pid in pool.replicas.values() for pool in self._upstreams.values()
        )
        self._stopping[container.state.pid] = time.monotonic()
        await self.refresh()
        self.wake()
        if was_serving:
            await asyncio.sleep(WITHDRAW_GRACE_S)

    async def refresh(self) -> None:
        """Write the current upstream pools, and wake waiting requests.

        An OSError is logged, and the next poll retries.
        """
        async with self._refresh_lock:
            try:
                await self._refresh()
            except OSError as error:
                log.warning(fields("domains.ways_not_written", why=error))
                self._upstreams = {}
                self._poll_interval_s = _RETRY_POLL_INTERVAL_S
            self._refreshed.set()
            self._refreshed = asyncio.Event()

    async def _refresh(self) -> None:
        """Recompute and write the pools, set the poll interval, and open or close the socket."""
        containers = self.registry.list_all()
        running = {container.state.pid for container in containers}
        oldest = time.monotonic() - MAX_WAIT_S  # a container may ignore its signal
        self._stopping = {
            pid: since for pid, since in self._stopping.items() if pid in running and since > oldest
        }
        sites = await self.workers.run(self._collect_replicas, containers, set(self._stopping))
        now_ns = gotime.now_ns()
        pools = {key: choose_pool(replicas, now_ns) for key, replicas in sites.items()}
        pools |= self.swarm_pools or {}
        if pools != self._upstreams:
            await self.workers.run(self._write_pools, pools)
        self._upstreams = pools
        intervals_s = [_choose_poll_interval_s(pools[key], sites[key], now_ns) for key in sites]
        self._poll_interval_s = min(intervals_s, default=_IDLE_POLL_INTERVAL_S)
        if not pools and not (self._server and self.swarm_pools is not None):
            self._stop_listening()
        elif self._server is None:
            sock = await self.workers.run(bind_caddy_socket, self.directory, WAITING_SOCKET)
            self._server = await asyncio.start_unix_server(self._handle_subrequest, sock=sock)

    def _collect_replicas(
        self, containers: Sequence[Container], stopping: set[int]
    ) -> dict[str, list[SiteReplica]]:
        """Return each pool's replicas, by pool key.

        A public route also stays in its protected pool while that pool exists. Caches the
        listeners, so that a process that was seen listening isn't checked again. Blocks.
        """
        listeners: set[_Listener] = set()
        sites: dict[str, list[SiteReplica]] = {}
        in_use = set(self._upstreams)  # Caddy may still have a login that was dropped
        uncommitted_sharers = list_uncommitted_sharers(containers, stopping)
        for container in containers:
            for route in list_routes(container):
                listener = (container.state.pid, container.state.started_ns, route.port)
                replica = self._inspect_replica(
                    container, route, stopping, listener, uncommitted_sharers
                )
                if replica.is_listening and not replica.is_uncommitted:
                    listeners.add(listener)
                protected_key = derive_pool_key(
                    container.project, route.location, is_protected=True
                )
                sites.setdefault(protected_key, []).append(replica)
                if route.login is None:
                    key = derive_pool_key(container.project, route.location, is_protected=False)
                    sites.setdefault(key, []).append(replica)
                    in_use.add(key)
                else:
                    in_use.add(protected_key)
        self._listeners = listeners
        return {key: replicas for key, replicas in sites.items() if key in in_use}

    def _inspect_replica(
        self,
        container: Container,
        route: DomainRoute,
        stopping: set[int],
        listener: _Listener,
        uncommitted_sharers: Sequence[Container],
    ) -> SiteReplica:
        """Return the container's current state as a replica of the route. Blocks.

        A stopping container is not listening, and an expected restart counts as starting.
        """
        pid = container.state.pid
        address = find_upstream(container, route) if Path(f"/proc/{pid}").exists() else ""
        may_listen = bool(address) and pid not in stopping
        return SiteReplica(
            container,
            address,
            is_listening=may_listen
            and (listener in self._listeners or is_listening(container, route.port)),
            is_starting=container.id in self.live.starts
            or self.live.is_restart_expected(container.id),
            is_stopping=pid in stopping,
            is_uncommitted=is_served_by_successor(container, route.port, uncommitted_sharers),
            keepalive=route.keepalive,
        )

    def _write_pools(self, pools: Mapping[str, UpstreamPool]) -> None:
        """Write the changed pools; create Caddy's directory only if there are any. Blocks."""
        if pools:
            make_caddy_directory(self.directory)
        if self.directory.exists():
            write_pools(self.directory, pools, self._upstreams)

    async def _handle_subrequest(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Respond with 204 to a Caddy subrequest once its request can proceed or has timed out.

        Closes the connection at once if too many requests are waiting, and without a response if
        the request is malformed.
        """
        if len(self._waiting) >= _MAX_WAITING_REQUESTS:
            writer.close()
            return
        self._waiting.add(writer)
        self.wake()
        try:
            with suppress(OSError, EOFError, asyncio.LimitOverrunError):
                await reader.readuntil(b"/")
                key = (await reader.readuntil(b" ")).decode(errors="replace").rstrip("? ")
                with suppress(TimeoutError):
                    await self._await_pool(key, reader)
                writer.write(_RESPONSE)
        finally:
            self._waiting.discard(writer)
            writer.close()

    async def _await_pool(self, key: str, reader: asyncio.StreamReader) -> None:
        """Wait until the pool has a replica, its wait time is over, or the client disconnects.

        First discards the request's headers. An unknown pool has no wait time.
        """
        started = time.monotonic()
        await _skip_headers(reader)
        await self._refreshed.wait()  # that refresh may have begun before the request arrived
        while not reader.at_eof():
            await self._refreshed.wait()
            pool = self._upstreams.get(key, UpstreamPool())
            if pool.replicas or time.monotonic() - started >= pool.wait_s:
                return

    def _stop_listening(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None


async def _skip_headers(reader: asyncio.StreamReader) -> None:
    """Discard a subrequest's headers, which come from the client and may have any length."""
    tail = b""
    while not tail.endswith(b"\r\n\r\n") and (chunk := await reader.read(_CHUNK_BYTES)):
        tail = (tail + chunk)[-4:]


def _choose_poll_interval_s(
    pool: UpstreamPool, replicas: Sequence[SiteReplica], now_ns: int
) -> float:
    """Return the poll interval: how soon a pool may change without an event.

    It is fast while a recently started replica doesn't listen, and the retry interval while a
    replica doesn't listen or belongs to an uncommitted update, or an empty pool expects one.
    Otherwise it is idle.
    """
    not_listening = [
        replica for replica in replicas if replica.address and not replica.is_listening
    ]
    if any(is_recently_started(replica.container, now_ns) for replica in not_listening):
        return _FAST_POLL_INTERVAL_S
    has_uncommitted = any(replica.is_uncommitted for replica in replicas)
    is_awaited = pool.wait_s and not pool.replicas
    return (
        _RETRY_POLL_INTERVAL_S
        if not_listening or has_uncommitted or is_awaited
        else _IDLE_POLL_INTERVAL_S
    )


def bind_caddy_socket(directory: Path, name: str) -> socket.socket:
    """Bind a socket for Caddy's subrequests, replacing an old one; only `nobody` can use it.

    Works even if the path is too long for an address. Blocks.
    """
    path = directory / name
    path.unlink(missing_ok=True)
    sock = socket.socket(socket.AF_UNIX)
    dir_fd = os.open(directory, os.O_PATH | os.O_CLOEXEC)
    try:
        sock.bind(f"/proc/self/fd/{dir_fd}/{name}")
        path.chmod(0o600)
        os.chown(path, NOBODY, NOBODY)
    except OSError:
        sock.close()
        raise
    finally:
        os.close(dir_fd)
    return sock
