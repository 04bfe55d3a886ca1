"""Check one site by its container states, its visitors' requests and, if needed, a probe."""

import math
import time
from collections.abc import Sequence

from msgspec import Struct, field

from sampan.engine.containers.record import Container
from sampan.engine.sites.checks import (
    RESPONSE_TIMEOUT_S,
    CheckedRoute,
    SiteProbeResult,
    probe_container,
    probe_proxy,
    probe_upstream,
)
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import Collaborator
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.sites import verdicts
from sampan.recorder.sites.replicas import find_failing_replica, list_compared
from sampan.recorder.sites.requests import RequestTally
from sampan.recorder.sites.verdicts import UNKNOWN, WELL, RecentVisits, SiteVerdict, fail

_GUARDED = (401, 403)  # a login in Caddy may have answered, and not the container
_CONNECT_S = 2.0
HANDSHAKES = 5  # per poll, for sites that were healthy


class HandshakeBudget(Struct):
    """The number of routine probes that may still go through Caddy in this poll.

    TLS makes each cost the engine five times as much as a direct probe.
    """

    left: int = HANDSHAKES

    def take(self) -> bool:
        """Consume one probe; return False if the budget is exhausted."""
        self.left -= 1
        return self.left >= 0


class SiteJudge(Collaborator, kw_only=True):
    """Evaluates one site at each poll.

    `was_healthy` means that the front page has responded successfully at least once.
    `proxy_response` is Caddy's last response. `fails_visitors` means that the last evidence was
    visitors' errors, so only a successful visitor request clears the failure.
    """

    settings: RecorderSettings
    workers: Workers
    was_well: bool
    fails_visitors: bool
    handshakes: HandshakeBudget = field(default_factory=HandshakeBudget)  # shared
    proxy: SiteProbeResult = field(default_factory=SiteProbeResult)
    connected_s: float = -math.inf  # when Caddy last accepted a connection
    _asked_s: float = -math.inf
    _proxy_s: float = -math.inf  # when Caddy was last probed
    _compared_s: float = -math.inf
    _has_tried_front_page: bool = False
    _recent: RecentVisits = field(default_factory=RecentVisits)

    async def look(
        self,
        route: CheckedRoute,
        members: Sequence[Container],
        visits: RequestTally,
        *,
        is_suspect: bool,
    ) -> SiteVerdict | None:
        """Record the requests, probe if due, and return the verdict; None means unchanged."""
        self._recent.add(visits, time.monotonic(), self.settings.calm_s)
        if verdict := verdicts.judge_members(members):
            self._asked_s = -math.inf
            if time.monotonic() - self._proxy_s > self.settings.calm_s:  # Caddy keeps renewing
                await self._ask_proxy(route, None)
            return verdict
        serving = verdicts.list_serving(members)
        verdict = await self._judge_whole(route, serving, visits, is_suspect=is_suspect)
        failure = await self._compare(route, serving, is_suspect=is_suspect or visits.errors > 0)
        return fail(failure) if failure else verdict

    async def _compare(
        self, route: CheckedRoute, serving: Sequence[Container], *, is_suspect: bool
    ) -> str:
        """Return a message if a replica fails while another responds; "" if not, or if not due."""
        is_due = is_suspect or time.monotonic() - self._compared_s >= self._pause_s
        if len(serving) < 2 or not is_due:
            return ""
        replicas = list_compared(route.site, serving)
        if len(replicas) < 2:
            return ""
        self._compared_s = time.monotonic()
        paths = [route.check] if route.check else []
        if is_suspect or not paths:
            paths.append(route.front_page)
        for path in paths:
            if failure := await find_failing_replica(
                replicas, path, self._limit_s, self.workers, is_check=path == route.check
            ):
                return failure
        return ""

    async def _judge_whole(
        self,
        route: CheckedRoute,
        serving: Sequence[Container],
        visits: RequestTally,
        *,
        is_suspect: bool,
    ) -> SiteVerdict | None:
        """Return the verdict on the site as a whole; None if no probe is due."""
        age_s = time.monotonic() - self._asked_s
        # Even a busy site is probed occasionally, for its certificate and for `was_well`.
        is_overdue = age_s > self.settings.calm_s or not self.proxy.is_connected
        if not route.is_asked:
            if is_overdue:
                self._asked_s = time.monotonic()
                await self._ask_proxy(route, None)
            refusal = await self._find_refusal(route, serving) if is_suspect else ""
            return fail(refusal) if refusal else self._judge_visits(visits)
        if verdicts.is_mostly_served(visits) and not is_overdue:
            return WELL
        if not (is_suspect or visits.errors) and age_s < self._pause_s:
            return None
        self._asked_s = time.monotonic()
        is_routine = not (is_suspect or is_overdue or self._recent.sum_up().errors)
        if is_routine and await self._is_well_past_proxy(route, serving[0]):
            return WELL
        verdict = await self._judge_answers(route, serving, visits)
        return WELL if verdicts.is_mostly_served(visits) else verdict

    @property
    def _pause_s(self) -> float:
        return 1.5 * self.settings.look_s

    @property
    def _limit_s(self) -> float:
        return min(RESPONSE_TIMEOUT_S, max(_CONNECT_S, self.settings.look_s))

    async def _is_well_past_proxy(self, route: CheckedRoute, container: Container) -> bool:
        """Once the handshake budget is spent, probe a known site directly; True if healthy."""
        is_known = self.was_well or route.check
        is_recent = time.monotonic() - self._proxy_s < self.settings.calm_s
        if not (is_known and is_recent) or self.handshakes.take():
            return False
        answer = await probe_upstream(
            container, route, route.check or route.front_page, self._limit_s
        )
        return answer.passes_check if route.check else answer.is_healthy

    async def _judge_answers(
        self, route: CheckedRoute, serving: Sequence[Container], visits: RequestTally
    ) -> SiteVerdict:
        """Probe the check path and, if needed, the front page; a success there sets `was_well`."""
        if route.check:
            answer = await self._ask(route, serving, route.check)
            if not answer.passes_check:
                return fail(
                    await self._find_refusal(route, serving) or answer.describe(route.check)
                )
            is_known = self.was_well or self._has_tried_front_page
            has_errors = any(map(verdicts.is_mostly_failing, (visits, self._recent.sum_up())))
            if is_known and not has_errors:
                return WELL
        self._has_tried_front_page = True
        answer = await self._ask(route, serving, route.front_page)
        if answer.is_healthy:
            self.was_well = True
            return WELL
        if refusal := await self._find_refusal(route, serving):
            return fail(refusal)
        if self.was_well:
            return fail(answer.describe(route.front_page))
        return self._judge_visits(visits)  # some programs have no front page

    def _judge_visits(self, visits: RequestTally) -> SiteVerdict:
        """Return the verdict from visitors' requests alone, and update `fails_visitors`."""
        verdict = verdicts.judge_visits(visits, self._recent.sum_up())
        if verdict is UNKNOWN:
            return UNKNOWN if self.fails_visitors else WELL
        self.fails_visitors = verdict is not WELL
        return verdict

    async def _ask(
        self, route: CheckedRoute, serving: Sequence[Container], path: str
    ) -> SiteProbeResult:
        """Probe through Caddy; if the response is inconclusive, probe the containers directly."""
        is_routed = path.startswith(route.front_page)
        await self._ask_proxy(route, path if is_routed else None)
        is_cut = not (self.proxy.status or self.proxy.is_late)  # as by a snippet's `abort`
        if is_routed and self.proxy.is_connected and not (is_cut or self.proxy.status in _GUARDED):
            return self.proxy
        for container in serving:
            answer = await probe_container(container, route, path, self._limit_s, self.workers)
            if answer.passes_check:
                break
        return answer

    async def _ask_proxy(self, route: CheckedRoute, path: str | None) -> None:
        """Probe Caddy, and store the response in `proxy_response`."""
        self._proxy_s = time.monotonic()
        self.proxy = await probe_proxy(route.name, path, self._limit_s)
        if self.proxy.is_connected or self.proxy.is_tls_refused:
            self.connected_s = time.monotonic()

    async def _find_refusal(self, route: CheckedRoute, serving: Sequence[Container]) -> str:
        """Return an error message if no container accepts a connection, or else ""."""
        for container in serving:
            answer = await probe_container(container, route, None, _CONNECT_S, self.workers)
            if answer.is_connected or answer.is_tls_refused:
                return ""
        return f"{serving[0].name} accepts no connections on port {route.port}"
