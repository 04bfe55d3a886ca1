"""Decide whether a container is ready, compared with the container that it replaces or copies.

    old container -> `list_listening_ports`, `probe_baseline` -> ReadinessRequirements
    new container -> `check_readiness(target, requirements)` -> Readiness

One call inspects the container once. The caller decides how often to repeat it, for how long, and
what an exit means. Nothing here needs the daemon's state, so the backup process can use it too.
HTTP is sent only to the ports of domains, from inside the container's network namespace.
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from http import HTTPStatus
from urllib.parse import urljoin, urlsplit

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import HEALTH_HEALTHY
from sampan.engine.sites.checks import (
    RESPONSE_TIMEOUT_S,
    CheckedRoute,
    ProbeAddress,
    SiteProbeResult,
    probe_address,
)
from sampan.lib.concurrency.workers import Workers
from sampan.linux.net.listeners import ListeningSocket, list_tcp_listeners

_BASELINE_ATTEMPTS = 3  # one failed request must not disable the comparison
_BASELINE_RETRY_DELAY_S = 0.5
_MAX_REDIRECTS = 10  # a longer chain counts as a loop
_STARTING_STATUSES = frozenset({0, 502, 503, 504})  # 0: no response
# Compared with a previous version that answered 2xx:
_MISCONFIGURED_STATUSES = frozenset({400, 404, 421})
_LOGIN_STATUSES = frozenset({401, 403})


class ReadinessState(StrEnum):
    READY = "ready"
    STARTING = "starting"  # not listening, not healthy, no response, or status 502 to 504
    FAILING = "failing"  # the application returns an error of its own; it may still recover


class ReadinessEvidence(StrEnum):
    """The check that decided: the one that failed, or the strongest one that passed."""

    NONE = "none"  # the container runs, and nothing else could be checked
    PORT = "port"
    HEALTH_CHECK = "health check"
    HTTP = "http"


class Readiness(Struct, frozen=True):
    """`detail` completes a sentence about the container: "doesn't listen on port 80"."""

    state: ReadinessState
    evidence: ReadinessEvidence
    detail: str
    is_worse: bool = False  # the previous version answered 2xx, and this one does not

    @property
    def is_ready(self) -> bool:
        return self.state is ReadinessState.READY


class ProbeTarget(Struct, frozen=True):
    """A running container. `health` is its health status, or "" without a health check."""

    pid: int
    address: ProbeAddress
    health: str = ""
    health_output: str = ""


class ReadinessRequirements(Struct, frozen=True, kw_only=True):
    """The conditions for readiness. A passing health check replaces the first three fields."""

    ports: frozenset[int] = frozenset()  # it must listen on all of these
    one_of_ports: frozenset[int] = frozenset()  # and on at least one of these
    needs_listener: bool = False  # and on any port at all
    domain_ports: Mapping[int, str] = {}  # it must listen on these, for the named domains
    probes: Sequence[CheckedRoute] = ()  # see `select_probes`
    successful_sites: Collection[str] = ()  # the previous version answered these with 2xx


async def probe_baseline(
    address: ProbeAddress, routes: Sequence[CheckedRoute], workers: Workers
) -> dict[str, int]:
    """Return the status of each site (`CheckedRoute.site`) whose probe the old container passes.

    An error status gets up to three attempts; a missing response gets one.
    """

    async def probe(route: CheckedRoute) -> SiteProbeResult:
        for _ in range(_BASELINE_ATTEMPTS):
            response = await _probe(address, route, workers)
            if _is_accepted(route, response) or not response.status:
                break
            await asyncio.sleep(_BASELINE_RETRY_DELAY_S)
        return response

    probes = select_probes(routes, baseline=[route.site for route in routes])
    responses = await asyncio.gather(*map(probe, probes))
    return {
        route.site: response.status
        for route, response in zip(probes, responses, strict=True)
        if _is_accepted(route, response)
    }


def select_probes(routes: Sequence[CheckedRoute], baseline: Collection[str]) -> list[CheckedRoute]:
    """Return the routes that a new container must answer. Pure.

    The path in `org.sampan.domain.check` is always probed, once, and needs a status below 400.
    Any other route is probed only if its site is in the `baseline`, and needs a status below 500.
    """
    configured = [route for route in routes if route.check_path]
    compared = [
        route
        for route in routes
        if route.is_enabled and not route.check_path and not route.is_h2c and route.site in baseline
    ]
    return configured[:1] + compared


async def check_readiness(
    target: ProbeTarget, requirements: ReadinessRequirements, workers: Workers
) -> Readiness:
    """Check a running container's ports, health status and HTTP responses, in this order.

    Returns the first result that is not ready, or else the first worse one, or else the last.
    """
    listeners = await workers.run(list_tcp_listeners, target.pid)
    result = evaluate_listeners(target, requirements, listeners)
    for route in requirements.probes:
        if not result.is_ready:
            break
        response = await _probe(target.address, route, workers)
        current = evaluate_response(route, response)
        if route.site in requirements.successful_sites and not route.check_path:
            current = compare_with_success(route, response, is_healthy=bool(target.health))
        if not (result.is_worse and current.is_ready):
            result = current
    return result


def evaluate_listeners(
    target: ProbeTarget, requirements: ReadinessRequirements, listeners: Sequence[ListeningSocket]
) -> Readiness:
    """Evaluate a container's listening sockets and its health status. Pure.

    It is STARTING if a required port is only on loopback (except in the host network), it isn't
    healthy, it has no health check and a required port is closed, or a domain's port is closed.
    Otherwise it is READY, with the strongest evidence.
    """
    reachable = {listener.port for listener in listeners if not listener.is_loopback}
    loopback_only = {listener.port for listener in listeners} - reachable
    # A health check reaches loopback and would pass. On the host's network, clients reach it too.
    if target.address.netns and (unreachable := requirements.ports & loopback_only):
        return _make_port_not_ready(f"listens on port {min(unreachable)} only on loopback")
    if target.health and target.health != HEALTH_HEALTHY:
        output = f" ({target.health_output})" if target.health_output else ""
        detail = f"isn't healthy{output}"
        return Readiness(ReadinessState.STARTING, ReadinessEvidence.HEALTH_CHECK, detail)
    if not target.health and (missing := _describe_missing_port(requirements, reachable)):
        return _make_port_not_ready(f"doesn't listen on {missing}")
    for port, domain in requirements.domain_ports.items():
        if port not in reachable:
            return _make_port_not_ready(f"doesn't listen on port {port}, where {domain} leads,")
    if target.health:
        return Readiness(ReadinessState.READY, ReadinessEvidence.HEALTH_CHECK, "is healthy")
    required = {*requirements.ports, *requirements.one_of_ports, *requirements.domain_ports}
    confirmed = required & reachable or (reachable if requirements.needs_listener else set())
    if confirmed:
        detail = f"listens on port {min(confirmed)}"
        return Readiness(ReadinessState.READY, ReadinessEvidence.PORT, detail)
    return Readiness(ReadinessState.READY, ReadinessEvidence.NONE, "is running")


def evaluate_response(route: CheckedRoute, response: SiteProbeResult) -> Readiness:
    """Evaluate a container's response to the probe of a route. Pure.

    A rejected response is STARTING if it is missing or 502 to 504, and otherwise FAILING.
    """
    path = route.check_path or route.root_path
    if _is_accepted(route, response):
        redirects = " after redirects" if response.final_path else ""
        detail = f"answers GET {path} with status {response.status}{redirects}"
        return Readiness(ReadinessState.READY, ReadinessEvidence.HTTP, detail)
    is_starting = response.status in _STARTING_STATUSES
    state = ReadinessState.STARTING if is_starting else ReadinessState.FAILING
    check = "its check" if route.check_path else f"the probe of {route.name}"
    return Readiness(state, ReadinessEvidence.HTTP, f"fails {check} ({response.describe(path)})")


def compare_with_success(
    route: CheckedRoute, response: SiteProbeResult, *, is_healthy: bool
) -> Readiness:
    """Evaluate the response of a site whose previous version answered 2xx. Pure.

    401 and 403 may be a new login, so they pass. So does 404 if a health check passes.
    """
    result = evaluate_response(route, response)
    if response.status in _LOGIN_STATUSES or (
        is_healthy and response.status == HTTPStatus.NOT_FOUND
    ):
        return replace(result, is_worse=True)
    if resolve_redirect(route, response.final_path or route.root_path, response.location):
        answer = f"GET {route.root_path} redirects in a loop"
    elif response.status in _MISCONFIGURED_STATUSES:
        answer = response.describe(route.root_path)
    else:
        return result
    detail = f"fails the probe of {route.name} ({answer})"
    return Readiness(ReadinessState.FAILING, ReadinessEvidence.HTTP, detail, is_worse=True)


def _describe_missing_port(requirements: ReadinessRequirements, reachable: set[int]) -> str:
    """Return the first unmet port requirement: "port 80", "port 80 or 443", "any port", or ""."""
    if missing := requirements.ports - reachable:
        return f"port {min(missing)}"
    if requirements.one_of_ports and requirements.one_of_ports.isdisjoint(reachable):
        return f"port {' or '.join(map(str, sorted(requirements.one_of_ports)))}"
    return "any port" if requirements.needs_listener and not reachable else ""


def _make_port_not_ready(detail: str) -> Readiness:
    return Readiness(ReadinessState.STARTING, ReadinessEvidence.PORT, detail)


def _is_accepted(route: CheckedRoute, response: SiteProbeResult) -> bool:
    """Return whether the status is 2xx or 3xx for a check path, or else below 500."""
    return response.passes_check if route.check_path else response.is_healthy


async def _probe(address: ProbeAddress, route: CheckedRoute, workers: Workers) -> SiteProbeResult:
    """Probe the route's configured path, or its front page with its in-site redirects.

    Many front pages only redirect to a login page, which says little about the application. The
    result is an in-site redirect only if the redirects loop.
    """
    path = route.check_path or route.root_path
    response = await probe_address(address, route, path, RESPONSE_TIMEOUT_S, workers)
    visited = {path}
    for _ in range(0 if route.check_path else _MAX_REDIRECTS):
        path = resolve_redirect(route, path, response.location)
        if not path or path in visited:
            break
        visited.add(path)
        response = await probe_address(address, route, path, RESPONSE_TIMEOUT_S, workers)
        response = replace(response, final_path=path)
    return response


def resolve_redirect(route: CheckedRoute, path: str, location: str) -> str:
    """Return the path of the same route to which `path` redirects, or "". Pure."""
    if not location:
        return ""
    try:
        target = urlsplit(urljoin(f"https://{route.name}{path}", location))
    except ValueError:
        return ""
    if target.hostname != route.name or not target.path.startswith(route.root_path):
        return ""
    return f"{target.path}?{target.query}" if target.query else target.path
