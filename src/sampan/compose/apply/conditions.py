"""Waits for the conditions that `depends_on` and `--wait` require of containers.

    service_started                  its start has been requested: nothing to wait for
    service_healthy                  all its containers are healthy
    service_completed_successfully   all have exited with status 0
    running_or_healthy (--wait)      healthy where there is a health check, running elsewhere

An unhealthy or exited container fails the wait immediately. A container in a restart loop fails it
only after a minute, since it may be waiting for something slow. Optional dependencies only cause a
warning.
"""

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.parallel import gather
from sampan.compose.apply.progress import Progress, StepReporter, format_container_subject
from sampan.compose.model.attributes import DependsOn
from sampan.compose.model.model import Project
from sampan.errors import Conflict, SampanError, Unavailable
from sampan.lib.records import LightRecord

STARTED = "service_started"
HEALTHY = "service_healthy"
COMPLETED = "service_completed_successfully"
RUNNING_OR_HEALTHY = "running_or_healthy"
MIN_POLL_INTERVAL_S = 0.04
MAX_POLL_INTERVAL_S = 0.5
MIN_UPTIME_S = 0.5  # a container that fails this early doesn't count as running
RESTART_LOOP_THRESHOLD = 3  # number of exits at which a restart loop is reported
RESTART_LOOP_TIMEOUT_S = 60  # a container that still exits after this time has failed
LAST_LINES_SEPARATOR = ". Its last lines:"
STATUS_TEXT_BY_CONDITION = {HEALTHY: "Healthy", COMPLETED: "Exited", RUNNING_OR_HEALTHY: "Healthy"}


def requires_wait(dependency: DependsOn) -> bool:
    """Return whether the dependency's condition needs more than a requested start."""
    return dependency.condition in {HEALTHY, COMPLETED}


class DependencyFailed(Conflict):
    """A condition that can no longer be met."""


class NoHealthcheck(DependencyFailed):
    def __init__(self, name: str) -> None:
        super().__init__(f"container {name} has no healthcheck configured")


class Unhealthy(DependencyFailed):
    def __init__(self, name: str, detail: str = "") -> None:
        super().__init__(f"container {name} is unhealthy{detail}")


class NotCompleted(DependencyFailed):
    def __init__(self, service: str, status: int) -> None:
        super().__init__(f'service "{service}" didn\'t complete successfully: exit {status}')


def append_last_lines(text: str, api: EngineApi, container: str) -> str:
    """Append a container's last ten log lines, if there are any, to an error message."""
    from sampan.compose.apply.logs import copy_logs, make_logs_query

    lines: list[str] = []
    with suppress(SampanError):  # some log drivers store no logs
        copy_logs(api, container, make_logs_query(tail="10"), lines.append)
    return "\n  ".join([f"{text}{LAST_LINES_SEPARATOR}", *lines]) if lines else text


class AwaitedContainer(LightRecord, frozen=True):
    """One container that is waited for."""

    id: str
    name: str
    service: str


def is_condition_met(member: AwaitedContainer, inspected: Json, condition: str) -> bool:
    """Return whether the condition holds, or raise DependencyFailed if it never can.

    Pure. COMPLETED raises NotCompleted for a nonzero exit status. Other conditions fail at any
    exit, and raise Unhealthy for an unhealthy container. Without a health check, HEALTHY raises
    NoHealthcheck, and RUNNING_OR_HEALTHY needs only a running container.
    """
    state = inspected["State"]
    status = str(state.get("Status", ""))
    if condition == COMPLETED:
        if status != "exited":
            return False
        if state["ExitCode"]:
            raise NotCompleted(member.service, int(state["ExitCode"]))
        return True
    if status in {"exited", "dead", "removing"}:
        raise DependencyFailed(f"container {member.name} exited ({state.get('ExitCode') or 0})")
    has_check = _has_health_check(inspected)
    if not has_check:
        if condition == HEALTHY:
            raise NoHealthcheck(member.name)
        return status == "running"
    health = str((state.get("Health") or {}).get("Status", ""))
    if health == "unhealthy":
        raise Unhealthy(member.name)
    return health == "healthy"


def _has_health_check(inspected: Json) -> bool:
    """Return whether the config has a test other than NONE, or else the state has a health."""
    test = ((inspected.get("Config") or {}).get("Healthcheck") or {}).get("Test") or []
    if test:
        return bool(test[0] != "NONE")
    return bool((inspected["State"].get("Health") or {}).get("Status", "none") != "none")


class RestartLoopDetector:
    """Detector of restart loops in awaited containers."""

    def __init__(self, api: EngineApi) -> None:
        self._api = api
        self._since = time.monotonic()
        self._initial_counts: dict[str, int] = {}
        self._previous_counts: dict[str, int] = {}

    def evaluate(
        self, member: AwaitedContainer, inspected: Json, condition: str, reporter: StepReporter
    ) -> bool:
        """Return whether the condition holds, and report repeated exits.

        Raises DependencyFailed; for a restarting container, the message includes log lines. A
        missing health check raises only after MIN_UPTIME_S.
        """
        try:
            is_met = is_condition_met(member, inspected, condition)
        except NoHealthcheck:
            if time.monotonic() - self._since < MIN_UPTIME_S:
                return False  # it may be about to exit, which gives a more useful error
            raise
        except Unhealthy as error:
            state = inspected["State"]
            if state["Status"] != "restarting":
                raise
            text = f": it exited ({state['ExitCode']}) and is restarting"
            raise Unhealthy(member.name, append_last_lines(text, self._api, member.id)) from error
        if not is_met:
            self._count_restarts(member, inspected, reporter)
        return is_met

    def _count_restarts(
        self, member: AwaitedContainer, inspected: Json, reporter: StepReporter
    ) -> None:
        """Report the third restart since the wait began.

        Raises DependencyFailed, with log lines, at a third or later restart after the wait's first
        minute.
        """
        count = int(inspected.get("RestartCount") or 0)
        restarts = count - self._initial_counts.setdefault(member.id, count)
        has_restarted = count > self._previous_counts.get(member.id, count)
        self._previous_counts[member.id] = count
        if not has_restarted or restarts < RESTART_LOOP_THRESHOLD:
            return
        if time.monotonic() - self._since > RESTART_LOOP_TIMEOUT_S:
            text = f"container {member.name} keeps exiting: {restarts} times so far"
            raise DependencyFailed(append_last_lines(text, self._api, member.id))
        if restarts == RESTART_LOOP_THRESHOLD:
            reporter.working(f"Waiting, has exited {restarts} times")


class ConditionWaiter:
    """Waiter that reports progress. `timeout_s` counts from construction; 0 disables it."""

    def __init__(self, api: EngineApi, progress: Progress, timeout_s: float = 0) -> None:
        self._api = api
        self._progress = progress
        self._timeout_s = timeout_s
        self._deadline = time.monotonic() + timeout_s if timeout_s else float("inf")

    def wait_until(self, members: Sequence[AwaitedContainer], condition: str) -> None:
        """Poll until all containers meet the condition, reporting each one's progress.

        For RUNNING_OR_HEALTHY, first sleeps for MIN_UPTIME_S. Raises DependencyFailed, or
        Unavailable on timeout.
        """
        pending = [
            (member, StepReporter(self._progress, format_container_subject(member.name)))
            for member in members
        ]
        for _, reporter in pending:
            reporter.working("Waiting")
        detector = RestartLoopDetector(self._api)
        if condition == RUNNING_OR_HEALTHY:
            time.sleep(MIN_UPTIME_S)
        interval_s = MIN_POLL_INTERVAL_S
        while pending:
            pending = [pair for pair in pending if not self._check_once(*pair, condition, detector)]
            if not pending:
                return
            if time.monotonic() > self._deadline:
                raise Unavailable(
                    f"timeout of {self._timeout_s:g}s exceeded while waiting for services"
                )
            time.sleep(interval_s)
            interval_s = min(interval_s * 1.5, MAX_POLL_INTERVAL_S)

    def _check_once(
        self,
        member: AwaitedContainer,
        reporter: StepReporter,
        condition: str,
        detector: RestartLoopDetector,
    ) -> bool:
        """Inspect a container, report the outcome, and return whether the condition holds.

        Raises DependencyFailed, with the engine's diagnosis appended.
        """
        try:
            inspected = self._api.inspect_container(member.id)
            is_met = detector.evaluate(member, inspected, condition, reporter)
        except DependencyFailed as error:
            reporter.failed(detail=error.message.partition(LAST_LINES_SEPARATOR)[0])
            if diagnosis := self._api.fetch_diagnosis(member.id):
                error.message += f"\n{diagnosis}"
            raise
        if is_met:
            reporter.done(STATUS_TEXT_BY_CONDITION[condition])
        return is_met

    def wait_for_dependencies(
        self,
        service: str,
        dependencies: Mapping[str, DependsOn],
        members: Mapping[str, Sequence[AwaitedContainer]],
    ) -> None:
        """Wait for the dependencies of a service; `members` are the containers by service.

        Raises Conflict if a required dependency is missing or fails, and Unavailable on timeout. A
        failed optional dependency is reported as skipped, and a missing one is ignored.
        """
        for dependency_name, dependency in dependencies.items():
            if not requires_wait(dependency):
                continue
            containers = members.get(dependency_name)
            if not containers:
                if dependency.required:
                    raise Conflict(f"{service} is missing dependency {dependency_name}")
                continue
            try:
                self.wait_until(containers, dependency.condition)
            except DependencyFailed as error:
                self._raise_or_warn(dependency_name, dependency, containers, error)

    def _raise_or_warn(
        self,
        dependency_name: str,
        dependency: DependsOn,
        containers: Sequence[AwaitedContainer],
        error: DependencyFailed,
    ) -> None:
        """Raise the failure of a required dependency; only warn of an optional one."""
        if dependency.required:
            if isinstance(error, NotCompleted):
                raise error
            raise DependencyFailed(f"dependency failed to start: {error.message}") from error
        text = f'optional dependency "{dependency_name}" failed to start: {error.message}'
        for member in containers:
            StepReporter(self._progress, format_container_subject(member.name)).warning(
                "Skipped", text
            )


def await_started_dependencies(
    waiter: ConditionWaiter,
    project: Project,
    started: Collection[str],
    members: Mapping[str, Sequence[AwaitedContainer]],
) -> None:
    """Wait for the newly started dependencies of services that kept running."""
    checks = []
    for name, service in project.services.items():
        dependencies = {
            dependency_name: dependency
            for dependency_name, dependency in service.depends_on.items()
            if dependency_name in started and requires_wait(dependency)
        }
        if dependencies and name in members and name not in started:
            checks.append(partial(waiter.wait_for_dependencies, name, dependencies, members))
    gather(checks)
