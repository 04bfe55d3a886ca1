"""Keep Caddy serving the containers' domains, describe them, and report their problems.

One task does a round when a container with a domain comes or goes, when Caddy ends, and twice a
minute for the administrator's files and the certificates. Only engines with domains load this.
"""

import asyncio
import logging
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from operator import attrgetter

from msgspec import Struct, field

from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.domains.certificates import CertificateReader, CertificateState
from sampan.engine.domains.dispatch import Dispatch
from sampan.engine.domains.proxy import DomainProxy, SiteFault
from sampan.engine.domains.replicas import is_listening
from sampan.engine.domains.settings import DomainSettings
from sampan.engine.domains.sites import SiteFiles
from sampan.engine.domains.targets import WEB_PORTS, group_by_name, list_domains
from sampan.engine.findings import ProblemFinding
from sampan.errors import SampanError, SystemFailed
from sampan.lib.log import fields
from sampan.linux import libc

log = logging.getLogger(__name__)

ROUND_S, RETRY_S = 30.0, 5.0
_PAUSE_S = 0.2  # between rounds: for the rest of a change, and for a Caddy that ends at once
_NAME = attrgetter("name")
_PROXY = "proxy Caddy"
_COMMAND = "sampan domains"
_STRAY = "belongs to no domain"


class DomainTarget(Struct, frozen=True):
    Container: str
    Port: int


class DomainView(Struct, frozen=True):
    """One name, as `GET /sampan/domains` lists it. `Targets` are the containers that run.

    `Issuer` and `Expires` (RFC 3339) are "" without a certificate, and `Error` if all is well.
    `Files` are the administrator's files that apply. A file of no domain has a row without `Name`.
    """

    Name: str
    Targets: list[DomainTarget]
    Issuer: str
    Expires: str
    Error: str
    Files: list[str]


class Domains(ContainerVerb, kw_only=True):
    proxy: DomainProxy
    dispatch: Dispatch
    settings: DomainSettings
    _woken: asyncio.Event = field(default_factory=asyncio.Event)
    _has_applied: asyncio.Event = field(default_factory=asyncio.Event)
    _round: asyncio.Lock = field(default_factory=asyncio.Lock)
    _failure: str = ""  # why Caddy doesn't serve the wanted sites
    _is_forced: bool = False
    _reported: dict[str, bool] = field(default_factory=dict)  # by subject: whether it is open

    def wake(self) -> None:
        self._woken.set()

    def reconfigure(self, settings: DomainSettings) -> None:
        """Take new settings; if a certificate has failed, let Caddy try it again at once."""
        self.settings = settings
        self._is_forced = any(self._reported.values())
        self.wake()

    async def keep(self) -> None:
        """Do rounds until cancelled. Caddy then goes on, if a container with a domain does."""
        try:
            while True:
                async with self._round:
                    await self._apply()
                    await self._look()
                with self._watching_caddy(), suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_S if self._failure else ROUND_S):
                        await self._woken.wait()
                await asyncio.sleep(_PAUSE_S)
        finally:
            if not any(one.state.pid and list_domains(one) for one in self.registry.list_all()):
                await self.workers.run(self.proxy.stop)

    async def describe(self) -> list[DomainView]:
        """Return all names, once Caddy has heard of the last changes of containers and files."""
        async with self._round:
            await self._apply()
            views = await self._look()
        for path in self.proxy.strays:
            views.append(DomainView("", [], "", "", f"this file {_STRAY}", [path]))
        return views

    async def find_strays(self) -> list[ProblemFinding]:
        """Return a problem for each file that has no effect: it may be meant as a guard."""
        await self._has_applied.wait()
        advice = "name it DOMAIN.caddy, or remove it"
        return [
            ProblemFinding(f"file {path}", _STRAY, advice, _COMMAND) for path in self.proxy.strays
        ]

    async def _apply(self) -> None:
        self._woken.clear()
        force = self._is_forced
        self._is_forced = False
        before = set(self.proxy.sites)
        failure = ""
        await self.dispatch.refresh()
        containers = group_by_name(self.registry.list_all())
        try:
            await self.workers.run(self.proxy.apply, containers, self.settings, force=force)
        except OSError as error:
            failure = SystemFailed(error).message
        except SampanError as error:
            failure = self._name_publisher() or "; ".join(filter(None, (error.message, error.hint)))
        if failure and failure != self._failure:
            log.warning(fields("caddy.failed", reason=failure))
        self._failure = failure
        self._has_applied.set()
        what = "refuses a change" if self.proxy.pid else "doesn't run"
        self._report(_PROXY, failure, what, "works again")
        for name in before - self.proxy.sites.keys():
            for kind in ("certificate", "domain"):
                self._report(f"{kind} {name}", "", "", "is no longer used")

    def _name_publisher(self) -> str:
        """Name a container that has published one of Caddy's ports: no program listens there."""
        for container in () if self.proxy.pid else self.registry.list_all():
            for port in container.ports:
                if port.proto == "tcp" and port.host_port in WEB_PORTS:
                    return f"port {port.host_port} is taken by container {container.name}"
        return ""

    async def _look(self) -> list[DomainView]:
        """Describe all names, and open or close the problems of their certificates and files."""
        shown = self.registry.list()
        found = await self.workers.run(self._inspect, group_by_name(shown))
        for view, state in found:
            if view.Name in self.proxy.sites:
                what = "failed to renew" if state.expires else "can't be obtained"
                self._report(f"certificate {view.Name}", state.error, what, "is valid")
                fault = self.proxy.faults.get(view.Name, SiteFault(""))
                self._report(f"domain {view.Name}", fault.detail, fault.what, "is valid")
        return [view for view, _ in found]

    def _inspect(
        self, containers: Mapping[str, Sequence[Container]]
    ) -> list[tuple[DomainView, CertificateState]]:
        reader = CertificateReader(self.proxy.caddy.folder, self.settings)
        found = []
        for name, holders in sorted(containers.items()):
            site = self.proxy.sites.get(name)
            state = reader.describe(name, site) if site else CertificateState()
            running = sorted((holder for holder in holders if holder.state.pid), key=_NAME)
            targets = [DomainTarget(holder.name, list_domains(holder)[name]) for holder in running]
            fault = self.proxy.faults.get(name, SiteFault(""))
            error = self._failure or fault.detail or state.error or _explain_silence(running, name)
            expires = f"{state.expires:%Y-%m-%dT%H:%M:%SZ}" if state.expires else ""
            files = (site and site.files) or SiteFiles()
            paths = list(filter(None, (files.snippet_path, files.certificate_path)))
            found.append((DomainView(name, targets, state.issuer, expires, error, paths), state))
        return found

    def _report(self, subject: str, error: str, what: str, well: str) -> None:
        if self._reported.get(subject) == bool(error):
            return
        self._reported[subject] = bool(error)
        if error:
            self.events.open_problem(subject, what, error, _COMMAND)
        else:
            self.events.close_problem(subject, well)

    @contextmanager
    def _watching_caddy(self) -> Iterator[None]:
        """Wake the task when Caddy ends."""
        try:
            process = libc.pidfd_open(self.proxy.pid)
        except OSError:  # it doesn't run, or has just ended
            if self.proxy.pid:
                self.wake()
            yield
            return
        loop = asyncio.get_running_loop()
        loop.add_reader(process, self.wake)
        try:
            yield
        finally:
            loop.remove_reader(process)
            os.close(process)


def _explain_silence(running: Sequence[Container], name: str) -> str:
    """Return why no container answers for the name, or "". Blocks."""
    for container in running:
        port = list_domains(container)[name]
        if not is_listening(container, port):
            return f"{container.name} doesn't listen on port {port}, or only on its own loopback"
    return "" if running else "no container with this name runs"
