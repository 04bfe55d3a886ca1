"""Apply one server's readiness check (engine/updates/readiness.py) to a swarm task.

    a task of an update   serves what its baseline served: ports, and HTTP answers of its domains
    any other task        is healthy and listens on its domains' ports; it gets no HTTP probe

swarm/task_settings.py says which tasks are checked, and swarm/orchestrator/baseline.py how the
baseline reaches them.
"""

from typing import Self

from msgspec.structs import asdict, replace

from sampan.engine.containers.record import HEALTH_HEALTHY, Container
from sampan.engine.containers.update_policy import ReplacePolicy, read_policy
from sampan.engine.domains.routes import list_tcp_ports
from sampan.engine.readiness.check import (
    Readiness,
    ReadinessRequirements,
    probe_baseline,
    select_probes,
)
from sampan.engine.readiness.peers import has_outgoing_connection
from sampan.engine.sites.checks import add_checks, find_probe_address
from sampan.engine.updates.readiness import ReadinessWatch, list_successful
from sampan.engine.updates.requirements import ServingBaseline
from sampan.errors import Conflict, SampanError
from sampan.lib.go.goduration import format_duration
from sampan.swarm.agent.executor import TaskExited
from sampan.swarm.model import BaselineRequest, Task, TaskBaseline
from sampan.swarm.orchestrator.policies import get_protocol
from sampan.swarm.task_settings import has_domain, read_durations_ns, read_settings
from sampan.wire.extensions.domain_routes import DomainRoute, choose_default_port, read_routes
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_CHECK


def list_task_routes(task: Task, container: Container) -> list[DomainRoute]:
    return read_routes(read_settings(task), list_tcp_ports(container.config, container.host))


def find_domain_port(task: Task, container: Container) -> int:
    """Return the port for the task's domains that name no port; 0 without a domain."""
    tcp_ports = list_tcp_ports(container.config, container.host)
    return choose_default_port(tcp_ports) if has_domain(task) else 0


def _list_baseline_routes(
    task: Task, container: Container, request: BaselineRequest
) -> list[DomainRoute]:
    """Return the next version's routes as this task serves them.

    A task outlives the renaming of its domain, so it may serve names that are not in its labels.
    """
    own_routes = {route.location: route for route in list_task_routes(task, container)}
    own_ports = {route.port for route in own_routes.values()}
    labels = read_settings(task) | {DOMAIN: request.domain}
    next_routes = read_routes(labels, list_tcp_ports(container.config, container.host))
    routes = [own_routes.get(route.location, route) for route in next_routes]
    return [route for route in routes if route.port in own_ports]


def read_task_policy(task: Task) -> ReplacePolicy:
    """Return the task's update settings.

    The monitor period is 0 where it would only prolong an outage: in a stop-first update, and
    outside an update if a domain's port shows that the task is up.
    """
    durations_ns = read_durations_ns(task)
    policy = read_policy({key: format_duration(value) for key, value in durations_ns.items()})
    is_monitored = task.baseline.is_start_first if task.baseline else not has_domain(task)
    return policy if is_monitored else replace(policy, monitor_s=0.0)


def derive_task_requirements(task: Task, routes: list[DomainRoute]) -> ReadinessRequirements:
    """Return what a task must do to get traffic. Pure."""
    domain_ports = {route.port: route.name for route in reversed(routes)}
    baseline = task.baseline
    if baseline is None:
        return ReadinessRequirements(ports=frozenset(domain_ports), domain_ports=domain_ports)
    ports = task.endpoint.ports if task.endpoint else ()
    published = frozenset(port.TargetPort for port in ports if get_protocol(port) == "tcp")
    checked = add_checks(routes, read_settings(task))
    sites = [route.site for route in checked] if baseline.sites is None else baseline.sites
    return ReadinessRequirements(
        ports=published.intersection(baseline.ports).union(domain_ports),
        needs_listener=bool(baseline.ports),
        domain_ports=domain_ports,
        probes=select_probes(checked, sites),
        successful_sites=baseline.successful_sites,
    )


class TaskReadiness(ReadinessWatch, kw_only=True):
    """A readiness watch that takes its settings and requirements from a task."""

    task: Task

    @classmethod
    def for_task(cls, watch: ReadinessWatch, task: Task) -> Self:
        return cls(**asdict(watch), task=task)

    async def measure_baseline(
        self, container: Container, request: BaselineRequest
    ) -> TaskBaseline:
        """Return the ports and the sites that the task serves now."""
        ports = (await self.observe(container, is_rollback=False)).ports
        routes = _list_baseline_routes(self.task, container, request)
        checked = add_checks(routes, {DOMAIN_CHECK: request.check})
        statuses = await probe_baseline(find_probe_address(container), checked, self.workers)
        return TaskBaseline(
            request_id=request.id,
            ports=tuple(sorted(ports)),
            sites=tuple(statuses),
            successful_sites=list_successful(statuses),
        )

    async def explain_failure(self, container: Container, reason: str) -> SampanError:
        """Return the task's error. Its first line, which alerts quote, has no container output."""
        state = container.state
        evidence = (await self.excerpts.describe(container)).removeprefix("; ")
        lines = [f"task {reason}", *evidence.splitlines()]
        if not state.running:
            lines[0] = "it exited before it was ready"
        elif state.health and state.health.status != HEALTH_HEALTHY:
            lines.insert(0, "task didn't pass its health check in time")
        text = "\n".join("".join(filter(str.isprintable, line)) for line in lines if line)
        has_crashed = not state.running and state.exit_code
        return TaskExited(state.exit_code, text) if has_crashed else Conflict(text)

    def _counts_as_up(self, result: Readiness) -> bool:
        """Without a domain to probe, monitor a task from the time at which it listens.

        Servers such as gunicorn listen before they load the application, which may then crash.
        """
        return result.is_ready or has_domain(self.task)

    def _read_policy(self, container: Container) -> ReplacePolicy:
        return read_task_policy(self.task)

    def _derive_requirements(
        self, owner: Container, baseline: ServingBaseline
    ) -> ReadinessRequirements:
        return derive_task_requirements(self.task, list_task_routes(self.task, owner))

    async def _is_logging_progress(self, container: Container, since_ns: int) -> bool:
        """Count log output, except in a stop-first update of a task that talks to no server.

        The files of a database on another node can't show that the task is migrating it.
        """
        if not await self._read_last_line(container, since_ns):
            return False
        if self.task.baseline is None or self.task.baseline.is_start_first:
            return True
        return await self.workers.run(has_outgoing_connection, container)
