"""Collect the evidence that a running copy works, with the readiness check that updates use.

A copy is compared with its original, if the original is running on this engine: the copy must
listen on one of the published ports that the original listens on, and answer the domains that the
original answers. Without a running original, all published ports and domains count.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import TypeVar

from msgspec import Struct

from sampan.backup_worker.restore_test.copies import make_copy_name
from sampan.client.api import Client
from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.domains.routes import list_tcp_ports
from sampan.engine.readiness.check import (
    ProbeTarget,
    Readiness,
    ReadinessRequirements,
    check_readiness,
    probe_baseline,
    select_probes,
)
from sampan.engine.sites.checks import CheckedRoute, ProbeAddress, add_checks
from sampan.lib.concurrency.workers import Workers
from sampan.linux.net.listeners import list_listening_ports
from sampan.network.model import HOST
from sampan.wire import codec
from sampan.wire.container_views import StateView, SummaryNetworks
from sampan.wire.containers import ContainerConfig
from sampan.wire.extensions.domain_routes import read_routes
from sampan.wire.extensions.labels import BACKUP_DUMP, read_labels

Result = TypeVar("Result")


class _InspectedContainer(codec.Wire, frozen=True, kw_only=True):
    State: StateView
    Config: ContainerConfig
    NetworkSettings: SummaryNetworks


class CopyEvidence(Struct, frozen=True):
    """The result of checking a copy that has started and is still running.

    `detail` is the evidence, or the reason why the copy is not verified. `failed_check` means that
    there was a port or a domain to check, and the copy did not pass.
    """

    is_verified: bool
    detail: str
    failed_check: bool = False


def plan_requirements(client: Client, definition: ContainerDefinition) -> ReadinessRequirements:
    """Return the readiness requirements of the container's copy, which must already exist.

    Sends probes to the original if it is running. If the original answers no domain and has no open
    port, health check or dump, all domains count.
    """
    # Includes the image's exposed ports.
    config = _inspect(client, make_copy_name(definition.Name)).Config
    host = definition.Request.HostConfig
    labels = read_labels(definition.Request.Labels)
    routes = add_checks(read_routes(labels, list_tcp_ports(config, host)), labels)
    all_probes = select_probes(routes, baseline=[route.site for route in routes])
    requests = list_port_requests(config, host)
    ports = {request.container_port for request in requests if request.proto == "tcp"}
    # An open port is no evidence for a domain that could be probed instead.
    ports |= {route.port for route in routes} - {probe.port for probe in all_probes}

    original = _find_running(client, definition.Name)
    if original is None:
        return ReadinessRequirements(one_of_ports=frozenset(ports), probes=all_probes)
    ports &= list_listening_ports(original.State.Pid)
    probes = _select_answered_probes(_find_address(original, definition), routes)
    has_other_evidence = ports or original.State.Health or labels.get(BACKUP_DUMP)
    if not probes and not has_other_evidence:  # the original may have broken since the backup
        probes = all_probes
    return ReadinessRequirements(one_of_ports=frozenset(ports), probes=probes)


def check_copy(
    client: Client, definition: ContainerDefinition, requirements: ReadinessRequirements
) -> Readiness:
    """Check the readiness of the container's copy once. A probe may take ten seconds."""
    copy = _inspect(client, make_copy_name(definition.Name))
    health = copy.State.Health.Status if copy.State.Health else ""
    target = ProbeTarget(copy.State.Pid, _find_address(copy, definition), health)
    return _run_sync(lambda workers: check_readiness(target, requirements, workers))


def _select_answered_probes(
    address: ProbeAddress, routes: list[CheckedRoute]
) -> list[CheckedRoute]:
    """Probe the routes at `address`, and return the probes that a copy must pass."""
    return select_probes(
        routes, _run_sync(lambda workers: probe_baseline(address, routes, workers))
    )


def _inspect(client: Client, name: str) -> _InspectedContainer:
    return codec.convert(client.get(f"/containers/{name}/json"), _InspectedContainer)


def _find_running(client: Client, name: str) -> _InspectedContainer | None:
    body = client.find(f"/containers/{name}/json")
    if body is None:
        return None
    container = codec.convert(body, _InspectedContainer)
    return container if container.State.Status == "running" else None


def _find_address(container: _InspectedContainer, definition: ContainerDefinition) -> ProbeAddress:
    """Return the address at which to probe the original container or its copy.

    This is its first IP address, or loopback if it has none or is defined with the host's network.
    """
    netns = f"/proc/{container.State.Pid}/ns/net"
    # On the host's network the proxy connects to loopback, so the program may listen only there.
    if definition.Request.HostConfig.NetworkMode != HOST:
        for endpoint in container.NetworkSettings.Networks.values():
            if endpoint.IPAddress:
                return ProbeAddress(netns, endpoint.IPAddress)
    return ProbeAddress(netns)


def _run_sync(check: Callable[[Workers], Awaitable[Result]]) -> Result:
    async def run_with_workers() -> Result:
        with closing(Workers()) as workers:
            return await check(workers)

    return asyncio.run(run_with_workers())
