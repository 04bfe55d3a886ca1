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

from sampan.engine.containers.operation import ContainerOperation, OperationDependencies
from sampan.engine.containers.record import Container
from sampan.engine.findings import ProblemFinding
from sampan.engine.sites.checks import CheckedRoute, list_checked_routes
from sampan.errors import Unavailable
from sampan.recorder import facts
from sampan.recorder.facts import Problem, find_subject, make_command
from sampan.recorder.problems import is_failing
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.sites.checker import MAX_HANDSHAKES, HandshakeBudget, SiteChecker
from sampan.recorder.sites.requests import RequestLog, RequestTally
from sampan.recorder.sites.verdicts import (
    UNKNOWN,
    Outage,
    SiteState,
    SiteVerdict,
    evaluate_containers,
    is_expiring,
    list_serving,
)
from sampan.recorder.store import RecorderStore
from sampan.wire.extensions.labels import ALERTS
from sampan.wire.recorder.formatting import format_local_time

_REQUEST_LOG_PATH = "domains/caddy/run/requests.log"
_LAST_REQUEST_MARK = "requests"  # the mark with the time of the last request that was counted
# The second comes from the domains watch.
_PROXY_SUBJECT = "the proxy"
_CADDY_SUBJECT = "proxy Caddy"
_DOMAINS_COMMAND = "sampan domains"


class _Site(Struct):
    route: CheckedRoute
    members: list[Container]
    checker: SiteChecker
    requests: RequestTally = field(default_factory=RequestTally)  # since last poll
    outage: Outage | None = None
    was_stopped: bool = False  # at the end of its last outage
    check_task: asyncio.Task[None] | None = None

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
    marks: dict[str, str]  # a copy of the store's key-value table
    log: RequestLog
    _sites: dict[str, _Site] = field(default_factory=dict)  # by subject
    _handshakes: HandshakeBudget = field(default_factory=HandshakeBudget)
    # Since when they have no container.
    _removed_since_s: dict[str, float] = field(default_factory=dict)
    _unresponsive_since_s: float | None = None  # since when Caddy is unresponsive

    async def poll(self) -> None:
        """Record new requests, and start a background check of each site that has none running.

        Also refreshes the sites and the handshake budget. Requests aren't attributed to sites whose
        domain is split by paths.
        """
        self._refresh_sites()
        domains = {site.route.name for site in self._sites.values()}
        healthy_marks = {
            _make_healthy_mark(site.route, site.members): ""
            for site in self._sites.values()
            if site.checker.was_healthy
        }
        requests = await self.workers.run(self._record, domains, healthy_marks)
        self._handshakes.remaining = MAX_HANDSHAKES
        shared_domains = {site.route.name for site in self._sites.values() if site.route.path}
        for site in self._sites.values():
            domain = site.route.name
            if domain in requests and domain not in shared_domains:  # the log has no paths
                site.requests.add(requests[domain])
            if site.check_task is None or site.check_task.done():
                site.check_task = self.background.spawn(self._check_site(site), what=site.subject)

    def _refresh_sites(self) -> None:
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
        """Create a site's state from its stored mark; an open problem resumes as an outage."""
        problem = self.problems.get(f"site {route.site}")  # from an earlier daemon or container
        checker = SiteChecker(
            settings=self.settings,
            workers=self.workers,
            was_healthy=_make_healthy_mark(route, members) in self.marks,
            has_visitor_errors=problem is not None,
            handshakes=self._handshakes,
        )
        outage = Outage(time.monotonic(), problem.to_finding().detail) if problem else None
        return _Site(route, members, checker, outage=outage)

    def _record(
        self, domains: set[str], healthy_marks: Mapping[str, str]
    ) -> dict[str, RequestTally]:
        """Store the new requests and marks; return each domain's new requests of the last 2 min.

        Database errors are ignored. Blocks.
        """
        requests: dict[str, RequestTally] = {}
        rows = []
        for (minute_s, domain), tally in self.log.read(domains).items():
            rows.append((minute_s, domain, tally.count, tally.errors, round(tally.seconds * 1000)))
            if minute_s > time.time() - 120:
                requests.setdefault(domain, RequestTally()).add(tally)
        marks = {key: value for key, value in healthy_marks.items() if key not in self.marks}
        with suppress(Unavailable):  # the recorder's next write reports the error
            if rows and self.settings.keep_s:
                self.store.add_requests(rows)
                marks[_LAST_REQUEST_MARK] = repr(self.log.last_s)
            if marks:
                self.store.write_marks(marks)
                self.marks.update(marks)
        return requests

    async def _check_site(self, site: _Site) -> None:
        """Check a site with its accumulated requests, reset them, and update its outage.

        A failure is ignored if the containers have meanwhile begun to update or start.
        """
        start_s = time.monotonic()
        requests = site.requests
        site.requests = RequestTally()
        verdict = await site.checker.poll(
            site.route, site.members, requests, is_suspect=site.outage is not None
        )
        if verdict and verdict.state is SiteState.FAILING:
            self._refresh_sites()  # an update may have stopped the container during the request
            if evaluate_containers(site.members) is UNKNOWN:
                verdict = UNKNOWN
        if verdict:
            self._apply_verdict(site, verdict, start_s)

    def _apply_verdict(self, site: _Site, verdict: SiteVerdict, now_s: float) -> None:
        """Open, update or close the site's outage according to the verdict.

        It closes after `cooldown_s / 5` of health, or when its last failure is old and no problem
        is open.
        """
        if site.outage is None and verdict.state is SiteState.FAILING:
            site.outage = Outage(now_s, verdict.reason)
        if (outage := site.outage) is None:
            return
        outage.update(verdict, now_s)
        is_stale = now_s - outage.last_failure_s > self.settings.failure_threshold_s
        if outage.is_over(self.settings.cooldown_s / 5, now_s) or (
            is_stale and site.subject not in self.problems
        ):
            site.was_stopped = outage.is_stopped
            site.outage = None

    def list_failing_services(self) -> set[str]:
        """Return the services whose sites fail, even if no problem is open yet."""
        failing: set[str] = set()
        for site in self._sites.values():
            if site.outage and site.outage.healthy_since_s is None:
                failing.update(map(find_subject, site.members))
        return failing

    def format_resolution(self, subject: str) -> str:
        """Return the wording for the resolution of a site, certificate or proxy problem."""
        site = self._sites.get(subject)
        certificate_sites = [
            candidate
            for candidate in self._sites.values()
            if _make_certificate_subject(candidate) == subject
        ]
        if any(candidate.is_silenced for candidate in ([site] if site else certificate_sites)):
            return "was silenced by its label"
        if site:
            return "was stopped" if site.was_stopped else "answered again"
        if subject == _PROXY_SUBJECT:
            return "answered again" if self._sites else "was no longer needed"
        return "was renewed" if certificate_sites else "was removed"

    def find_problems(self) -> list[ProblemFinding]:
        """Return the problems of the sites, of their certificates, and of a Caddy that hangs.

        Skips silenced sites. A removed site's problem persists for `cooldown_s / 5`.
        """
        self._refresh_sites()
        findings = list(self._find_unresponsive_proxy())
        for site in self._sites.values():
            if not site.is_silenced:
                findings += [*self._find_outage(site), *self._find_expiry(site)]
        now_s = time.monotonic()
        removed = [
            subject
            for subject in self.problems
            if subject.startswith("site ") and subject not in self._sites
        ]
        for subject in self._removed_since_s.keys() - removed:
            del self._removed_since_s[subject]
        for subject in removed:  # the gap while a container is recreated is not a removal
            if (
                now_s - self._removed_since_s.setdefault(subject, now_s)
                < self.settings.cooldown_s / 5
            ):
                findings.append(self.problems[subject].to_finding())
        return findings

    def _find_outage(self, site: _Site) -> Iterator[ProblemFinding]:
        """Yield a finding for a lasting outage; reset its timer if another problem explains it."""
        if (outage := site.outage) is None:
            return
        now_s = time.monotonic()
        if self._is_explained(site):  # once that is fixed, the site gets time to recover
            outage.since_s = now_s
        # Findings are collected just before each poll; without slack the alert is one poll late.
        span_s = self.settings.failure_threshold_s - self.settings.poll_interval_s / 5
        if site.subject in self.problems or outage.has_lasted(span_s, now_s):
            command = make_command("why", find_subject(site.members[0]))
            yield ProblemFinding(site.subject, "was down", outage.reason, command, site.members)

    def _is_explained(self, site: _Site) -> bool:
        """Return whether an open proxy, domain or container problem causes the site's outage."""
        if self.problems.keys() & {_CADDY_SUBJECT, _PROXY_SUBJECT}:
            return True
        if (
            f"domain {site.route.name}" in self.problems
            and site.checker.proxy_response.status == 503
        ):
            return True
        for member in site.members:
            problem = self.problems.get(find_subject(member))
            if problem and max(problem.severity, facts.rate_severity(problem.failure)) > 1:
                is_recent = time.time() - problem.failure.Time < 2 * self.settings.poll_interval_s
                if is_recent or not member.state.pid or is_failing(member, problem.since_s):
                    return True
        return False

    def _find_expiry(self, site: _Site) -> Iterator[ProblemFinding]:
        """Yield a finding if the served certificate has expired or is about to expire.

        Keeps an open problem while no certificate was seen. Opens none if the domain already has a
        certificate problem.
        """
        subject = _make_certificate_subject(site)
        problem = self.problems.get(subject)
        if not site.checker.proxy_response.certificate:
            yield from [problem.to_finding()] if problem else []
        elif problem or f"certificate {site.route.name}" not in self.problems:
            not_before, not_after = _read_validity(site.checker.proxy_response.certificate)
            now = datetime.now(UTC)
            if is_expiring(not_before, not_after, now):
                summary = "had expired" if not_after < now else "was about to expire"
                detail = f"it is valid {format_local_time(not_after.timestamp(), 'until')}"
                yield ProblemFinding(subject, summary, detail, _DOMAINS_COMMAND)

    def _find_unresponsive_proxy(self) -> Iterator[ProblemFinding]:
        """Yield a finding once connections to Caddy have timed out for `failure_threshold_s`.

        Tracks when that began; an open problem persists until Caddy accepts a connection. The
        domains watch reports a stopped Caddy.
        """
        now_s = time.monotonic()
        checkers = [site.checker for site in self._sites.values() if list_serving(site.members)]
        connected_s = max((checker.connected_s for checker in checkers), default=now_s)
        has_timed_out = any(
            checker.proxy_response.is_timed_out and not checker.proxy_response.is_connected
            for checker in checkers
        )
        if self._unresponsive_since_s is None:
            self._unresponsive_since_s = (
                now_s if has_timed_out or _PROXY_SUBJECT in self.problems else None
            )
        elif connected_s > self._unresponsive_since_s:
            self._unresponsive_since_s = None
        if self._unresponsive_since_s is None:
            return
        if _PROXY_SUBJECT in self.problems or (
            has_timed_out
            and now_s - self._unresponsive_since_s >= self.settings.failure_threshold_s
        ):
            detail = "Caddy is running, but accepts no connections on port 443"
            yield ProblemFinding(_PROXY_SUBJECT, "stopped answering", detail, _DOMAINS_COMMAND)


async def open_site_watch(
    shared: OperationDependencies,
    settings: RecorderSettings,
    store: RecorderStore,
    problems: Mapping[str, Problem],
) -> SiteWatch:
    """Create the site watch, resuming the request log at its stored mark, if that is readable."""
    marks = {}
    with suppress(Unavailable):
        marks = await shared["workers"].run(store.read_marks)
    last_s = min(float(marks.get(_LAST_REQUEST_MARK, 0)), time.time())
    log = RequestLog(shared["paths"].data_root / _REQUEST_LOG_PATH, last_s)
    return SiteWatch(
        **shared, settings=settings, store=store, problems=problems, marks=marks, log=log
    )


def _rank(container: Container) -> tuple[bool, int]:
    """Return a sort key that prefers running containers outside an update, then newer ones."""
    return bool(container.state.pid and not container.replacement), container.created_ns


def _make_healthy_mark(route: CheckedRoute, members: list[Container]) -> str:
    """Return the store key that records that this service's front page has responded."""
    return f"well {route.site} {find_subject(members[0])}"


def _make_certificate_subject(site: _Site) -> str:
    return f"certificate served for {site.route.name}"


def _read_validity(certificate: bytes) -> tuple[datetime, datetime]:
    """Return the start and end of a DER certificate's validity, in UTC."""
    from cryptography import x509  # already loaded for domains

    leaf = x509.load_der_x509_certificate(certificate)
    return leaf.not_valid_before_utc, leaf.not_valid_after_utc
