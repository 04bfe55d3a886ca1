"""Classify the errors of update checks and installations. Pure."""

from enum import Enum, auto

from sampan.engine.auto_updates.installer import MigrationFailed
from sampan.engine.containers.claims.claims import DataClaimed, HoldOvertaken
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.remove import RemovalInProgress
from sampan.engine.deploys.model import ChangeCancelled, ProjectChanged
from sampan.engine.updates.readiness import UpdateCalledOff
from sampan.engine.updates.replacer import AlreadyReplacing
from sampan.engine.updates.undo import ReplaceFailed
from sampan.errors import SampanError, Unavailable
from sampan.registry.failures import ErrorAnswer, Unreachable
from sampan.store.image_rows import NoSuchImage
from sampan.store.trees.members import NoSpace, is_full

LASTING_S = 86400.0  # after this long, a transient error is reported to the user


class FaultKind(Enum):
    OVERTAKEN = auto()  # a user acted first; not an error
    TOLD = auto()  # already reported by the update's undo
    PASSING = auto()  # transient; retried soon
    LASTING = auto()  # needs the owner: a login, a missing tag, a stopped database


def classify(error: SampanError) -> FaultKind:
    match error:
        case NoSuchContainer() | RemovalInProgress() | AlreadyReplacing() | ChangeCancelled():
            return FaultKind.OVERTAKEN
        case ReplaceFailed() | MigrationFailed() | UpdateCalledOff():
            return FaultKind.TOLD
        case Unavailable() | Unreachable() | ProjectChanged():
            return FaultKind.PASSING
        case NoSuchImage():  # a prune may come between a pull and the image's use
            return FaultKind.PASSING
        case HoldOvertaken() | DataClaimed():  # a user's command has invalidated the snapshot
            return FaultKind.PASSING
        case ErrorAnswer() if error.status == 429 or error.status >= 500:
            return FaultKind.PASSING
        case _:
            return FaultKind.LASTING


def is_problem(kind: FaultKind, lasted_s: float) -> bool:
    """Return whether an error that has lasted this long is an open problem for the owner."""
    return kind is FaultKind.LASTING or (kind is FaultKind.PASSING and lasted_s >= LASTING_S)


def explain_failure(error: ReplaceFailed | MigrationFailed) -> str:
    """Return in one line why a release failed."""
    if isinstance(error, MigrationFailed):
        return error.message
    if error.is_down:
        return f"{error.reason}; the old version didn't become ready again"
    return error.reason


def is_disk_full(error: BaseException | None) -> bool:
    """Return whether a full disk caused the error, so that the release isn't to blame."""
    if isinstance(error, NoSpace) or (isinstance(error, OSError) and is_full(error)):
        return True
    return error is not None and is_disk_full(error.__cause__)
