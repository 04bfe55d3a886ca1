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
_MAX_REDIRECTS = 3
_STARTING_STATUSES = frozenset({0, 502, 503, 504})  # 0: no response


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


def list_listening_ports(pid: int) -> frozenset[int]:
    """Return the TCP ports on which others can reach a process's network namespace. Blocks."""
    listeners = list_tcp_listeners(pid)
    return frozenset(listener.port for listener in listeners if not listener.is_loopback)


async def probe_baseline(
    address: ProbeAddress, routes: Sequence[CheckedRoute], workers: Workers
) -> frozenset[str]:
    """Return the sites (`CheckedRoute.site`) whose probes the old container passes.

    An error status gets up to three attempts; a missing response gets one.
    """

    async def passes(route: CheckedRoute) -> bool:
        for _ in range(_BASELINE_ATTEMPTS):
            response = await _probe(address, route, workers)
            if _is_accepted(route, response) or not response.status:
                break
            await asyncio.sleep(_BASELINE_RETRY_DELAY_S)
        return _is_accepted(route, response)

    probes = select_probes(routes, baseline=[route.site for route in routes])
    results = await asyncio.gather(*map(passes, probes))
    return frozenset(route.site for route, passed in zip(probes, results, strict=True) if passed)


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

    Returns the first result that is not ready, or else the last result.
    """
    listeners = await workers.run(list_tcp_listeners, target.pid)
    result = evaluate_listeners(target, requirements, listeners)
    for route in requirements.probes:
        if not result.is_ready:
            break
        result = evaluate_response(route, await _probe(target.address, route, workers))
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
    """Probe the route's configured path, or its front page with up to three in-site redirects.

    Many front pages only redirect to a login page, which says little about the application.
    """
    path = route.check_path or route.root_path
    response = await probe_address(address, route, path, RESPONSE_TIMEOUT_S, workers)
    for _ in range(0 if route.check_path else _MAX_REDIRECTS):
        path = resolve_redirect(route, path, response.location)
        if not path:
            break
        response = await probe_address(address, route, path, RESPONSE_TIMEOUT_S, workers)
        response = replace(response, final_path=path)
    return response


def resolve_redirect(route: CheckedRoute, path: str, location: str) -> str:
    """Return the other path of the same route to which `path` redirects, or "". Pure."""
    try:
        target = urlsplit(urljoin(f"https://{route.name}{path}", location))
    except ValueError:
        return ""
    if target.hostname != route.name or not target.path.startswith(route.root_path):
        return ""
    next_path = f"{target.path}?{target.query}" if target.query else target.path
    return "" if next_path == path else next_path
