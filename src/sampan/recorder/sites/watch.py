"""Check all sites at each recorder poll, record their requests, and detect outages.

Each site is probed in its own task, so a hanging site delays no other. Only engines with domains
import this module.
"""

import asyncio
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime

from msgspec import Struct, field

from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerOperation, OperationDependencies
from sampan.engine.findings import ProblemFinding
from sampan.engine.sites.checks import CheckedRoute, list_checked_routes
from sampan.errors import Unavailable
from sampan.lib.labels import ALERTS
from sampan.recorder import facts
from sampan.recorder.facts import Problem, find_subject, make_command
from sampan.recorder.problems import is_unwell
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.sites.judge import HANDSHAKES, HandshakeBudget, SiteJudge
from sampan.recorder.sites.requests import RequestLog, RequestTally
from sampan.recorder.sites.verdicts import (
    UNKNOWN,
    Outage,
    SiteState,
    SiteVerdict,
    is_running_out,
    judge_members,
    list_serving,
)
from sampan.recorder.store import RecorderStore
from sampan.wire.recorder.wording import format_moment

_LOG = "domains/caddy/run/requests.log"
_COUNTED = "requests"  # the mark with the time of the last request that was counted
_PROXY, _PROXYS_OWN = "the proxy", "proxy Caddy"  # the second comes from the domains watch
_DOMAINS = "sampan domains"


class _Site(Struct):
    route: CheckedRoute
    members: list[Container]
    judge: SiteJudge
    visits: RequestTally = field(default_factory=RequestTally)  # since last poll
    outage: Outage | None = None
    was_stopped: bool = False  # at the end of its last outage
    looking: asyncio.Task[None] | None = None

    @property
    def subject(self) -> str:
        return f"site {self.route.site}"

    @property
    def is_silenced(self) -> bool:
        return self.members[0].control_labels.get(ALERTS) == "false"


class SiteWatch(ContainerOperation, kw_only=True):
    settings: RecorderSettings
    store: RecorderStore
    problems: Mapping[str, Problem]
    marks: dict[str, str]  # a copy of the stored marks
    log: RequestLog
    _sites: dict[str, _Site] = field(default_factory=dict)  # by subject
    _handshakes: HandshakeBudget = field(default_factory=HandshakeBudget)
    _gone_s: dict[str, float] = field(default_factory=dict)  # since when they have no container
    _silent_s: float | None = None  # since when Caddy is unresponsive

    async def look(self) -> None:
        """Record new requests, and start a background check of each site that has none running."""
        self._list_sites()
        names = {site.route.name for site in self._sites.values()}
        well = {
            _name_mark(site.route, site.members): ""
            for site in self._sites.values()
            if site.judge.was_well
        }
        visits = await self.workers.run(self._record, names, well)
        self._handshakes.left = HANDSHAKES
        shared = {site.route.name for site in self._sites.values() if site.route.path}
        for site in self._sites.values():
            name = site.route.name
            if name in visits and name not in shared:  # the log has no paths
                site.visits.add(visits[name])
            if site.looking is None or site.looking.done():
                site.looking = self.background.spawn(self._look_at(site), what=site.subject)

    def _list_sites(self) -> None:
        """Rebuild `_sites` from the containers' labels, keeping the state of known sites."""
        routes: dict[str, CheckedRoute] = {}
        groups: dict[str, list[Container]] = {}
        containers = self.registry.list_all()
        # Use the labels of the newest container, preferring one that is serving.
        for container in sorted(containers, key=_rank, reverse=True):
            for route in list_checked_routes(container):
                routes.setdefault(f"site {route.site}", route)
                groups.setdefault(f"site {route.site}", []).append(container)
        for subject in self._sites.keys() - routes.keys():
            del self._sites[subject]
        for subject, route in routes.items():
            site = self._sites.get(subject)
            members = groups[subject]
            if site is None or find_subject(site.members[0]) != find_subject(members[0]):
                site = self._sites[subject] = self._make_site(route, members)
            site.route = route
            site.members = members

    def _make_site(self, route: CheckedRoute, members: list[Container]) -> _Site:
        problem = self.problems.get(f"site {route.site}")  # from an earlier daemon or container
        judge = SiteJudge(
            settings=self.settings,
            workers=self.workers,
            was_well=_name_mark(route, members) in self.marks,
            fails_visitors=problem is not None,
            handshakes=self._handshakes,
        )
        outage = Outage(time.monotonic(), problem.carry_on().detail) if problem else None
        return _Site(route, members, judge, outage=outage)

    def _record(self, names: set[str], well: Mapping[str, str]) -> dict[str, RequestTally]:
        """Store the new requests and marks, and return each domain's recent requests. Blocks."""
        visits: dict[str, RequestTally] = {}
        rows = []
        for (minute_s, name), tally in self.log.read(names).items():
            rows.append((minute_s, name, tally.count, tally.errors, round(tally.seconds * 1000)))
            if minute_s > time.time() - 120:
                visits.setdefault(name, RequestTally()).add(tally)
        marks = {key: value for key, value in well.items() if key not in self.marks}
        with suppress(Unavailable):  # the recorder's next write reports the error
            if rows and self.settings.keep_s:
                self.store.add_requests(rows)
                marks[_COUNTED] = repr(self.log.last_s)
            if marks:
                self.store.write_marks(marks)
                self.marks.update(marks)
        return visits

    async def _look_at(self, site: _Site) -> None:
        """Check a site with its accumulated requests, reset them, and update its outage."""
        begun_s = time.monotonic()
        visits = site.visits
        site.visits = RequestTally()
        verdict = await site.judge.look(
            site.route, site.members, visits, is_suspect=site.outage is not None
        )
        if verdict and verdict.state is SiteState.FAILING:
            self._list_sites()  # an update may have stopped the container during the request
            if judge_members(site.members) is UNKNOWN:
                verdict = UNKNOWN
        if verdict:
            self._take(site, verdict, begun_s)

    def _take(self, site: _Site, verdict: SiteVerdict, now_s: float) -> None:
        """Open, update or close the site's outage according to the verdict."""
        if site.outage is None and verdict.state is SiteState.FAILING:
            site.outage = Outage(now_s, verdict.reason)
        if (outage := site.outage) is None:
            return
        outage.take(verdict, now_s)
        is_forgotten = now_s - outage.latest_s > self.settings.lasting_s
        if outage.is_over(self.settings.calm_s / 5, now_s) or (
            is_forgotten and site.subject not in self.problems
        ):
            site.was_stopped = outage.is_stopped
            site.outage = None

    def list_ailing(self) -> set[str]:
        """Return the services whose sites fail, even if no problem is open yet."""
        ailing: set[str] = set()
        for site in self._sites.values():
            if site.outage and site.outage.well_since_s is None:
                ailing.update(map(find_subject, site.members))
        return ailing

    def word_end(self, subject: str) -> str:
        """Return the wording for the resolution of a site, certificate or proxy problem."""
        site = self._sites.get(subject)
        certified = [known for known in self._sites.values() if _name_certificate(known) == subject]
        if any(known.is_silenced for known in ([site] if site else certified)):
            return "was silenced by its label"
        if site:
            return "was stopped" if site.was_stopped else "answered again"
        if subject == _PROXY:
            return "answered again" if self._sites else "was no longer needed"
        return "was renewed" if certified else "was removed"

    def find(self) -> list[ProblemFinding]:
        """Return the problems of the sites, of their certificates, and of a Caddy that hangs."""
        self._list_sites()
        findings = list(self._find_silent_proxy())
        for site in self._sites.values():
            if not site.is_silenced:
                findings += [*self._find_outage(site), *self._find_expiry(site)]
        now_s = time.monotonic()
        gone = [
            subject
            for subject in self.problems
            if subject.startswith("site ") and subject not in self._sites
        ]
        for subject in self._gone_s.keys() - gone:
            del self._gone_s[subject]
        for subject in gone:  # the gap while a container is recreated is not a removal
            if now_s - self._gone_s.setdefault(subject, now_s) < self.settings.calm_s / 5:
                findings.append(self.problems[subject].carry_on())
        return findings

    def _find_outage(self, site: _Site) -> Iterator[ProblemFinding]:
        """Yield a finding for a lasting outage; reset its timer if another problem explains it."""
        if (outage := site.outage) is None:
            return
        now_s = time.monotonic()
        if self._is_explained(site):  # once that is fixed, the site gets time to recover
            outage.since_s = now_s
        # Findings are collected just before each poll; without slack the alert is one poll late.
        span_s = self.settings.lasting_s - self.settings.look_s / 5
        if site.subject in self.problems or outage.has_lasted(span_s, now_s):
            command = make_command("why", find_subject(site.members[0]))
            yield ProblemFinding(site.subject, "was down", outage.reason, command, site.members)

    def _is_explained(self, site: _Site) -> bool:
        """Return whether another open problem is the cause of a site's outage."""
        if self.problems.keys() & {_PROXYS_OWN, _PROXY}:
            return True
        if f"domain {site.route.name}" in self.problems and site.judge.proxy.status == 503:
            return True
        for member in site.members:
            problem = self.problems.get(find_subject(member))
            if problem and max(problem.gravity, facts.weigh(problem.fault)) > 1:
                is_recent = time.time() - problem.fault.Time < 2 * self.settings.look_s
                if is_recent or not member.state.pid or is_unwell(member, problem.since_s):
                    return True
        return False

    def _find_expiry(self, site: _Site) -> Iterator[ProblemFinding]:
        """Yield a finding if the served certificate has expired or is about to expire."""
        subject = _name_certificate(site)
        problem = self.problems.get(subject)
        if not site.judge.proxy.certificate:
            yield from [problem.carry_on()] if problem else []
        elif problem or f"certificate {site.route.name}" not in self.problems:
            begins, ends = _read_validity(site.judge.proxy.certificate)
            now = datetime.now(UTC)
            if is_running_out(begins, ends, now):
                what = "had expired" if ends < now else "was about to expire"
                detail = f"it is valid {format_moment(ends.timestamp(), 'until')}"
                yield ProblemFinding(subject, what, detail, _DOMAINS)

    def _find_silent_proxy(self) -> Iterator[ProblemFinding]:
        """Yield the problem of a Caddy that hangs. The domains watch reports a stopped Caddy."""
        now_s = time.monotonic()
        judges = [site.judge for site in self._sites.values() if list_serving(site.members)]
        connected_s = max((judge.connected_s for judge in judges), default=now_s)
        is_late = any(judge.proxy.is_late and not judge.proxy.is_connected for judge in judges)
        if self._silent_s is None:
            self._silent_s = now_s if is_late or _PROXY in self.problems else None
        elif connected_s > self._silent_s:
            self._silent_s = None
        if self._silent_s is None:
            return
        if _PROXY in self.problems or (
            is_late and now_s - self._silent_s >= self.settings.lasting_s
        ):
            detail = "Caddy is running, but accepts no connections on port 443"
            yield ProblemFinding(_PROXY, "stopped answering", detail, _DOMAINS)


async def open_site_watch(
    shared: OperationDependencies,
    settings: RecorderSettings,
    store: RecorderStore,
    problems: Mapping[str, Problem],
) -> SiteWatch:
    marks = {}
    with suppress(Unavailable):
        marks = await shared["workers"].run(store.read_marks)
    last_s = min(float(marks.get(_COUNTED, 0)), time.time())
    log = RequestLog(shared["paths"].data_root / _LOG, last_s)
    return SiteWatch(
        **shared, settings=settings, store=store, problems=problems, marks=marks, log=log
    )


def _rank(container: Container) -> tuple[bool, int]:
    return bool(container.state.pid and not container.succession), container.created_ns


def _name_mark(route: CheckedRoute, members: list[Container]) -> str:
    """Return the key of the mark which says that this service's front page has answered."""
    return f"well {route.site} {find_subject(members[0])}"


def _name_certificate(site: _Site) -> str:
    return f"certificate served for {site.route.name}"


def _read_validity(certificate: bytes) -> tuple[datetime, datetime]:
    from cryptography import x509  # already loaded for domains

    leaf = x509.load_der_x509_certificate(certificate)
    return leaf.not_valid_before_utc, leaf.not_valid_after_utc
