"""Decides a task's next step from its desired and observed states (pure).

    observed     desired ready        desired running, complete    desired shutdown, remove
    assigned     accept               accept                       stop
    accepted     prepare              prepare                      stop
    preparing    prepare              prepare                      stop
    ready        -                    start                        stop
    starting     start                start                        stop
    running      watch                watch                        stop
    ended        -                    -                            -

Each step has an entry state and a result state. Only this module classifies failures.
DependencyNotReady keeps the state and retries the step. TaskExited fails the task. Any other error
rejects a task that has not started (missing image, bad mount), and fails a task that has. An error
while stopping is retried, because the container may still be running.
"""

from enum import StrEnum

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.swarm.agent.executor import DependencyNotReady, ObservedTask, TaskExited
from sampan.swarm.model import ContainerStatus, TaskStatus
from sampan.swarm.states import TaskState, is_terminal_state


class TaskStep(StrEnum):
    ACCEPT = "accept"
    PREPARE = "prepare"
    START = "start"
    WATCH = "watch"
    STOP = "stop"


_STEPS = {
    TaskState.ASSIGNED: TaskStep.ACCEPT,
    TaskState.ACCEPTED: TaskStep.PREPARE,
    TaskState.PREPARING: TaskStep.PREPARE,
    TaskState.STARTING: TaskStep.START,
    TaskState.RUNNING: TaskStep.WATCH,
}
_ENTRY_STATES = {
    TaskStep.PREPARE: (TaskState.PREPARING, "preparing"),
    TaskStep.START: (TaskState.STARTING, "starting"),
}
_RESULT_STATES = {
    TaskStep.ACCEPT: (TaskState.ACCEPTED, "accepted"),
    TaskStep.PREPARE: (TaskState.READY, "prepared"),
    TaskStep.START: (TaskState.RUNNING, "started"),
    TaskStep.WATCH: (TaskState.COMPLETE, "finished"),
    TaskStep.STOP: (TaskState.SHUTDOWN, "shutdown"),
}


def choose_step(desired: TaskState, observed: TaskState) -> TaskStep | None:
    """Return the next step, or None if there is none until the desired state changes."""
    if is_terminal_state(observed):
        return None
    if should_stop(desired):
        return TaskStep.STOP
    if observed == TaskState.READY:
        return TaskStep.START if desired >= TaskState.RUNNING else None
    return _STEPS.get(observed)


def should_stop(desired: TaskState) -> bool:
    """Return whether the desired state says that the task must not run any more."""
    return desired >= TaskState.SHUTDOWN


def enter_step(status: TaskStatus, step: TaskStep, now_ns: int) -> TaskStatus:
    """Return the status to report before `step`; the same object if nothing changes."""
    if step not in _ENTRY_STATES:
        return status
    state, message = _ENTRY_STATES[step]
    return status if status.state == state else _set_state(status, state, message, now_ns)


def finish_step(
    status: TaskStatus,
    step: TaskStep,
    failure: SampanError | None,
    observed: ObservedTask,
    now_ns: int,
) -> TaskStatus:
    """Return the status after `step` was done or failed; `observed` is the container's state.

    A failure that is retried sets only `err`. Any other failure ends the task: FAILED from STARTING
    on, else REJECTED. TaskExited also sets the exit code.
    """
    status = _add_observed(status, observed)
    if failure is None:
        return _set_state(status, *_RESULT_STATES[step], now_ns)
    if isinstance(failure, TaskExited):
        status = _set_exit_code(status, failure.exit_code)
    elif isinstance(failure, DependencyNotReady) or step is TaskStep.STOP:
        return replace(status, err=failure.message)
    has_started = status.state >= TaskState.STARTING
    state = TaskState.FAILED if has_started else TaskState.REJECTED
    return replace(status, state=state, timestamp_ns=now_ns, err=failure.message)


def needs_retry(step: TaskStep, failure: SampanError | None) -> bool:
    """Return whether the failure is DependencyNotReady, or a stop error other than TaskExited."""
    if failure is None or isinstance(failure, TaskExited):
        return False
    return isinstance(failure, DependencyNotReady) or step is TaskStep.STOP


def _set_state(status: TaskStatus, state: TaskState, message: str, now_ns: int) -> TaskStatus:
    """Return the status with the new state, message and timestamp, and without its error."""
    return replace(status, state=state, message=message, err="", timestamp_ns=now_ns)


def _add_observed(status: TaskStatus, observed: ObservedTask) -> TaskStatus:
    """Return the status with the observed container and ports, where there are any."""
    return replace(
        status,
        container=observed.container or status.container,
        ports=observed.ports or status.ports,
        domain_port=observed.domain_port or status.domain_port,
    )


def _set_exit_code(status: TaskStatus, exit_code: int) -> TaskStatus:
    """Return the status with the container's exit code set and its PID cleared."""
    container = status.container or ContainerStatus()
    container = replace(container, exit_code=exit_code, pid=0)
    return replace(status, container=container)
