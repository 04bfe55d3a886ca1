"""Find a failing replica by probing each directly; Caddy would pick an arbitrary one."""

import asyncio
from collections.abc import Sequence

from sampan.engine.containers.record import HEALTH_HEALTHY, Container
from sampan.engine.sites.checks import CheckedRoute, list_checked_routes, probe_container
from sampan.lib.concurrency.workers import Workers


def list_comparable(
    site: str, serving: Sequence[Container]
) -> list[tuple[Container, CheckedRoute]]:
    """Return the replicas to probe with their routes for this site, sorted by name.

    Omits replicas that are updating or not healthy, and routes that must not be probed.
    """
    replicas = []
    for container in sorted(serving, key=lambda member: member.name):
        health = container.state.health
        if container.replacement or (health and health.status != HEALTH_HEALTHY):
            continue
        routes = list_checked_routes(container)
        replicas += [(container, route) for route in routes if route.site == site]
    return [(container, route) for container, route in replicas if route.is_enabled]


async def find_failing_replica(
    replicas: Sequence[tuple[Container, CheckedRoute]],
    path: str,
    timeout_s: float,
    workers: Workers,
    *,
    is_check: bool,
) -> str:
    """Probe each replica at `path`.

    Return a message if some but not all fail, or else "". With `is_check`, a response must pass as
    a health check, and not only as a front page.
    """
    responses = await asyncio.gather(
        *(
            probe_container(container, route, path, timeout_s, workers)
            for container, route in replicas
        )
    )
    failures = []
    for (container, _), response in zip(replicas, responses, strict=True):
        if not (response.passes_check if is_check else response.is_healthy):
            failures.append(f"at its replica {container.name}, {response.describe(path)}")
    return "; ".join(failures) if len(failures) < len(replicas) else ""
