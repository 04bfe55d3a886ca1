"""Wait for the conditions of `depends_on` and `up --wait`, with Docker Compose's messages.

An unhealthy or exited container fails at once. A container in a restart loop fails only after a
minute, because it may be waiting for a slow dependency. The client applies the same rules when it
runs the steps itself (compose/apply/conditions.py).
"""

import asyncio
import time

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.containers import POLL_INTERVAL_S
from sampan.engine.readiness.excerpts import FailureExcerpts
from sampan.engine.updates.project import COMPLETED_CONDITION, ProjectReplicas, get_service
from sampan.engine.updates.readiness import (
    NO_BASELINE,
    ReadinessWatch,
    describe_ready,
    describe_worse_answer,
)
from sampan.engine.updates.requirements import ServingBaseline
from sampan.errors import Conflict, SampanError, Unavailable
from sampan.wire.projects.deploys import TargetDependency

HEALTHY = "service_healthy"
RUNNING_OR_HEALTHY = "running_or_healthy"
RESTART_LOOP_S = 60
RESTART_LOOP_EXITS = 3


class ConditionFailed(Conflict):
    """A condition can no longer be met."""


class MigrationExited(ConditionFailed):
    def __init__(self, migration: Container, log: str = "") -> None:
        status = migration.state.exit_code
        service = get_service(migration)
        super().__init__(f'service "{service}" didn\'t complete successfully: exit {status}{log}')
        self.migration = migration


def is_met(container: Container, condition: str) -> bool:
    """Return whether a `depends_on` or `up --wait` condition holds.

    Raises MigrationExited if a container that must complete has failed. For other conditions,
    raises ConditionFailed if it is stopped or unhealthy, or has no health check for
    `service_healthy`.
    """
    state = container.state
    name = container.display_name
    if condition == COMPLETED_CONDITION:
        if not state.running and state.exit_code:
            raise MigrationExited(container)
        return state.status == "exited"
    if not state.running:
        raise ConditionFailed(f"container {name} exited ({state.exit_code})")
    if state.health is None:
        if condition == HEALTHY and state.pid:
            raise ConditionFailed(f"container {name} has no healthcheck configured")
        return state.status == "running"
    if state.health.status == "unhealthy":
        detail = f": it exited ({state.exit_code}) and is restarting" if state.restarting else ""
        raise ConditionFailed(f"container {name} is unhealthy{detail}")
    return state.health.status == "healthy"


class ChangeConditions(ContainerOperation, kw_only=True):
    excerpts: FailureExcerpts
    stopper: Stopper
    watch: ReadinessWatch

    async def await_ready(
        self, run: ChangeRun, container: Container, baseline: ServingBaseline = NO_BASELINE
    ) -> None:
        """Wait until a started container is ready, and report the progress and the result.

        A container without a baseline that needed no wait reports nothing. Raises Conflict.
        """
        lines: list[str] = []

        async def report(line: str) -> None:
            lines.append(line)
            run.report(container.name, f"Waiting: {line}")

        try:
            async with run.interruptible():
                result = await self.watch.await_first_ready(container.id, report, baseline)
        except SampanError:
            run.report(container.name, "Error", "error")
            raise
        if result and result.is_worse:
            run.warn(describe_worse_answer(container, result))
        if lines or baseline.ports:
            run.report(
                container.name, f"Ready: {describe_ready(result)}" if result else "Exited", "done"
            )

    async def await_dependency(
        self, run: ChangeRun, service: str, dependency: TargetDependency
    ) -> None:
        """Wait until each replica of a `depends_on` entry is healthy or completed, as it requires.

        Other conditions return at once. Raises Conflict if a required dependency is missing or
        fails; an optional dependency only causes a warning. Raises Unavailable after the wait
        timeout.
        """
        if dependency.Condition not in {HEALTHY, COMPLETED_CONDITION}:
            return
        project = ProjectReplicas(run.intent.key, self.registry.list())
        replicas = project.list_service(dependency.Service)
        if not replicas and dependency.Required:
            raise Conflict(f"{service} is missing dependency {dependency.Service}")
        for replica in replicas:
            try:
                await self.await_condition(run, replica, dependency.Condition)
            except ConditionFailed as error:
                if not dependency.Required:
                    text = f'optional dependency "{dependency.Service}" failed to start'
                    run.report(replica.name, "Skipped", "warning", f"{text}: {error.message}")
                elif isinstance(error, MigrationExited):
                    raise
                else:
                    raise ConditionFailed(f"dependency failed to start: {error.message}") from error

    async def await_condition(self, run: ChangeRun, container: Container, condition: str) -> None:
        """Wait until the container meets the condition, and report the progress.

        Raises ConditionFailed with the last log lines and a diagnosis, and Unavailable after the
        timeout.
        """
        done_status = "Exited" if condition == COMPLETED_CONDITION else "Healthy"
        with run.reporting(container.display_name, "Waiting", done_status):
            try:
                async with run.interruptible():
                    await self._poll(container, condition, run.target.WaitTimeout)
            except ConditionFailed as error:
                log = await self.excerpts.describe(container)
                if isinstance(error, MigrationExited):
                    raise MigrationExited(error.migration, log) from error
                raise ConditionFailed(f"{error.message}{log}") from error

    async def _poll(self, container: Container, condition: str, timeout_s: float) -> None:
        """Poll until the condition holds; a `timeout_s` of 0 means no timeout.

        Raises ConditionFailed if it never can hold, or the container was never started or is in a
        restart loop, and Unavailable after the timeout.
        """
        started_s = time.monotonic()
        while not is_met(current := await self.stopper.get_after_start(container.id), condition):
            waited_s = time.monotonic() - started_s
            exits = current.restart_count - container.restart_count
            if current.state.status == "created":
                raise ConditionFailed(f"container {container.name} was not started")
            if (
                current.state.restarting
                and exits >= RESTART_LOOP_EXITS
                and waited_s > RESTART_LOOP_S
            ):
                raise ConditionFailed(
                    f"container {container.name} keeps exiting: {exits} times so far"
                )
            if 0 < timeout_s < waited_s:
                raise Unavailable(f"timeout of {timeout_s:g}s exceeded while waiting for services")
            await asyncio.sleep(POLL_INTERVAL_S)
