"""The symptoms for which the engine requests a diagnosis (engine/diagnosis). Pure."""

from enum import Enum, auto

from msgspec import Struct

from sampan.engine.containers.record import RunState


class SymptomKind(Enum):
    START_FAILED = auto()
    EXITED = auto()  # with a nonzero status, without a stop request
    NOT_READY = auto()  # running, but an update's readiness wait timed out
    EXEC_FAILED = auto()
    STOP_TIMED_OUT = auto()  # still running, and about to be killed
    NONE = auto()  # running, and a user has requested a diagnosis


class Symptom(Struct, frozen=True):
    """A failure of a container, or a question about it."""

    kind: SymptomKind
    exit_code: int = 0
    error: BaseException | None = None  # of a failed start
    argv: tuple[str, ...] = ()  # of a failed exec
    stop_signal: int = 0


def find_symptom(state: RunState, running_kind: SymptomKind) -> Symptom | None:
    """Return the symptom that a container's state shows; `running_kind` if it is running.

    A stopped container has START_FAILED if an error is recorded, else EXITED. Returns None if it is
    paused, exited successfully, was stopped by a user or was OOM-killed.
    """
    if state.pid:
        return None if state.paused else Symptom(running_kind)
    if not state.exit_code or state.manually_stopped or state.oom_killed:
        return None
    return Symptom(SymptomKind.START_FAILED if state.error else SymptomKind.EXITED, state.exit_code)
