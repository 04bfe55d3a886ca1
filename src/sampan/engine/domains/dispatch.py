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

from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.domains.caddy import NOBODY, make_folder
from sampan.engine.domains.replicas import (
    SiteReplica,
    choose_way,
    is_listening,
    is_on_trial,
    is_young,
    list_trial_sharers,
)
from sampan.engine.domains.routes import DomainRoute, derive_key, list_routes
from sampan.engine.domains.targets import find_upstream
from sampan.engine.domains.upstreams import LONGEST_WAIT_S, WAITING_SOCKET, UpstreamPool, write_ways
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields

log = logging.getLogger(__name__)

_EAGER_S = 0.1  # poll interval while a request waits or a replica is starting
_UNSETTLED_S = 1.0  # while a replica doesn't serve
_CALM_S = 30.0
_LAST_REQUESTS_S = 0.3  # grace period for requests just routed to a departing replica
_MOST_WAITING = 500  # each uses a file descriptor; Caddy retries the others
_PIECE_BYTES = 1 << 16
_ANSWER = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"

_Listener = tuple[int, int, int]  # the container's PID, its start time, and the port


class Dispatch(ContainerVerb, kw_only=True):
    """Maintains the upstream pools in `folder`, Caddy's directory."""

    folder: Path
    _ways: dict[str, UpstreamPool] = field(default_factory=dict)
    _listeners: set[_Listener] = field(default_factory=set)
    _stopping: dict[int, float] = field(default_factory=dict)  # withdrawal time, by PID
    _waiting: set[asyncio.StreamWriter] = field(default_factory=set)
    _server: asyncio.Server | None = None
    _pause_s: float = _CALM_S
    _woken: asyncio.Event = field(default_factory=asyncio.Event)
    _refreshed: asyncio.Event = field(default_factory=asyncio.Event)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def wake(self) -> None:
        self._woken.set()

    async def keep(self) -> None:
        """Refresh the upstream pools periodically and on `wake`, until cancelled."""
        try:
            while True:
                self._woken.clear()
                await self.refresh()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_EAGER_S if self._waiting else self._pause_s):
                        await self._woken.wait()
                await asyncio.sleep(_EAGER_S / 10)
        finally:
            self._stop_listening()
            for writer in self._waiting:
                writer.close()

    async def withdraw(self, identifier: ContainerId) -> None:
        """Stop routing to a container before its stop signal; wait briefly if it was serving."""
        container = self.registry.find(identifier)
        if container is None or not container.state.pid:
            return
        owner = container
        if self.registry.list_counterparts(identifier):  # it may serve another container's domain
            owner = find_network_owner(container, self.registry.find) or container
        if not list_routes(owner):
            return
        was_serving = any(owner.state.pid in way.replicas.values() for way in self._ways.values())
        self._stopping[container.state.pid] = time.monotonic()
        await self.refresh()
        self.wake()
        if was_serving:
            await asyncio.sleep(_LAST_REQUESTS_S)

    async def refresh(self) -> None:
        """Write the current upstream pools; a failure is logged and retried."""
        async with self._turn:
            try:
                await self._refresh()
            except OSError as error:
                log.warning(fields("domains.ways_not_written", why=error))
                self._ways = {}
                self._pause_s = _UNSETTLED_S
            self._refreshed.set()
            self._refreshed = asyncio.Event()

    async def _refresh(self) -> None:
        """Recompute and write the pools, set the poll interval, and open or close the socket."""
        containers = self.registry.list_all()
        running = {container.state.pid for container in containers}
        oldest = time.monotonic() - LONGEST_WAIT_S  # a container may ignore its signal
        self._stopping = {
            pid: since for pid, since in self._stopping.items() if pid in running and since > oldest
        }
        sites = await self.workers.run(self._look, containers, set(self._stopping))
        now_ns = gotime.now_ns()
        ways = {key: choose_way(replicas, now_ns) for key, replicas in sites.items()}
        if ways != self._ways:
            await self.workers.run(self._write, ways)
        self._ways = ways
        pauses_s = [_choose_pause_s(ways[key], sites[key], now_ns) for key in ways]
        self._pause_s = min(pauses_s, default=_CALM_S)
        if not ways:
            self._stop_listening()
        elif self._server is None:
            bound = await self.workers.run(_bind, self.folder)
            self._server = await asyncio.start_unix_server(self._hold, sock=bound)

    def _look(
        self, containers: Sequence[Container], stopping: set[int]
    ) -> dict[str, list[SiteReplica]]:
        """Return each pool's replicas.

        Caches the listeners, so that a process that was seen listening isn't checked again. Blocks.
        """
        listeners: set[_Listener] = set()
        sites: dict[str, list[SiteReplica]] = {}
        in_use = set(self._ways)  # Caddy may still have a login that was dropped
        trial_sharers = list_trial_sharers(containers, stopping)
        for container in containers:
            for route in list_routes(container):
                listener = (container.state.pid, container.state.started_ns, route.port)
                replica = self._inspect(container, route, stopping, listener, trial_sharers)
                if replica.is_listening and not replica.is_on_trial:
                    listeners.add(listener)
                guarded = derive_key(container.project, route.place, is_guarded=True)
                sites.setdefault(guarded, []).append(replica)
                if route.login is None:
                    key = derive_key(container.project, route.place, is_guarded=False)
                    sites.setdefault(key, []).append(replica)
                    in_use.add(key)
                else:
                    in_use.add(guarded)
        self._listeners = listeners
        return {key: replicas for key, replicas in sites.items() if key in in_use}

    def _inspect(
        self,
        container: Container,
        route: DomainRoute,
        stopping: set[int],
        listener: _Listener,
        trial_sharers: Sequence[Container],
    ) -> SiteReplica:
        pid = container.state.pid
        address = find_upstream(container, route) if Path(f"/proc/{pid}").exists() else ""
        may_listen = bool(address) and pid not in stopping
        return SiteReplica(
            container,
            address,
            is_listening=may_listen
            and (listener in self._listeners or is_listening(container, route.port)),
            is_starting=container.id in self.live.starts or self.live.is_returning(container.id),
            is_stopping=pid in stopping,
            is_on_trial=is_on_trial(container, route.port, trial_sharers),
            keepalive=route.keepalive,
        )

    def _write(self, ways: Mapping[str, UpstreamPool]) -> None:
        if ways:
            make_folder(self.folder)
        if self.folder.exists():
            write_ways(self.folder, ways, self._ways)

    async def _hold(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to a Caddy subrequest once its request can proceed or has timed out.

        Closes the connection at once if too many requests are waiting.
        """
        if len(self._waiting) >= _MOST_WAITING:
            writer.close()
            return
        self._waiting.add(writer)
        self.wake()
        try:
            with suppress(OSError, EOFError, asyncio.LimitOverrunError):
                await reader.readuntil(b"/")
                key = (await reader.readuntil(b" ")).decode(errors="replace").rstrip("? ")
                with suppress(TimeoutError):
                    await self._await_way(key, reader)
                writer.write(_ANSWER)
        finally:
            self._waiting.discard(writer)
            writer.close()

    async def _await_way(self, key: str, reader: asyncio.StreamReader) -> None:
        """Wait until the pool has a replica, its wait time is over, or the client disconnects."""
        begun = time.monotonic()
        await _skip_headers(reader)
        await self._refreshed.wait()  # that refresh may have begun before the request arrived
        while not reader.at_eof():
            await self._refreshed.wait()
            way = self._ways.get(key, UpstreamPool())
            if way.replicas or time.monotonic() - begun >= way.wait_s:
                return

    def _stop_listening(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None


async def _skip_headers(reader: asyncio.StreamReader) -> None:
    """Discard a subrequest's headers, which come from the client and may have any length."""
    tail = b""
    while not tail.endswith(b"\r\n\r\n") and (piece := await reader.read(_PIECE_BYTES)):
        tail = (tail + piece)[-4:]


def _choose_pause_s(way: UpstreamPool, replicas: Sequence[SiteReplica], now_ns: int) -> float:
    """Return the poll interval: how soon a pool may change without an event."""
    silent = [replica for replica in replicas if replica.address and not replica.is_listening]
    if any(is_young(replica.container, now_ns) for replica in silent):
        return _EAGER_S
    is_hidden = any(replica.is_on_trial for replica in replicas)
    is_awaited = way.wait_s and not way.replicas
    return _UNSETTLED_S if silent or is_hidden or is_awaited else _CALM_S


def _bind(folder: Path) -> socket.socket:
    """Bind the socket for Caddy's subrequests; its path may be too long for an address. Blocks."""
    path = folder / WAITING_SOCKET
    path.unlink(missing_ok=True)
    bound = socket.socket(socket.AF_UNIX)
    held = os.open(folder, os.O_PATH | os.O_CLOEXEC)
    try:
        bound.bind(f"/proc/self/fd/{held}/{WAITING_SOCKET}")
        path.chmod(0o600)
        os.chown(path, NOBODY, NOBODY)
    except OSError:
        bound.close()
        raise
    finally:
        os.close(held)
    return bound
