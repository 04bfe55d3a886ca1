"""Implements TaskController (swarm/agent/executor.py) for one task's container on this engine.

    prepare   image -> moving volumes -> network check -> payload files -> create the container
              (skipped if the container exists)
    start     the volumes' last changes -> started, unless it runs or ran already -> healthy, if it
              has a health check -> ready, if it has a domain or is atomic (readiness.py)
    wait      until the container exits; an unhealthy container is stopped
    drain     until its connections have finished (draining.py)
    shutdown  stop signal, grace period, kill       remove   container, its volumes, its files

A container belongs to the task whose name and id it carries. Every step inspects the current state
first, so it can be repeated after a crash.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import suppress

from msgspec import Struct, field

from sampan.daemon.containers import LifecycleOperations
from sampan.daemon.tasks.draining import drain_task
from sampan.daemon.tasks.file_renewal import list_stale, replace_files
from sampan.daemon.tasks.image_layers import LayerQuery
from sampan.daemon.tasks.images import SharedImages, finish_pull, parse_tagged
from sampan.daemon.tasks.payloads import Payload, PayloadFiles, render_payloads
from sampan.daemon.tasks.readiness import TaskReadiness, find_domain_port
from sampan.daemon.tasks.volumes import MovingVolumes
from sampan.engine.containers.record import HEALTH_UNHEALTHY, Container
from sampan.engine.containers.registry import ContainerRegistry, NoSuchContainer
from sampan.engine.containers.run.connect import NetworkConnector
from sampan.engine.definitions.containers import plan_from_definition
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.events import EngineEvent, EventLog
from sampan.errors import (
    Conflict,
    Internal,
    InvalidArgument,
    NotFound,
    NotModified,
    SampanError,
    Unavailable,
)
from sampan.lib.concurrency.workers import Workers, await_completion
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.linux.net.tcp_counters import count_accepted
from sampan.network.service import NodeNetworking
from sampan.oci.platform import host_platform, is_compatible
from sampan.registry import keychain
from sampan.registry.resolver import PullDenied
from sampan.swarm.agent import container_spec
from sampan.swarm.agent.container_spec import LABEL_PREFIX, PREDEFINED_NETWORKS, MountedFile
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.agent.executor import (
    UNHEALTHY_MESSAGE,
    DependencyNotReady,
    ObservedTask,
    TaskExited,
    TaskUsage,
)
from sampan.swarm.agent.templates import TemplateExpander
from sampan.swarm.model import BaselineRequest, ContainerStatus, Node, Task, TaskBaseline
from sampan.swarm.task_settings import has_readiness, is_atomic
from sampan.wire.services import PortConfig

log = logging.getLogger(__name__)

POLL_INTERVAL_S = 5.0  # polling interval, in case an event is lost


class TaskEngine(Struct, frozen=True, kw_only=True):
    """The parts of the engine that task controllers use."""

    lifecycle: LifecycleOperations
    containers: ContainerRegistry
    shared_images: SharedImages
    network: NodeNetworking
    connections: NetworkConnector
    events: EventLog
    files: PayloadFiles
    moving: MovingVolumes
    workers: Workers


def get_task_id(container: Container) -> str:
    """Return the ID of the container's task; "" unless it has the labeled task name.

    Labels of its image don't count.
    """
    labels = container.control_labels
    is_task = labels.get(f"{LABEL_PREFIX}.task.name") == container.name
    return labels.get(f"{LABEL_PREFIX}.task.id", "") if is_task else ""


class ContainerController(BaseComponent):
    """Runs one task's container. `node` returns this node as managers last sent it."""

    engine: TaskEngine
    task: Task
    node: Callable[[], Node]
    dependencies: Dependencies
    _renew_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    # --- prepare ----------------------------------------------------------------------------------

    async def prepare(self) -> None:
        """Fetch the task's image and volumes and create its container, unless it exists.

        Also writes its secrets and configs. Raises DependencyNotReady while a dependency is
        missing.
        """
        image = container_spec.get_container_spec(self.task).Image
        if self._find_container() is not None:
            return
        image_id = await self._pull(image)
        await self.engine.moving.fetch(self.task)
        await self._check_networks()
        request = container_spec.make_create_request(
            self.task,
            self.node(),
            log_driver=self.dependencies.log_driver,
            files=await self._write_payloads(),
        )
        creator = self.engine.lifecycle.creator
        if image_id:
            definition = ContainerDefinition(Name=self.task.name, ImageId=image_id, Request=request)
            await creator.create_all([await plan_from_definition(creator, definition)])
        else:
            await creator.create(request, name=self.task.name)

    async def _write_payloads(self) -> list[MountedFile]:
        """Write the task's secrets and configs. Raises PayloadMissing until they arrive."""
        return await self.engine.workers.run(
            self.engine.files.write, self.task.id, self._render_payloads()
        )

    def _render_payloads(self) -> list[Payload]:
        """Render the files of the task's secrets and configs, without writing them."""
        return render_payloads(
            self.task, self.dependencies, TemplateExpander(self.task, self.node())
        )

    async def _pull(self, image: str) -> str:
        """Fetch the image from other nodes, else its registry, else a manager.

        Returns the image id to run, or "" to run the image by its name. An image that is present is
        pulled again unless it is named by digest; a failed pull is logged. Raises NotFound with the
        registry's reason if the image is still missing.
        """
        has_id = bool(container_spec.get_container_spec(self.task).ImageID)
        if has_id and is_atomic(self.task):
            return await self._fetch_built(image)
        reference = parse_tagged(image)
        is_present = await self.engine.shared_images.has_image(image)
        if is_present and reference.digest is not None:
            return ""
        # Peers serve whatever the tag names now, which may differ from the task's image id.
        if (
            not is_present
            and not has_id
            and await self.engine.shared_images.fetch(self.task, reference)
        ):
            return ""
        credentials = self.dependencies.get_credentials(self.task.service_id)
        login = keychain.parse_auth_header(credentials or None)
        pull = self.engine.shared_images.puller.pull_reference(
            reference, platform=None, credentials=login
        )
        try:
            await finish_pull(pull)
        except SampanError as error:
            log.warning(
                fields("task.pull_failed", task=self.task.id, image=image, why=error.message)
            )
            if image_id := await self._fetch_by_id(image):
                return image_id
            await self.engine.shared_images.fetch_archive(self.task)
            if not await self.engine.shared_images.has_image(image):
                reason = error.message
                if isinstance(error, PullDenied) and not credentials:
                    reason += (
                        " (the service has no registry credentials: pass yours with "
                        "--with-registry-auth)"
                    )
                raise NotFound(f"image {image} can't be pulled: {reason}") from error
        return ""

    async def _fetch_built(self, name: str) -> str:
        """Return the task's image id once this node has that image, without asking a registry."""
        if image_id := await self._fetch_by_id(name):
            return image_id
        if await self.engine.shared_images.has_image(
            container_spec.get_container_spec(self.task).ImageID
        ):
            raise InvalidArgument(
                f"image {name} was built for another architecture: constrain the service with "
                "node.platform.arch, or deploy a multi-platform image from a registry"
            )
        raise NotFound(f"no manager has the deployed build of image {name}: deploy it again")

    async def _fetch_by_id(self, name: str) -> str:
        """Fetch the image with the task's image id from a manager, and return that id.

        Returns "" if the task has no id, if every manager has lost that image, or if the image is
        for another architecture. Raises Unavailable if a manager failed to send it.
        """
        image_id = container_spec.get_container_spec(self.task).ImageID
        if not image_id:
            return ""
        shared = self.engine.shared_images
        query = LayerQuery(image=image_id, task=self.task.id)
        failure = await shared.fetch_by_id(query, "" if is_atomic(self.task) else name)
        try:
            image = await self.engine.workers.run(shared.images.resolve, image_id)
        except NotFound as error:
            if failure:
                raise Unavailable(
                    f"image {name} can't be fetched from a manager: {failure}"
                ) from error
            log.warning(fields("task.image_id_gone", task=self.task.id, image=name, id=image_id))
            return ""
        return image_id if is_compatible(image.spec.platform, host_platform()) else ""

    async def _check_networks(self) -> None:
        """Raise DependencyNotReady unless this node has the task's networks and IPv4 addresses."""
        network = self.engine.network
        for attachment in self.task.networks:
            name = attachment.network_id
            if name in PREDEFINED_NETWORKS:
                continue
            try:
                await network.get(name)
            except NotFound as error:
                raise DependencyNotReady(f"network {name} isn't on this node yet") from error
            address = next((text for text in attachment.addresses if ":" not in text), "")
            if address and not await network.is_address_assigned(name, address.partition("/")[0]):
                raise DependencyNotReady(
                    f"network {name} doesn't have the task's address on this node yet"
                )

    # --- start, wait ------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start the task's container, and wait until it is healthy and ready.

        First claims its moving volumes. A container is never started twice. Raises
        DependencyNotReady for a missing dependency, Internal if the start fails, TaskExited if the
        container fails, and Conflict if it is not ready in time.
        """
        container = self._get_container()
        if not container.state.started_ns:
            await self._check_networks()
            initial_payloads = self._render_payloads()
            await self._write_payloads()  # the files do not survive a daemon restart
            await self.engine.moving.take_over(self.task)
            try:
                await self.engine.lifecycle.starter.start(container.id)
            except NotModified:
                pass  # already started
            except SampanError as error:
                raise Internal(f"starting container failed: {error.message}") from error
            if self._render_payloads() != initial_payloads:
                await self.update_files()
        if has_readiness(self.task):
            await self._await_ready()
        await self._wait_for_state(until_healthy=True)

    async def _await_ready(self) -> None:
        """Wait until the container is ready. Otherwise stop it, and raise with its last log lines.

        Outside an update, an exit with status 0 is no failure.
        """
        watch = self._make_watch()
        try:
            await watch.await_ready(self._get_container())
        except Conflict as error:
            container = self._get_container()
            state = container.state
            if not (state.running or state.exit_code or self.task.baseline):
                return
            failure = await watch.explain_failure(container, error.message)
            await self.shutdown()
            raise failure from error

    async def measure_baseline(self, request: BaselineRequest) -> TaskBaseline:
        """Return the ports and the sites that the container serves."""
        return await self._make_watch().measure_baseline(self._get_container(), request)

    def _make_watch(self) -> TaskReadiness:
        return TaskReadiness.for_task(self.engine.lifecycle.get_replacer().watch, self.task)

    async def wait(self) -> None:
        """Wait for the container to exit; stop it if unhealthy. Raises TaskExited on failure."""
        await self._wait_for_state(until_healthy=False)

    async def _wait_for_state(self, *, until_healthy: bool) -> None:
        """Wait until the container exits or, if requested, is healthy. Stop it if unhealthy.

        Raises TaskExited for a non-zero exit status or an unhealthy container.
        """
        cause = ""
        with self.engine.events.subscribe() as events:
            while True:
                container = self._get_container()
                state = container.state
                if not state.running:
                    if state.exit_code or cause:
                        raise TaskExited(state.exit_code, cause)
                    return
                if state.health is not None and state.health.status == HEALTH_UNHEALTHY:
                    cause = UNHEALTHY_MESSAGE
                    await self.shutdown()
                    continue
                if until_healthy and (state.health is None or state.health.status == "healthy"):
                    return
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await _wait_for_event(events, container.id)

    async def measure_usage(self) -> TaskUsage:
        """Return the container's total CPU time and its count of accepted connections."""
        container = self._get_container()
        samples = self.engine.lifecycle.stats.stream(container.id, follow=False, one_shot=True)
        cpu_ns = sum([sample.cpu_stats.cpu_usage.total_usage async for sample in samples])
        accepted = await self.engine.workers.run(count_accepted, container.state.pid)
        return TaskUsage(cpu_ns, accepted)

    # --- new secrets and configs ------------------------------------------------------------------

    async def update_files(self) -> None:
        """Update the container's stale secrets and configs, and send their signals.

        Does nothing unless the container runs. A started update completes even if cancelled.
        """
        async with self._renew_lock:
            container = self._find_container()
            if container is not None and container.state.running:
                await await_completion(asyncio.ensure_future(self._renew(container)))

    async def _renew(self, container: Container) -> None:
        """Replace a running container's stale secret and config files, and signal it.

        Signals are saved before the files are replaced, so a retry after a crash still sends them.
        Each signal is sent once, and a replacement is logged.
        """
        payloads = self._render_payloads()
        pid = container.state.pid
        payload_files = self.engine.files
        run = self.engine.workers.run
        changed = await run(list_stale, pid, payloads)
        signals = await run(payload_files.load_signals, self.task.id)
        if changed:
            files = await run(payload_files.write, self.task.id, payloads)
            new_signals = (payloads[index].signal for index in changed)
            signals = list(dict.fromkeys(filter(None, (*signals, *new_signals))))
            await run(payload_files.save_signals, self.task.id, signals)
            await run(replace_files, pid, [files[index] for index in changed])
            log.info(fields("task.files_renewed", task=self.task.id, count=len(changed)))
        for name in signals:
            await self.engine.lifecycle.stopper.kill(container.id, name)
        if signals:
            await run(payload_files.save_signals, self.task.id, ())

    # --- end --------------------------------------------------------------------------------------

    async def drain(self, task: Task) -> None:
        """Let the container finish its connections, if it is running."""
        container = self._find_container()
        if container is not None and container.state.status == "running":
            updates = self.engine.lifecycle.get_replacer()
            await drain_task(task, container, updates, self.engine.network)

    async def shutdown(self) -> None:
        """Stop the container with the task's grace period, if it is running."""
        container = self._find_container()
        if container is None or not container.state.running:
            return
        grace_s = container_spec.get_stop_grace_s(self.task)
        with suppress(NotModified, NoSuchContainer):
            await self.engine.lifecycle.stopper.stop(container.id, grace_s)

    async def remove(self) -> None:
        """Force-remove the container, its anonymous volumes, and its secrets and configs."""
        container = self._find_container()
        if container is not None:
            with suppress(NoSuchContainer):
                await self.engine.lifecycle.remover.remove(container.id, force=True, volumes=True)
        await self.engine.workers.run(self.engine.files.remove, self.task.id)

    async def observe(self) -> ObservedTask:
        """Return the container's id, pid, exit code and host ports, if it exists."""
        container = self._find_container()
        if container is None:
            return ObservedTask()
        state = container.state
        status = ContainerStatus(
            container_id=container.id, pid=max(0, state.pid), exit_code=state.exit_code
        )
        ports = tuple(self._list_host_ports(container))
        return ObservedTask(status, ports, find_domain_port(self.task, container))

    def _list_host_ports(self, container: Container) -> list[PortConfig]:
        """Return the task's host-mode ports with their numbers; omit unallocated ports."""
        host_ports = {
            (port.proto, port.container_port): port.host_port
            for port in container.ports
            if port.host_port
        }
        return [
            PortConfig(
                Name=port.Name,
                Protocol=port.Protocol or "tcp",
                TargetPort=port.TargetPort,
                PublishedPort=host_ports[port.Protocol or "tcp", port.TargetPort],
                PublishMode="host",
            )
            for port in container_spec.list_host_ports(self.task)
            if (port.Protocol or "tcp", port.TargetPort) in host_ports
        ]

    # --- the container ----------------------------------------------------------------------------

    def _find_container(self) -> Container | None:
        """Return the task's container. Raises InvalidArgument if another one has its name."""
        container = self.engine.containers.find(self.task.name)
        if container is None or container.name != self.task.name:
            return None
        if get_task_id(container) != self.task.id:
            raise InvalidArgument(f"the container name {self.task.name} is taken")
        return container

    def _get_container(self) -> Container:
        """Return the task's container, or raise NoSuchContainer."""
        container = self._find_container()
        if container is None:
            raise NoSuchContainer(self.task.name)
        return container


async def _wait_for_event(events: AsyncIterator[EngineEvent], identifier: str) -> None:
    """Wait for the next event of this container, forever if the stream ends."""
    async for event in events:
        if event.actor_id == identifier and event.type == "container":
            return
    await asyncio.get_running_loop().create_future()
