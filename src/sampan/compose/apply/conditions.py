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
from collections.abc import Mapping, Sequence
from contextlib import suppress

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.progress import Progress, StepReporter, name_container
from sampan.compose.model.attributes import DependsOn
from sampan.errors import Conflict, SampanError, Unavailable
from sampan.lib.records import LightRecord

STARTED = "service_started"
HEALTHY = "service_healthy"
COMPLETED = "service_completed_successfully"
RUNNING_OR_HEALTHY = "running_or_healthy"
FIRST_PAUSE_S = 0.04
LONGEST_PAUSE_S = 0.5
SETTLE_S = 0.5  # a container that fails this early doesn't count as running
TOLD_EXITS = 3  # number of exits at which a restart loop is reported
EXITING_S = 60  # a container that still exits after this time has failed
LAST_LINES = ". Its last lines:"
NAMES_ON = {HEALTHY: "Healthy", COMPLETED: "Exited", RUNNING_OR_HEALTHY: "Healthy"}


def is_waited_for(how: DependsOn) -> bool:
    """Return whether the dependency's condition needs more than a requested start."""
    return how.condition in {HEALTHY, COMPLETED}


class DependencyFailed(Conflict):
    """A condition that can no longer be met."""


class NoHealthcheck(DependencyFailed):
    def __init__(self, name: str) -> None:
        super().__init__(f"container {name} has no healthcheck configured")


class Unhealthy(DependencyFailed):
    def __init__(self, name: str, why: str = "") -> None:
        super().__init__(f"container {name} is unhealthy{why}")


class NotCompleted(DependencyFailed):
    def __init__(self, service: str, status: int) -> None:
        super().__init__(f'service "{service}" didn\'t complete successfully: exit {status}')


def append_last_lines(text: str, api: EngineApi, container: str) -> str:
    """Append a container's last ten log lines, if there are any, to an error message."""
    from sampan.compose.apply.logs import copy_logs, make_logs_query

    lines: list[str] = []
    with suppress(SampanError):  # some log drivers store no logs
        copy_logs(api, container, make_logs_query(tail="10"), lines.append)
    return "\n  ".join([f"{text}{LAST_LINES}", *lines]) if lines else text


class AwaitedContainer(LightRecord, frozen=True):
    """One container that is waited for."""

    id: str
    name: str
    service: str


def is_condition_met(member: AwaitedContainer, inspected: Json, condition: str) -> bool:
    """Return whether the condition holds. Raises DependencyFailed if it never can. Pure."""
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
    checked = _has_health_check(inspected)
    if not checked:
        if condition == HEALTHY:
            raise NoHealthcheck(member.name)
        return status == "running"
    health = str((state.get("Health") or {}).get("Status", ""))
    if health == "unhealthy":
        raise Unhealthy(member.name)
    return health == "healthy"


def _has_health_check(inspected: Json) -> bool:
    test = ((inspected.get("Config") or {}).get("Healthcheck") or {}).get("Test") or []
    if test:
        return bool(test[0] != "NONE")
    return bool((inspected["State"].get("Health") or {}).get("Status", "none") != "none")


class RestartWatch:
    """Detector of restart loops in awaited containers."""

    def __init__(self, api: EngineApi) -> None:
        self._api = api
        self._since = time.monotonic()
        self._first: dict[str, int] = {}
        self._last: dict[str, int] = {}

    def judge(
        self, member: AwaitedContainer, inspected: Json, condition: str, reporter: StepReporter
    ) -> bool:
        """Return whether the condition holds, and report repeated exits.

        Raises DependencyFailed; for a restarting container, the message includes log lines.
        """
        try:
            held = is_condition_met(member, inspected, condition)
        except NoHealthcheck:
            if time.monotonic() - self._since < SETTLE_S:
                return False  # it may be about to exit, which gives a more useful error
            raise
        except Unhealthy as error:
            state = inspected["State"]
            if state["Status"] != "restarting":
                raise
            text = f": it exited ({state['ExitCode']}) and is restarting"
            raise Unhealthy(member.name, append_last_lines(text, self._api, member.id)) from error
        if not held:
            self._count_restarts(member, inspected, reporter)
        return held

    def _count_restarts(
        self, member: AwaitedContainer, inspected: Json, reporter: StepReporter
    ) -> None:
        """Report repeated exits. Raises DependencyFailed if they continue for a minute."""
        count = int(inspected.get("RestartCount") or 0)
        times = count - self._first.setdefault(member.id, count)
        again = count > self._last.get(member.id, count)
        self._last[member.id] = count
        if not again or times < TOLD_EXITS:
            return
        if time.monotonic() - self._since > EXITING_S:
            text = f"container {member.name} keeps exiting: {times} times so far"
            raise DependencyFailed(append_last_lines(text, self._api, member.id))
        if times == TOLD_EXITS:
            reporter.working(f"Waiting, has exited {times} times")


class ConditionWaiter:
    """Waiter that reports progress. `timeout_s` counts from construction; 0 disables it."""

    def __init__(self, api: EngineApi, progress: Progress, timeout_s: float = 0) -> None:
        self._api = api
        self._progress = progress
        self._timeout_s = timeout_s
        self._deadline = time.monotonic() + timeout_s if timeout_s else float("inf")

    def until(self, members: Sequence[AwaitedContainer], condition: str) -> None:
        """Poll until all containers meet the condition. Raises DependencyFailed, Unavailable."""
        left = [
            (member, StepReporter(self._progress, name_container(member.name)))
            for member in members
        ]
        for _, reporter in left:
            reporter.working("Waiting")
        exits = RestartWatch(self._api)
        if condition == RUNNING_OR_HEALTHY:
            time.sleep(SETTLE_S)
        pause_s = FIRST_PAUSE_S
        while left:
            left = [pair for pair in left if not self._check_once(*pair, condition, exits)]
            if not left:
                return
            if time.monotonic() > self._deadline:
                raise Unavailable(
                    f"timeout of {self._timeout_s:g}s exceeded while waiting for services"
                )
            time.sleep(pause_s)
            pause_s = min(pause_s * 1.5, LONGEST_PAUSE_S)

    def _check_once(
        self, member: AwaitedContainer, reporter: StepReporter, condition: str, exits: RestartWatch
    ) -> bool:
        """Inspect a container, report the outcome, and return whether the condition holds.

        Raises DependencyFailed, with the engine's diagnosis appended.
        """
        try:
            inspected = self._api.inspect_container(member.id)
            held = exits.judge(member, inspected, condition, reporter)
        except DependencyFailed as error:
            reporter.failed(detail=error.message.partition(LAST_LINES)[0])
            if diagnosis := self._api.fetch_diagnosis(member.id):
                error.message += f"\n{diagnosis}"
            raise
        if held:
            reporter.done(NAMES_ON[condition])
        return held

    def dependencies(
        self,
        service: str,
        wanted: Mapping[str, DependsOn],
        members: Mapping[str, Sequence[AwaitedContainer]],
    ) -> None:
        """Wait for the dependencies of a service; `members` are the containers by service.

        Raises Conflict if a required dependency is missing or fails, and Unavailable on timeout.
        """
        for other, how in wanted.items():
            if not is_waited_for(how):
                continue
            containers = members.get(other)
            if not containers:
                if how.required:
                    raise Conflict(f"{service} is missing dependency {other}")
                continue
            try:
                self.until(containers, how.condition)
            except DependencyFailed as error:
                self._raise_or_warn(other, how, containers, error)

    def _raise_or_warn(
        self,
        other: str,
        how: DependsOn,
        containers: Sequence[AwaitedContainer],
        error: DependencyFailed,
    ) -> None:
        """Raise the failure of a required dependency; only warn of an optional one."""
        if how.required:
            if isinstance(error, NotCompleted):
                raise error
            raise DependencyFailed(f"dependency failed to start: {error.message}") from error
        text = f'optional dependency "{other}" failed to start: {error.message}'
        for member in containers:
            StepReporter(self._progress, name_container(member.name)).warning("Skipped", text)
