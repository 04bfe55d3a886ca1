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
from sampan.lib.structs import BaseComponent
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.sites import verdicts
from sampan.recorder.sites.replicas import find_failing_replica, list_comparable
from sampan.recorder.sites.requests import RequestTally
from sampan.recorder.sites.streams import list_answered_connections
from sampan.recorder.sites.verdicts import (
    HEALTHY,
    UNKNOWN,
    RecentRequests,
    SiteVerdict,
    make_failure,
)

_AUTH_STATUSES = (401, 403)  # a login in Caddy may have answered, and not the container
_CONNECT_TIMEOUT_S = 2.0
MAX_HANDSHAKES = 5  # per poll, for sites that were healthy


class HandshakeBudget(Struct):
    """The number of routine probes that may still go through Caddy in this poll.

    TLS makes each cost the engine five times as much as a direct probe.
    """

    remaining: int = MAX_HANDSHAKES

    def try_consume(self) -> bool:
        """Consume one probe; return False if the budget is exhausted."""
        self.remaining -= 1
        return self.remaining >= 0


class SiteChecker(BaseComponent, kw_only=True):
    """Evaluates one site at each poll.

    `was_healthy` means that the front page has responded successfully at least once.
    `proxy_response` is Caddy's last response. `has_visitor_errors` means that the last evidence was
    visitors' errors, so only a successful visitor request clears the failure.
    """

    settings: RecorderSettings
    workers: Workers
    was_healthy: bool
    has_visitor_errors: bool
    handshakes: HandshakeBudget = field(default_factory=HandshakeBudget)  # shared
    proxy_response: SiteProbeResult = field(default_factory=SiteProbeResult)
    connected_s: float = -math.inf  # when Caddy last accepted a connection
    _last_probe_s: float = -math.inf
    _last_proxy_probe_s: float = -math.inf  # when Caddy was last probed
    _last_comparison_s: float = -math.inf
    _has_tried_front_page: bool = False
    _recent: RecentRequests = field(default_factory=RecentRequests)
    _answered: set[bytes] = field(default_factory=set)  # socket IDs

    async def poll(
        self,
        route: CheckedRoute,
        members: Sequence[Container],
        requests: RequestTally,
        *,
        is_suspect: bool,
    ) -> SiteVerdict | None:
        """Record the requests, probe if due, and return the verdict; None means unchanged.

        Container states decide first. A single failing replica fails the site. `is_suspect` makes
        probes due immediately.
        """
        self._recent.add(requests, time.monotonic(), self.settings.cooldown_s)
        if verdict := verdicts.evaluate_containers(members):
            self._last_probe_s = -math.inf
            # Caddy renews the certificate even without containers, so keep reading it.
            if time.monotonic() - self._last_proxy_probe_s > self.settings.cooldown_s:
                await self._probe_proxy(route, None)
            return verdict
        serving = verdicts.list_serving(members)
        verdict = await self._evaluate_site(route, serving, requests, is_suspect=is_suspect)
        failure = await self._compare_replicas(
            route, serving, is_suspect=is_suspect or requests.errors > 0
        )
        return make_failure(failure) if failure else verdict

    async def _compare_replicas(
        self, route: CheckedRoute, serving: Sequence[Container], *, is_suspect: bool
    ) -> str:
        """Return a message if a replica fails while another responds; "" if not, or if not due.

        Needs two comparable replicas. Probes the check path, and the front page if `is_suspect` or
        there is no check path. Records the time of the comparison.
        """
        is_due = is_suspect or time.monotonic() - self._last_comparison_s >= self._probe_interval_s
        if len(serving) < 2 or not is_due:
            return ""
        replicas = list_comparable(route.site, serving)
        if len(replicas) < 2:
            return ""
        self._last_comparison_s = time.monotonic()
        paths = [route.check_path] if route.check_path else []
        if is_suspect or not paths:
            paths.append(route.root_path)
        for path in paths:
            if failure := await find_failing_replica(
                replicas,
                path,
                self._probe_timeout_s,
                self.workers,
                is_check=path == route.check_path,
            ):
                return failure
        return ""

    async def _evaluate_site(
        self,
        route: CheckedRoute,
        serving: Sequence[Container],
        requests: RequestTally,
        *,
        is_suspect: bool,
    ) -> SiteVerdict | None:
        """Return the verdict on the site as a whole; None if no probe is due.

        A site whose requests are mostly served is healthy. A route that must not be probed is
        judged by its visitors' requests and, if suspect, by a connection attempt.
        """
        age_s = time.monotonic() - self._last_probe_s
        # Even a busy site is probed occasionally, for its certificate and for `was_healthy`.
        is_overdue = age_s > self.settings.cooldown_s or not self.proxy_response.is_connected
        if not route.is_enabled:
            if is_overdue:
                self._last_probe_s = time.monotonic()
                await self._probe_proxy(route, None)
            refusal = await self._find_refusal(route, serving) if is_suspect else ""
            if refusal:
                return make_failure(refusal)
            return await self._evaluate_requests(route, serving, requests)
        if verdicts.is_mostly_served(requests) and not is_overdue:
            return HEALTHY
        if not (is_suspect or requests.errors) and age_s < self._probe_interval_s:
            return None
        self._last_probe_s = time.monotonic()
        is_routine = not (is_suspect or is_overdue or self._recent.compute_total().errors)
        if is_routine and await self._passes_direct_probe(route, serving[0]):
            return HEALTHY
        verdict = await self._evaluate_probes(route, serving, requests)
        return HEALTHY if verdicts.is_mostly_served(requests) else verdict

    @property
    def _probe_interval_s(self) -> float:
        return 1.5 * self.settings.poll_interval_s

    @property
    def _probe_timeout_s(self) -> float:
        return min(RESPONSE_TIMEOUT_S, max(_CONNECT_TIMEOUT_S, self.settings.poll_interval_s))

    async def _passes_direct_probe(self, route: CheckedRoute, container: Container) -> bool:
        """Probe the container directly instead of through Caddy; return whether it is healthy.

        Returns False without probing unless the site has a check path or was healthy, Caddy was
        probed recently, and the handshake budget, which this consumes, is exhausted.
        """
        is_known = self.was_healthy or route.check_path
        is_recent = time.monotonic() - self._last_proxy_probe_s < self.settings.cooldown_s
        if not (is_known and is_recent) or self.handshakes.try_consume():
            return False
        response = await probe_upstream(
            container, route, route.check_path or route.root_path, self._probe_timeout_s
        )
        return response.passes_check if route.check_path else response.is_healthy

    async def _evaluate_probes(
        self, route: CheckedRoute, serving: Sequence[Container], requests: RequestTally
    ) -> SiteVerdict:
        """Probe the check path and, if needed, the front page; success there sets `was_healthy`.

        A failing front page counts only if it was once healthy or connections are refused;
        otherwise the visitors' requests decide.
        """
        if route.check_path:
            response = await self._probe(route, serving, route.check_path)
            if not response.passes_check:
                return make_failure(
                    await self._find_refusal(route, serving) or response.describe(route.check_path)
                )
            is_known = self.was_healthy or self._has_tried_front_page
            has_errors = any(
                map(verdicts.is_mostly_failing, (requests, self._recent.compute_total()))
            )
            if is_known and not has_errors:
                return HEALTHY
        self._has_tried_front_page = True
        response = await self._probe(route, serving, route.root_path)
        if response.is_healthy:
            self.was_healthy = True
            return HEALTHY
        if refusal := await self._find_refusal(route, serving):
            return make_failure(refusal)
        if self.was_healthy:
            return make_failure(response.describe(route.root_path))
        return await self._evaluate_requests(route, serving, requests)  # it may have no front page

    async def _evaluate_requests(
        self, route: CheckedRoute, serving: Sequence[Container], requests: RequestTally
    ) -> SiteVerdict:
        """Return the verdict from visitors' requests alone, and update `has_visitor_errors`.

        Without evidence, the result is UNKNOWN if visitors last got errors, else HEALTHY. An open
        WebSocket counts as a served request.
        """
        recent = self._recent.compute_total()
        verdict = verdicts.evaluate_requests(requests, recent)
        if verdict is not HEALTHY and (recent.errors or self.has_visitor_errors):
            previous = self._answered
            self._answered = await list_answered_connections(serving, route.port, self.workers)
            if previous & self._answered:
                verdict = HEALTHY
        if verdict is UNKNOWN:
            return UNKNOWN if self.has_visitor_errors else HEALTHY
        self.has_visitor_errors = verdict is not HEALTHY
        return verdict

    async def _probe(
        self, route: CheckedRoute, serving: Sequence[Container], path: str
    ) -> SiteProbeResult:
        """Probe through Caddy; if the response is inconclusive, probe the containers directly.

        Inconclusive are no connection, an abort, 401, 403, and a path outside the route. Returns
        the first passing container's response, or else the last one's.
        """
        is_routed = path.startswith(route.root_path)
        await self._probe_proxy(route, path if is_routed else None)
        # For example by the `abort` directive of a Caddy snippet.
        is_aborted = not (self.proxy_response.status or self.proxy_response.is_timed_out)
        if (
            is_routed
            and self.proxy_response.is_connected
            and not (is_aborted or self.proxy_response.status in _AUTH_STATUSES)
        ):
            return self.proxy_response
        for container in serving:
            response = await probe_container(
                container, route, path, self._probe_timeout_s, self.workers
            )
            if response.passes_check:
                break
        return response

    async def _probe_proxy(self, route: CheckedRoute, path: str | None) -> None:
        """Probe Caddy; store the response and the times of the probe and of any connection."""
        self._last_proxy_probe_s = time.monotonic()
        self.proxy_response = await probe_proxy(route.name, path, self._probe_timeout_s)
        if self.proxy_response.is_connected or self.proxy_response.is_tls_refused:
            self.connected_s = time.monotonic()

    async def _find_refusal(self, route: CheckedRoute, serving: Sequence[Container]) -> str:
        """Return an error message if no container accepts a connection, or else ""."""
        for container in serving:
            response = await probe_container(
                container, route, None, _CONNECT_TIMEOUT_S, self.workers
            )
            if response.is_connected or response.is_tls_refused:
                return ""
        return f"{serving[0].name} accepts no connections on port {route.port}"
