import pytest

from sampan.errors import NotFound
from sampan.swarm.agent.executor import (
    UNHEALTHY_MESSAGE,
    DependencyNotReady,
    ObservedTask,
    TaskExited,
)
from sampan.swarm.agent.steps import TaskStep, choose_step, enter_step, finish_step, needs_retry
from sampan.swarm.model import ContainerStatus, TaskStatus
from sampan.swarm.states import TaskState as S

ENDED = [S.COMPLETE, S.SHUTDOWN, S.FAILED, S.REJECTED, S.ORPHANED]


@pytest.mark.parametrize(
    ("observed", "ready", "running"),
    [
        (S.ASSIGNED, TaskStep.ACCEPT, TaskStep.ACCEPT),
        (S.ACCEPTED, TaskStep.PREPARE, TaskStep.PREPARE),
        (S.PREPARING, TaskStep.PREPARE, TaskStep.PREPARE),
        (S.READY, None, TaskStep.START),
        (S.STARTING, TaskStep.START, TaskStep.START),
        (S.RUNNING, TaskStep.WATCH, TaskStep.WATCH),
    ],
)
def test_each_state_has_its_step(observed, ready, running):
    assert choose_step(S.READY, observed) is ready
    assert choose_step(S.RUNNING, observed) is running
    assert choose_step(S.COMPLETE, observed) is running
    assert choose_step(S.SHUTDOWN, observed) is TaskStep.STOP
    assert choose_step(S.REMOVE, observed) is TaskStep.STOP


@pytest.mark.parametrize("observed", ENDED)
@pytest.mark.parametrize("desired", [S.READY, S.RUNNING, S.SHUTDOWN, S.REMOVE])
def test_a_terminal_state_has_no_step(observed, desired):
    assert choose_step(desired, observed) is None


@pytest.mark.parametrize(
    ("step", "before", "state", "message"),
    [
        (TaskStep.ACCEPT, S.ASSIGNED, S.ACCEPTED, "accepted"),
        (TaskStep.PREPARE, S.PREPARING, S.READY, "prepared"),
        (TaskStep.START, S.STARTING, S.RUNNING, "started"),
        (TaskStep.WATCH, S.RUNNING, S.COMPLETE, "finished"),
        (TaskStep.STOP, S.RUNNING, S.SHUTDOWN, "shutdown"),
        (TaskStep.STOP, S.PREPARING, S.SHUTDOWN, "shutdown"),
    ],
)
def test_success_advances_the_state(step, before, state, message):
    after = finish_step(TaskStatus(state=before, err="old"), step, None, ObservedTask(), 7)
    assert after == TaskStatus(state=state, message=message, timestamp_ns=7)


@pytest.mark.parametrize(
    ("step", "before", "failure", "state", "again"),
    [
        (TaskStep.PREPARE, S.PREPARING, NotFound("No such image: x"), S.REJECTED, False),
        (TaskStep.PREPARE, S.PREPARING, DependencyNotReady("soon"), S.PREPARING, True),
        (TaskStep.START, S.STARTING, NotFound("starting container failed"), S.FAILED, False),
        (TaskStep.START, S.STARTING, DependencyNotReady("soon"), S.STARTING, True),
        (TaskStep.WATCH, S.RUNNING, TaskExited(3), S.FAILED, False),
        (TaskStep.WATCH, S.RUNNING, NotFound("No such container: x"), S.FAILED, False),
        (TaskStep.STOP, S.RUNNING, NotFound("stuck"), S.RUNNING, True),
    ],
)
def test_failures_are_classified_centrally(step, before, failure, state, again):
    after = finish_step(TaskStatus(state=before), step, failure, ObservedTask(), 7)
    assert (after.state, after.err) == (state, failure.message)
    assert needs_retry(step, failure) is again


def test_an_exit_code_is_kept_with_the_container():
    seen = ObservedTask(ContainerStatus(container_id="c", pid=5))
    after = finish_step(
        TaskStatus(state=S.RUNNING), TaskStep.WATCH, TaskExited(143, UNHEALTHY_MESSAGE), seen, 7
    )
    assert after.container == ContainerStatus(container_id="c", exit_code=143)
    assert after.err == "task: non-zero exit (143): dockerexec: unhealthy container"


def test_reentering_a_step_reports_no_status_change():
    preparing = TaskStatus(state=S.PREPARING, err="soon", timestamp_ns=1)
    assert enter_step(preparing, TaskStep.PREPARE, 9) is preparing
    assert enter_step(TaskStatus(state=S.READY), TaskStep.START, 9).state is S.STARTING
