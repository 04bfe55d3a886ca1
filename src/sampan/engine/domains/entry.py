"""This node as an entry node, which serves the domains of swarm services.

    <data-root>/swarm/domains.json    the last plan, so that a restarted daemon needs no manager

A new domain is held back until the other entry nodes forward its challenges. Otherwise the CA could
reach a node that isn't ready, and the failed validation would delay the certificate by a minute.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.domains.caddy import make_caddy_directory
from sampan.engine.domains.caddyfile import ENTRY_SOCKET
from sampan.engine.domains.dispatch import WITHDRAW_GRACE_S, bind_caddy_socket
from sampan.engine.domains.entry_server import EntryServer
from sampan.engine.domains.service import RETRY_INTERVAL_S, Domains
from sampan.engine.domains.swarm_sites import SwarmDomains
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields
from sampan.wire.extensions.domain_routes import derive_address
from sampan.wire.extensions.swarm_sites import MESH_PORT, EntryPlan, EntryReport, SiteReport

log = logging.getLogger(__name__)

FORMAT = 1
_MAX_HOLD_S = 10.0  # a peer may be down, or have no Caddy
_HEALTH_CACHE_S = 1.0
_PEER_POLL_INTERVAL_S = 0.25
_CONNECT_TIMEOUT_S = 4.0  # allows two retransmissions, each to another task


class _StoredPlan(Struct, frozen=True):
    format: int
    plan: EntryPlan


class EntryNode:
    def __init__(self, domains: Domains, file: Path, get_mesh_failure: Callable[[], str]) -> None:
        """Pass the stored plan to `domains`, which must not have reconciled without it."""
        self._get_mesh_failure = get_mesh_failure
        self._domains = domains
        self._file = file
        self._server = EntryServer(lambda: self.plan, self._explain_unhealthy)
        self._held: set[str] = set()
        self._health_lock = asyncio.Lock()
        self._health_report = EntryReport()
        self._health_read_s = 0.0
        self._stored = self.plan = _read_plan(file)
        self._publish()

    async def run(self) -> None:
        """Serve Caddy's subrequests until cancelled."""
        directory = self._domains.proxy.caddy.directory
        while True:
            try:
                await self._domains.workers.run(make_caddy_directory, directory)
                listener = await self._domains.workers.run(
                    bind_caddy_socket, directory, ENTRY_SOCKET
                )
                break
            except OSError as error:
                log.warning(fields("domains.entry_not_listening", why=error))
                await asyncio.sleep(RETRY_INTERVAL_S)
        async with self._server.serving(listener):
            await asyncio.get_running_loop().create_future()

    @asynccontextmanager
    async def switching_to(self, plan: EntryPlan) -> AsyncIterator[None]:
        """Apply a plan around the block that updates the mesh routes.

        A route's pool is emptied before the mesh loses its last task, and filled after the mesh has
        its first task, so requests wait instead of failing.
        """
        before = _list_served_locations(self.plan)
        await self._store(plan)
        await self._set_plan(_keep_targets(plan, before))
        if before - _list_served_locations(plan):
            await asyncio.sleep(WITHDRAW_GRACE_S)
        yield
        await self._set_plan(plan)

    async def report(self) -> EntryReport:
        """Return the state of the swarm's sites on this node."""
        report = await self._domains.report_swarm_sites()
        return replace(report, failure=report.failure or self._get_mesh_failure())

    async def _store(self, plan: EntryPlan) -> None:
        if plan == self._stored:
            return
        try:
            await self._domains.workers.run(_write_plan, self._file, plan)
        except OSError as error:  # a full disk must not stop the routing
            log.warning(fields("domains.plan_not_stored", why=error))
        else:
            self._stored = plan

    async def _set_plan(self, plan: EntryPlan) -> None:
        if plan == self.plan:
            return
        added = plan.sites.keys() - self.plan.sites.keys() - self._domains.proxy.sites.keys()
        self.plan = plan
        if added and plan.peers:
            self._held |= added
            self._domains.background.spawn(self._release_when_forwarded(added), what="new domains")
        self._publish()
        await self._domains.dispatch.refresh()

    def _publish(self) -> None:
        self._domains.set_swarm(SwarmDomains(self.plan.sites, frozenset(self._held)))

    async def _release_when_forwarded(self, names: set[str]) -> None:
        """Stop holding the domains, which arrived in one plan, once all peers know that plan."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_MAX_HOLD_S):
                for peer in self.plan.peers:
                    while not await self._server.is_peer_forwarding(peer, min(names)):  # noqa: ASYNC110 - remote state
                        await asyncio.sleep(_PEER_POLL_INTERVAL_S)
        self._held -= names
        self._publish()

    async def _explain_unhealthy(self, name: str) -> str:
        """Return why this node, or its site `name` if that is one, should get no requests.

        Anyone can read the reason, so it has no details.
        """
        if self._domains.failure:
            return "the proxy's configuration is out of date"
        if self._get_mesh_failure():
            return "the routing mesh has failed"
        site = self.plan.sites.get(name)
        if site is None:
            return ""
        served = self._domains.proxy.served_sites.get(name)
        if served is None or served.is_disabled:
            return "the site is not served"
        if not await self._has_valid_certificate(name):
            return "the site has no valid certificate"
        # One failed service must not take the domain's other paths out of a load balancer.
        locations = [name + route.path for route in site.routes if route.targets]
        if site.routes and not any(await asyncio.gather(*map(_can_connect, locations))):
            return "no task is reachable"
        return ""

    async def _has_valid_certificate(self, name: str) -> bool:
        async with self._health_lock:  # so that anonymous requests cause one read a second
            if time.monotonic() - self._health_read_s > _HEALTH_CACHE_S:
                self._health_report = await self.report()
                self._health_read_s = time.monotonic()
        expires = self._health_report.sites.get(name, SiteReport()).expires
        return bool(expires) and datetime.fromisoformat(expires) > datetime.now(UTC)


async def _can_connect(location: str) -> bool:
    """Return whether a task accepts a connection through the route's mesh port."""
    try:
        async with asyncio.timeout(_CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(derive_address(location), MESH_PORT)
    except OSError:
        return False
    writer.close()
    return True


def _list_served_locations(plan: EntryPlan) -> set[str]:
    return {
        name + route.path
        for name, site in plan.sites.items()
        for route in site.routes
        if route.targets
    }


def _keep_targets(plan: EntryPlan, locations: set[str]) -> EntryPlan:
    """Return the plan with targets only for the routes at these locations."""
    sites = {}
    for name, site in plan.sites.items():
        routes = tuple(
            route if name + route.path in locations else replace(route, targets=())
            for route in site.routes
        )
        sites[name] = replace(site, routes=routes)
    return replace(plan, sites=sites)


def _read_plan(file: Path) -> EntryPlan:
    """Return the stored plan. Without a usable one, the node waits for a manager's plan."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        stored = msgspec.json.decode(file.read_bytes(), type=_StoredPlan)
        if stored.format <= FORMAT:
            return stored.plan
    return EntryPlan()


def _write_plan(file: Path, plan: EntryPlan) -> None:
    """Store a plan with sites. On failure, delete the old plan, which may be less restrictive."""
    if not plan.sites:
        file.unlink(missing_ok=True)
        return
    try:
        write_atomic(file, msgspec.json.encode(_StoredPlan(FORMAT, plan)), mode=0o600)
    except OSError:
        file.unlink(missing_ok=True)
        raise
