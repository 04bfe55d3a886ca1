"""The symptoms for which the engine requests a diagnosis (engine/diagnosis). Pure."""

from collections.abc import Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from sampan.engine.containers.record import Container, RunState

if TYPE_CHECKING:
    from sampan.wire.recorder.records import Diagnosis, EvidenceNote


class SymptomKind(Enum):
    START_FAILED = auto()
    EXITED = auto()  # with a nonzero status, without a stop request
    FINISHED = auto()  # with status 0; examined only on request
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


class Examination(Struct, frozen=True):
    """A symptom's proven cause, if any, and the observations that may be relevant."""

    diagnosis: "Diagnosis | None" = None
    notes: "Sequence[EvidenceNote]" = ()


class SymptomExaminer(Protocol):
    """The diagnoser. `diagnose` records its notes, and `examine` does not. Neither raises."""

    async def diagnose(self, container: Container, symptom: Symptom) -> "Diagnosis | None": ...
    async def examine(self, container: Container, symptom: Symptom) -> Examination: ...


def find_symptom(state: RunState, running_kind: SymptomKind) -> Symptom | None:
    """Return the symptom that a container's state shows; `running_kind` if it is running.

    Returns None if it is paused, has never been started, was stopped by a user or was OOM-killed.
    """
    if state.pid:
        return None if state.paused else Symptom(running_kind)
    if state.manually_stopped or state.oom_killed:
        return None
    if not state.exit_code:
        return Symptom(SymptomKind.FINISHED) if state.finished_ns else None
    return Symptom(SymptomKind.START_FAILED if state.error else SymptomKind.EXITED, state.exit_code)
