"""Keep Caddy serving the containers' domains, describe them, and report their problems.

One task reconciles when a container with a domain appears or disappears, when Caddy exits, and
twice a minute for the administrator's files and the certificates. Only engines with domains import
this module.
"""

import asyncio
import logging
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.domains.certificates import CertificateReader, CertificateState
from sampan.engine.domains.dispatch import UpstreamDispatcher
from sampan.engine.domains.proxy import DomainProxy, DomainSiteProblem
from sampan.engine.domains.routes import group_by_domain, list_routes
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import ContainersByDomain, Sites, plan_site
from sampan.engine.domains.swarm_sites import (
    SwarmDomains,
    has_current_restrictions,
    plan_swarm_pools,
)
from sampan.engine.domains.targets import WEB_PORTS, gains_login
from sampan.engine.domains.views import TlsProbe, describe_site
from sampan.engine.findings import ProblemFinding
from sampan.errors import SampanError, SystemFailed, Unavailable
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.linux import libc
from sampan.wire.extensions.domain_views import DomainView
from sampan.wire.extensions.swarm_sites import EntryReport, SiteReport

log = logging.getLogger(__name__)

RECONCILE_INTERVAL_S = 30.0
RETRY_INTERVAL_S = 5.0
_ORDER_POLL_INTERVAL_S = 0.5  # poll interval while a change waits for ACME orders
_DEBOUNCE_S = 0.2  # batches changes, and throttles a Caddy that exits at once
_PROXY_SUBJECT = "proxy Caddy"
_COMMAND = "sampan domains"
_OLD_CADDY_NOTICE = (
    "Caddy {} closes all WebSocket connections, and may send their servers an invalid frame, "
    "whenever a domain, path, login or file changes; it also offers no HTTP/3. Install 2.8 or "
    "later"
)
_UNUSED_FILE_SUMMARY = "belongs to no domain"


class Domains(ContainerOperation, kw_only=True):
    proxy: DomainProxy
    dispatch: UpstreamDispatcher
    settings: DomainSettings
    has_live_restore: bool = True  # the routing mesh outlives the daemon
    _swarm: SwarmDomains = field(default_factory=SwarmDomains)
    _woken: asyncio.Event = field(default_factory=asyncio.Event)
    _has_applied: asyncio.Event = field(default_factory=asyncio.Event)
    _tls_probe: TlsProbe = field(default_factory=TlsProbe)
    _apply_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    failure: str = ""  # why Caddy doesn't serve the desired sites
    # The proxy's sites and problems, which are incomplete while a reconciliation is in progress.
    _applied: tuple[Sites, Mapping[str, DomainSiteProblem]] = field(
        default_factory=lambda: ({}, {})
    )
    _is_forced: bool = False
    _has_swarm_error: bool = False
    # By subject: whether a problem is open.
    _reported: dict[str, bool] = field(default_factory=dict)

    def wake(self) -> None:
        """Make `run` reconcile now."""
        self._woken.set()

    def reconfigure(self, settings: DomainSettings) -> None:
        """Apply new settings; if a problem is open, force a reload, which retries certificates."""
        self.settings = settings
        self._is_forced = any(self._reported.values()) or self._has_swarm_error
        self.wake()

    def set_swarm(self, swarm: SwarmDomains) -> None:
        """Serve these domains of swarm services from the next refresh and reconciliation on."""
        self._swarm = swarm
        self._update_swarm_pools()
        self.wake()

    def _update_swarm_pools(self) -> None:
        """Set the swarm's pools, without the sites whose access controls Caddy failed to load."""
        sites = dict(self._swarm.sites)
        for name, served in self.proxy.served_sites.items() if self.failure else ():
            if name in sites and not has_current_restrictions(served, sites[name]):
                del sites[name]
        pools = plan_swarm_pools(sites) if self._swarm.sites else None
        if pools != self.dispatch.swarm_pools:
            self.dispatch.swarm_pools = pools
            self.dispatch.wake()

    async def report_swarm_sites(self) -> EntryReport:
        """Return the swarm's sites as last reconciled, with their current certificates."""
        await self._has_applied.wait()
        sites, problems = self._applied
        reports = await self.workers.run(self._report_sites, sites, problems)
        return EntryReport(failure=self.failure, sites=reports)

    def _report_sites(
        self, sites: Sites, problems: Mapping[str, DomainSiteProblem]
    ) -> dict[str, SiteReport]:
        reader = CertificateReader(self.proxy.caddy.directory, self.settings)
        reports = {}
        for name in sites.keys() & self._swarm.sites.keys():
            site = replace(sites[name], routes=())
            error = problems.get(name, DomainSiteProblem("")).detail
            (row,) = describe_site(name, site, (), reader.describe(name, site), error)
            reports[name] = SiteReport(
                issuer=row.Issuer, expires=row.Expires, error=row.Error, files=tuple(row.Files)
            )
        return reports

    async def run(self) -> None:
        """Reconcile until cancelled; then stop Caddy unless it still has something to serve."""
        try:
            while True:
                async with self._apply_lock:
                    await self._apply()
                    await self._check_sites()
                interval_s = RETRY_INTERVAL_S if self.failure else RECONCILE_INTERVAL_S
                with self._watching_caddy(), suppress(TimeoutError):
                    async with asyncio.timeout(
                        _ORDER_POLL_INTERVAL_S if self.proxy.is_waiting else interval_s
                    ):
                        await self._woken.wait()
                await asyncio.sleep(_DEBOUNCE_S)
        finally:
            running = [container for container in self.registry.list_all() if container.state.pid]
            is_entry = self.has_live_restore and self._swarm.sites
            if not is_entry and not any(map(list_routes, running)):
                await self.workers.run(self.proxy.stop)

    async def describe(self) -> list[DomainView]:
        """Reconcile Caddy, then return a row for each route, redirect and unused file.

        Also updates the problems, and probes each row over TLS. With an old Caddy, every row has a
        notice. Wakes the reconciler if a change is waiting for ACME orders.
        """
        async with self._apply_lock:
            await self._apply()
            certificates = await self._check_sites()
            by_domain = await self.workers.run(group_by_domain, self.registry.list())
            rows = await self.workers.run(self._list_rows, by_domain, certificates)
        if self.proxy.is_waiting:
            self.wake()
        rows = await asyncio.gather(
            *(self._tls_probe.check_row(row, by_domain[row.Name]) for row in rows)
        )
        for path in self.proxy.unused_files:
            rows.append(DomainView("", Error=f"this file {_UNUSED_FILE_SUMMARY}", Files=[path]))
        program = self.proxy.program
        if program and not program.supports_stream_close_delay:
            notice = _OLD_CADDY_NOTICE.format(".".join(map(str, program.version)))
            return [replace(row, Notice=notice) for row in rows]
        return rows

    async def release(self, location: str) -> None:
        """Make a protected path public after its container is gone, and reconcile Caddy.

        Raises NotFound and Conflict.
        """
        async with self._apply_lock:
            await self.workers.run(self.proxy.release, location, self.registry.list_all())
            await self._apply()

    async def prepare_successor(self, successor: ContainerId) -> None:
        """Suspend keep-alive and enforce a new login before an update's new container starts.

        That container is hidden, so no event announces it. Raises Unavailable.
        """
        await self.dispatch.refresh()
        self.dispatch.wake()
        if gains_login(self.registry.get(successor), self.registry):
            await self._load_login(successor)

    async def _load_login(self, successor: ContainerId) -> None:
        """Reconcile Caddy now, and again when the update has been committed or undone.

        Raises Unavailable if a running Caddy did not accept the change.
        """

        async def wake_after_update() -> None:
            await self.live.starts.wait_until(
                lambda: (
                    successor not in [counterpart.id for counterpart in self.registry.list_hidden()]
                )
            )
            self.wake()

        self.background.spawn(wake_after_update(), what="the login of a successor")
        async with self._apply_lock:
            await self._apply()
            if self.failure and self.proxy.pid:
                raise Unavailable(f"Caddy hasn't loaded the new login: {self.failure}")

    async def list_unused_file_problems(self) -> list[ProblemFinding]:
        """Return a problem for each unused file, which may be meant to restrict access.

        Waits for the first reconciliation.
        """
        await self._has_applied.wait()
        advice = "name it DOMAIN.caddy, or remove it"
        return [
            ProblemFinding(f"file {path}", _UNUSED_FILE_SUMMARY, advice, _COMMAND)
            for path in self.proxy.unused_files
        ]

    async def _apply(self) -> None:
        """Refresh the pools and reconcile Caddy once; a failure is logged and opens a problem.

        Success closes that problem, and those of removed sites are closed too. The caller holds
        `_apply_lock`.
        """
        self._woken.clear()
        force = self._is_forced
        self._is_forced = False
        before = set(self.proxy.sites)
        failure = ""
        await self.dispatch.refresh()
        containers = self.registry.list_all()
        try:
            await self.workers.run(
                self.proxy.apply, containers, self.settings, self._swarm, force=force
            )
        except OSError as error:
            failure = SystemFailed(error).message
        except SampanError as error:
            failure = self._explain_port_conflict() or "; ".join(
                filter(None, (error.message, error.hint))
            )
        if failure and failure != self.failure:
            log.warning(fields("caddy.failed", reason=failure))
        self.failure = failure
        self._applied = self.proxy.sites, self.proxy.problems
        self._update_swarm_pools()
        self._has_applied.set()
        summary = "refuses a change" if self.proxy.pid else "doesn't run"
        local = {name for name, site in self.proxy.sites.items() if not site.is_swarm}
        if self._swarm.sites and not local:  # the failure is reported for the entry node
            self._update_problem(_PROXY_SUBJECT, "", "", "is no longer used by containers")
        else:
            self._update_problem(_PROXY_SUBJECT, failure, summary, "works again")
        for name in before - local:
            for kind in ("certificate", "domain"):
                self._update_problem(f"{kind} {name}", "", "", "is no longer used")

    def _explain_port_conflict(self) -> str:
        """Return a message if Caddy isn't running and a container publishes its port, or "".

        No host process listens on such a port, so the port check cannot name the owner.
        """
        for container in () if self.proxy.pid else self.registry.list_all():
            for port in container.ports:
                if port.proto == "tcp" and port.host_port in WEB_PORTS:
                    return f"port {port.host_port} is taken by container {container.name}"
        return ""

    async def _check_sites(self) -> dict[str, CertificateState]:
        """Return the sites' certificates, and open or close their certificate and file problems."""
        certificates = await self.workers.run(self._read_certificates)
        self._has_swarm_error = False
        for name, state in certificates.items():
            if self.proxy.sites[name].is_swarm:  # `report_swarm_sites` has its errors
                self._has_swarm_error |= bool(state.error or name in self.proxy.problems)
                continue
            summary = "failed to renew" if state.expires else "can't be obtained"
            self._update_problem(f"certificate {name}", state.error, summary, "is valid")
            problem = self.proxy.problems.get(name, DomainSiteProblem(""))
            self._update_problem(f"domain {name}", problem.detail, problem.summary, "is valid")
        return certificates

    def _read_certificates(self) -> dict[str, CertificateState]:
        """Return the certificate state of each site, from Caddy's storage and log. Blocks."""
        reader = CertificateReader(self.proxy.caddy.directory, self.settings)
        return {name: reader.describe(name, site) for name, site in self.proxy.sites.items()}

    def _list_rows(
        self, by_domain: ContainersByDomain, certificates: Mapping[str, CertificateState]
    ) -> list[DomainView]:
        """Return the rows of all domains, sorted by domain, including those not yet served.

        A failure of Caddy takes precedence over a site's own error.
        """
        rows = []
        for name, members in sorted(by_domain.items()):
            site = self.proxy.sites.get(name) or plan_site(
                name, members, None, self.proxy.protected_paths
            )
            error = self.failure or self.proxy.problems.get(name, DomainSiteProblem("")).detail
            if site.is_swarm:
                site = plan_site(name, members, None, ())
                error = "a swarm service has taken over this domain: remove the container"
            rows += describe_site(
                name, site, members, certificates.get(name, CertificateState()), error
            )
        return rows

    def _update_problem(self, subject: str, error: str, summary: str, resolved_text: str) -> None:
        """Open or close the subject's problem if its state has changed.

        A nonempty `error` opens the problem with `summary`; otherwise it is closed with
        `resolved_text`. A changed error text alone is not reported.
        """
        if self._reported.get(subject) == bool(error):
            return
        self._reported[subject] = bool(error)
        if error:
            self.events.open_problem(subject, summary, error, _COMMAND)
        else:
            self.events.close_problem(subject, resolved_text)

    @contextmanager
    def _watching_caddy(self) -> Iterator[None]:
        """Wake the task if Caddy exits during the block, or has just exited."""
        try:
            pidfd = libc.pidfd_open(self.proxy.pid)
        except OSError:  # Caddy isn't running, or has just exited
            if self.proxy.pid:
                self.wake()
            yield
            return
        loop = asyncio.get_running_loop()
        loop.add_reader(pidfd, self.wake)
        try:
            yield
        finally:
            loop.remove_reader(pidfd)
            os.close(pidfd)
