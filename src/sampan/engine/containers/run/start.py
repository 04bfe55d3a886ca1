"""Starting a container, and supervising it until it exits.

    resources (root, networks, monitor, volumes: concurrently) -> files and config.json
    -> waiting clients connected -> process launched -> state committed -> event `start`

If a step fails, the earlier steps are undone and the error is saved in the container's state. After
a crash, the task directory reveals a partial start: a live monitor is adopted, and anything else is
cleaned up (`restore.py`). A start continues if the client disconnects.
"""

import logging
from collections.abc import Collection
from contextlib import AsyncExitStack, suppress
from functools import partial

from sampan.engine.causes import RESTART_POLICY, caused_by
from sampan.engine.containers import transitions
from sampan.engine.containers.claims.claims import DataNotRestored
from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run import dependencies
from sampan.engine.containers.run.deletion import ContainerDeleter
from sampan.engine.containers.run.exits import ExitHandler
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.containers.run.restart_policy import RestartManager
from sampan.engine.containers.run.run_resources import AcquiredResources, RunResources
from sampan.engine.containers.run.starts import StillStarting
from sampan.engine.containers.spec.bundle import BundleWriter
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.errors import (
    Conflict,
    Internal,
    InvalidArgument,
    NotModified,
    SampanError,
    SystemFailed,
)
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.spans import span
from sampan.network.overlay.attacher import AddressPending
from sampan.runtime.restart import RestartDecision
from sampan.runtime.task import ContainerTask
from sampan.runtime.task_spec import LaunchFailed

log = logging.getLogger(__name__)

START_FAILED_EXIT_CODE = 128  # for start failures that are not caused by the command
MANAGER_RETRY_DELAY_S = 1.0  # between address requests to a swarm manager
RESTORE_POLL_S = 1.0  # between the attempts of a restart policy whose data is not restored yet
DEPENDENCY_START_TIMEOUT_S = 1.0  # how long to wait for a dependency's start to be requested


class CommandNotStarted(InvalidArgument):
    """The command was not found (127) or can't be invoked (126)."""


class ContainerStarter(ContainerOperation, kw_only=True):
    hub: AttachHub
    resources: RunResources
    bundles: BundleWriter
    exits: ExitHandler
    deleter: ContainerDeleter
    restarts: RestartManager
    probes: HealthChecks

    async def start(self, name_or_id: str) -> None:
        """Wait for data claims, cancel a pending restart, start the container and publish `start`.

        Once begun, the start continues even if the caller is cancelled. A failed launch is saved in
        the record, and removes an AutoRemove container.

        Raises NoSuchContainer, NotModified (running or being updated), Conflict (paused, being
        removed or data not restored), CommandNotStarted, and mount and network errors.
        """
        container = self.registry.get(name_or_id)
        if self.claims.is_blocked(container):
            _check_startable(container)  # fail now instead of waiting for the claim
        # `_start` marks it too, to outlast a cancellation.
        async with self.claims.admit_start(container):
            self.restarts.cancel(container.id)
            await self.background.run_to_completion(self._start(container.id), what="start")

    async def _start(self, identifier: ContainerId) -> None:
        """Do a user's start under the lifecycle lock, tracked as a start in progress.

        Waits briefly for dependencies, and resets the stop request and the restart count. Raises
        NotModified (running or being updated), Conflict, and the errors of `_launch`.
        """
        with self.live.starts.track(identifier):
            async with self.registry.lock(identifier):
                container = self.registry.get(identifier)
                _check_startable(container)
                if self.claims.is_superseded(container):
                    raise NotModified(f"container {identifier} is being updated")
                await self._wait_for_dependencies(container)
                await self._launch(transitions.mark_start_requested(container), by_user=True)

    async def _wait_for_dependencies(self, container: Container) -> None:
        """Wait briefly for the containers that this one needs: clients start them in any order.

        For each stopped dependency, waits up to `DEPENDENCY_START_TIMEOUT_S` for its start to
        begin, and then for that start to end. A timeout is not an error.
        """
        starts = self.live.starts
        for dependency in self._list_stopped_dependencies(container):
            await starts.wait_until(
                partial(self._is_starting_or_running, dependency.id), DEPENDENCY_START_TIMEOUT_S
            )
            with suppress(StillStarting):
                await starts.wait_for_start(dependency.id)

    def _is_starting_or_running(self, identifier: ContainerId) -> bool:
        """Return whether the container is being started or has a process already."""
        container = self.registry.find(identifier)
        return identifier in self.live.starts or bool(container and container.state.pid)

    def _list_stopped_dependencies(self, container: Container) -> Collection[Container]:
        """List the stopped containers that this one must wait for; none if an id is ambiguous."""
        try:
            return dependencies.list_stopped_dependencies(container, self.registry.find)
        except InvalidArgument:  # an ambiguous ID, which the start will report
            return ()

    async def _restart_by_policy(self, identifier: ContainerId) -> RestartDecision | None:
        """Start a container for its restart policy; return a retry decision if that fails.

        Waits for data claims. Returns None after a start, and without one if the container is in an
        update, or was stopped, started or removed meanwhile.
        """
        candidate = self.registry.find(identifier)
        if candidate is None or not candidate.state.restarting:
            return None
        async with self.claims.admit_start(candidate), self.registry.lock(identifier):
            container = self.registry.find(identifier)
            if container is None or not container.state.restarting or container.state.pid:
                return None
            if container.replacement or self.claims.is_superseded(container):
                return None  # its update decides what runs next
            try:
                await self._launch(container, by_user=False)
            except SampanError as error:
                return await self._plan_retry(container, error)
        return None

    async def _plan_retry(self, previous: Container, error: SampanError) -> RestartDecision:
        """Decide whether to retry a failed start, log it, and mark the container as restarting.

        The failure counts as an immediate exit, unless the start only waits for a dependency or a
        swarm manager; those are always retried. The mark is set in memory, and only if a retry
        follows. A repeated error is logged at debug level.
        """
        identifier = previous.id
        attempts = 0
        container = self.registry.get(identifier)
        if self._has_pending_dependencies(identifier):  # a dependency has just exited again
            decision = RestartDecision(True, 0.0, "awaits another container")
        elif isinstance(error, AddressPending):
            decision = RestartDecision(True, MANAGER_RETRY_DELAY_S, "awaits a manager of the swarm")
        else:
            attempts = 1
            decision = self.restarts.decide(
                container, exit_code=container.state.exit_code, now_ns=container.state.started_ns
            )
        is_new = previous.state.error != error.message
        log.log(
            logging.WARNING if is_new else logging.DEBUG,
            fields(
                "container.restart_failed",
                id=identifier,
                why=error.message,
                next_s=decision.delay_s if decision.restart else None,
            ),
        )
        if decision.restart:
            await self.registry.update_in_memory(
                identifier, partial(transitions.mark_restarting, attempts=attempts)
            )
        return decision

    async def _launch(self, container: Container, *, by_user: bool) -> None:
        """Acquire a run's resources, start the container, publish `start` and supervise it.

        Also rewrites /etc/hosts of the containers that link to it. On failure, releases the
        resources, and raises the error that `_record_failure` returns.
        """
        await pass_point(StoppingPoint.STARTING)
        try:
            async with AsyncExitStack() as undo:
                acquired = await self.resources.acquire(container, undo)
                started = await self._run(container, acquired, by_user=by_user)
                undo.pop_all()
        except Exception as error:
            raise await self._record_failure(container, error, by_user=by_user) from error
        log.info(fields("container.started", id=started.id, pid=started.state.pid))
        self.publish(started, "start")
        self.supervise(started, acquired.task)
        await self.bundles.refresh_linking_hosts(started)

    async def _run(
        self, container: Container, acquired: AcquiredResources, *, by_user: bool
    ) -> Container:
        """Write the bundle, attach waiting clients, launch the process, and commit the record."""
        with span("start.bundle"):
            run = await self.bundles.write(container, acquired)
        with run.temporary_mounts:
            with span("start.attach"):
                await acquired.task.await_ready()
                await self.hub.connect(container.id, acquired.task)
            with span("start.launch"):
                pid = await acquired.task.launch()
        change = partial(
            transitions.mark_started,
            pid=pid,
            now_ns=acquired.task.started_ns or gotime.now_ns(),
            config=run.config,
            networks=acquired.network.networks,
            ports=acquired.network.ports,
            sandbox=acquired.network.sandbox,
            health=run.health,
            restart_count=container.restart_count,
            by_user=by_user,
            mounted_files=run.mounted_files,
        )
        with span("start.commit"):
            return await self.registry.update(container.id, change)

    async def _record_failure(
        self, container: Container, error: Exception, *, by_user: bool
    ) -> Exception:
        """Save a failed start in the record, apply AutoRemove, and return the error for the client.

        A diagnosis replaces the error's hint. The recorder gets `start_failed`, unless a restart
        policy only waits for a dependency or a swarm manager.
        """
        client_error, code = _convert_start_error(error)
        message = (
            client_error.message if isinstance(client_error, SampanError) else str(client_error)
        )
        diagnosis = await self.live.diagnose(
            container, Symptom(SymptomKind.START_FAILED, code, error)
        )
        change = partial(transitions.mark_start_failed, error=message, exit_code=code)
        updated, _ = await self.registry.update_best_effort(container.id, change)
        is_postponed = self._has_pending_dependencies(container.id) or isinstance(
            error, AddressPending
        )
        if by_user or not is_postponed:
            hint = client_error.hint if isinstance(client_error, SampanError) else ""
            self.events.record_failure(
                updated, "start_failed", diagnosis, reason=message, hint=hint
            )
        if diagnosis and isinstance(client_error, SampanError):
            client_error.hint = diagnosis.hint
        if container.auto_remove:
            await self.deleter.delete(updated, volumes=True)
        return client_error

    # --- the run ----------------------------------------------------------------------------------

    def supervise(self, container: Container, task: ContainerTask) -> None:
        """Register the task, start health checks, and handle exit and restart in the background.

        The task's OOM notifications publish `oom`.
        """
        task.on_oom = lambda: self.publish(self.registry.find(container.id), "oom")
        self.live.tasks[container.id] = task
        self.probes.watch(container)
        self.background.spawn(
            self._wait_and_restart(container.id, task), what=f"run {container.id}"
        )

    async def _wait_and_restart(self, identifier: ContainerId, task: ContainerTask) -> None:
        """Wait for the task's exit, handle it, and restart the container if its policy says."""
        status = await task.wait()
        handling = self.exits.handle(identifier, task, status)
        decision = await self.background.run_to_completion(handling, what=f"end of {identifier}")
        if decision.restart:
            await self.restart_after(identifier, decision.delay_s)

    async def restart_after(self, identifier: ContainerId, delay_s: float) -> None:
        """Restart a container after `delay_s`, and again while that fails and its policy allows.

        Waits for dependencies that are starting or restarting, and for data that is not restored
        yet. Returns if the restart is cancelled.
        """
        decision: RestartDecision | None = RestartDecision(True, delay_s, "")
        while decision and decision.restart:
            if not await self.restarts.wait_for_backoff(identifier, decision.delay_s):
                return
            await self.live.starts.wait_until(
                lambda: (
                    not (
                        self._is_restarting(identifier)
                        and self._has_pending_dependencies(identifier)
                    )
                )
            )
            with caused_by(RESTART_POLICY):
                work = self._restart_by_policy(identifier)
                try:
                    decision = await self.background.run_to_completion(
                        work, what=f"restart {identifier}"
                    )
                except DataNotRestored:
                    decision = RestartDecision(True, RESTORE_POLL_S, "awaits a restore")

    def _is_restarting(self, identifier: ContainerId) -> bool:
        """Return whether the container exists and its record is marked as restarting."""
        container = self.registry.find(identifier)
        return container is not None and container.state.restarting

    def _has_pending_dependencies(self, identifier: ContainerId) -> bool:
        """Return whether a stopped container that this one needs is starting or restarting."""
        container = self.registry.find(identifier)
        return container is not None and any(
            dependency.state.restarting or dependency.id in self.live.starts
            for dependency in self._list_stopped_dependencies(container)
        )


def _check_startable(container: Container) -> None:
    """Raise NotModified if the container is running, and Conflict if paused, dead or in removal."""
    state = container.state
    if state.paused:
        raise Conflict("cannot start a paused container, try unpause instead")
    if state.pid:
        raise NotModified(f"container {container.id} is already running")
    if state.removing or state.dead:
        raise Conflict("container is marked for removal and cannot be started")


def _convert_start_error(error: Exception) -> tuple[Exception, int]:
    """Return the client's error for a failed start, and the exit code that inspect shows.

    LaunchFailed keeps its code, and becomes CommandNotStarted (126, 127) or Internal. OSError
    becomes SystemFailed. Other errors are unchanged. All but LaunchFailed have code 128.
    """
    if isinstance(error, OSError):
        return SystemFailed(error), START_FAILED_EXIT_CODE
    if not isinstance(error, LaunchFailed):
        return error, START_FAILED_EXIT_CODE
    message = f"failed to create task for container: {error.message}"
    error_class = CommandNotStarted if error.exit_code in {126, 127} else Internal
    return error_class(message, hint=error.hint), error.exit_code
