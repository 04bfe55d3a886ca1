"""The Compose side of an adoption: suspend a project, and then remove or restore it.

A suspended project keeps its stopped containers, and with them its history and images. They have no
restart policy, so a reboot cannot start them. Its jobs and networks are removed, because the stack
needs the networks' names. `suspend` may be interrupted anywhere; `remove` and `restore` are
idempotent.
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from sampan.daemon.containers import LifecycleOperations
from sampan.daemon.jobs import JobAccess
from sampan.engine.containers.kinds import JOB_RUN, PROJECT_LABEL, SERVICE_LABEL, TASK
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.definitions.model import JobDefinition
from sampan.engine.jobs.store import JobStore
from sampan.engine.networks import LocalNetworks
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotFound, NotModified, SampanError
from sampan.lib.ids import shorten_id
from sampan.network.model import LocalNetwork
from sampan.wire.containers import RestartSettings
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.extensions.stack_labels import STACK
from sampan.wire.projects.deploys import ChangeEvent

POLL_INTERVAL_S = 0.2
START_RETRY_S = 15  # the routing mesh may still hold a published port
HEALTH_WAIT_S = 120

Report = Callable[[ChangeEvent], None]


class SuspendedProject(Struct, frozen=True, kw_only=True):
    """The state that `restore` needs. It is stored, so new fields need defaults."""

    name: str
    policies: dict[str, RestartSettings]  # by container ID
    running: list[str]
    networks: list[LocalNetwork]
    jobs: list[JobDefinition]
    volumes: dict[str, str]  # the new names of anonymous volumes


class ProjectHandover(ContainerOperation, kw_only=True):
    lifecycle: LifecycleOperations
    networks: LocalNetworks
    volumes: Volumes
    jobs: JobAccess
    job_store: JobStore

    async def describe(self, name: str, volumes: Mapping[str, str]) -> SuspendedProject:
        """Return the project's state. Raises Conflict unless its volumes can get the new names."""
        containers = [
            container
            for container in self.registry.list()
            if container.project == name and container.kind is not JOB_RUN
        ]
        mounted = {mount.name for container in containers for mount in container.mounts}
        for old_name, new_name in volumes.items():
            if old_name not in mounted or await self._has_volume(new_name):
                raise Conflict(f"the volumes of {name} have changed: deploy again")
        return SuspendedProject(
            name=name,
            policies={container.id: container.host.RestartPolicy for container in containers},
            running=[container.id for container in containers if container.state.running],
            networks=[
                network
                for network in await self.networks.service.list()
                if network.scope == "local" and network.labels.get(PROJECT_LABEL) == name
            ],
            jobs=[
                JobDefinition(Name=stored.job.name, Spec=stored.job.spec, Paused=stored.job.paused)
                for stored in await self.workers.run(self.job_store.load)
                if stored.job.spec and not stored.removal
                if stored.job.spec.labels.get(PROJECT_LABEL) == name
            ],
            volumes=dict(volumes),
        )

    async def suspend(self, project: SuspendedProject, report: Report) -> None:
        for job in project.jobs:
            await self.jobs.put(job.Name, None)
        containers = self._list_containers(project)
        for container in containers:
            await self.registry.update(
                container.id, partial(_set_policy, RestartSettings(Name="no"))
            )
        for stage in reversed(_list_stages(containers)):
            await asyncio.gather(*(self._stop(container, report) for container in stage))
        for network in project.networks:
            await self.networks.remove(network.id)
        for old_name, new_name in project.volumes.items():
            await self.volumes.rename(old_name, new_name, is_replaced=True)

    async def remove(self, project: SuspendedProject, report: Report) -> None:
        """Remove the containers, but none of their volumes."""
        for container in self._list_containers(project):
            with suppress(NotFound):
                await self.lifecycle.remover.remove(container.id, force=True)
            report(_make_event(container, "Removed"))

    async def has_stack_objects(self, project: SuspendedProject) -> bool:
        """Return whether this node still has a task of the stack, or a network in the way."""
        tasks = [container for container in self.registry.list() if container.kind is TASK]
        if any(task.explicit_labels.get(STACK) == project.name for task in tasks):
            return True
        names = {network.name for network in project.networks}
        networks = await self.networks.service.list()
        return any(network.scope != "local" and network.name in names for network in networks)

    async def restore(self, project: SuspendedProject, report: Report) -> list[str]:
        """Undo `suspend`, and return the names of the containers that don't run again."""
        for old_name, new_name in project.volumes.items():
            if await self._has_volume(new_name) and not await self._has_volume(old_name):
                await self.volumes.rename(new_name, old_name)
        existing = await self._map_network_ids()
        for network in project.networks:
            if network.name not in existing:
                await self.networks.recreate(network, network.name)
        network_ids = await self._map_network_ids()
        containers = self._list_containers(project)
        for container in containers:
            await self.registry.update(container.id, partial(_set_network_ids, network_ids))
            policy = project.policies[container.id]
            await self.registry.update(container.id, partial(_set_policy, policy))
        for stage in _list_stages(containers):
            stopped = [container for container in stage if container.id in project.running]
            await asyncio.gather(*(self._start(container, report) for container in stopped))
        for job in project.jobs:
            await self.jobs.restore(job)
        current = {identifier: self.registry.find(identifier) for identifier in project.running}
        return [
            container.name if container else shorten_id(identifier)
            for identifier, container in current.items()
            if not (container and container.state.pid)
        ]

    def _list_containers(self, project: SuspendedProject) -> list[Container]:
        return [container for container in self.registry.list() if container.id in project.policies]

    async def _has_volume(self, name: str) -> bool:
        return await self.workers.run(self.volumes.store.find, name) is not None

    async def _map_network_ids(self) -> dict[str, str]:
        return {network.name: network.id for network in await self.networks.service.list()}

    async def _stop(self, container: Container, report: Report) -> None:
        report(_make_event(container, "Stopping", "working"))
        with suppress(NotModified, NotFound):
            await self.lifecycle.stopper.stop(container.id)
        report(_make_event(container, "Stopped"))

    async def _start(self, container: Container, report: Report) -> None:
        """Start the container and wait for its health check, for the sake of its dependents."""
        report(_make_event(container, "Starting", "working"))
        started_s = time.monotonic()
        while True:
            try:
                with suppress(NotModified):
                    await self.lifecycle.starter.start(container.id)
                break
            except SampanError as error:
                if time.monotonic() - started_s > START_RETRY_S:
                    report(_make_event(container, f"Error: {error.message}", "error"))
                    return
                await asyncio.sleep(1)
        while time.monotonic() - started_s < HEALTH_WAIT_S:
            current = self.registry.find(container.id)
            health = current.state.health if current and current.state.running else None
            if health is None or health.status != "starting":
                break
            await asyncio.sleep(POLL_INTERVAL_S)
        report(_make_event(container, "Started"))


def _make_event(container: Container, text: str, phase: str = "done") -> ChangeEvent:
    return ChangeEvent(Subject=f"Container {container.name}", Text=text, Phase=phase)


def _set_policy(policy: RestartSettings, container: Container) -> Container:
    return replace(container, host=replace(container.host, RestartPolicy=policy))


def _set_network_ids(network_ids: Mapping[str, str], container: Container) -> Container:
    networks = {
        name: replace(membership, network_id=network_ids.get(name, membership.network_id))
        for name, membership in container.networks.items()
    }
    return replace(container, networks=networks)


def _list_dependencies(container: Container) -> list[str]:
    entries = container.labels.get(f"{COMPOSE_PREFIX}depends_on", "").split(",")
    return [entry.partition(":")[0] for entry in entries]


def _list_stages(containers: Sequence[Container]) -> list[list[Container]]:
    """Group the containers so that each stage depends only on earlier stages."""
    stages = []
    pending = list(containers)
    while pending:
        services = {container.labels.get(SERVICE_LABEL) for container in pending}
        stage = [
            container for container in pending if services.isdisjoint(_list_dependencies(container))
        ]
        stages.append(stage or pending)  # containers of different releases can form a cycle
        pending = [container for container in pending if container not in stages[-1]]
    return stages
