"""Classify the errors of update checks and installations. Pure."""

from enum import Enum, auto

from sampan.deploys.model import ChangeCancelled
from sampan.engine.auto_updates.installer import MigrationFailed
from sampan.engine.containers.claims.claims import DataClaimed, HoldInterrupted
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.remove import RemovalInProgress
from sampan.engine.deploys.model import ProjectChanged
from sampan.engine.updates.readiness import UpdateCancelled
from sampan.engine.updates.replacer import AlreadyReplacing
from sampan.engine.updates.undo import ReplaceFailed
from sampan.errors import SampanError, Unavailable
from sampan.registry.failures import ErrorResponse, Unreachable
from sampan.store.image_rows import NoSuchImage
from sampan.store.trees.members import NoSpace, is_no_space_error

TRANSIENT_GRACE_S = 86400.0  # after this long, a transient error is reported to the user


class UpdateErrorKind(Enum):
    SUPERSEDED = auto()  # by a user's command; not an error
    REPORTED = auto()  # already reported by the update's undo
    TRANSIENT = auto()  # retried soon
    PERMANENT = auto()  # needs the user: a login, a missing tag, a stopped database


def classify_error(error: SampanError) -> UpdateErrorKind:
    """Return how an update treats the error; errors of an unknown type are PERMANENT.

    A removed container or a competing change is SUPERSEDED. A failed or cancelled replacement or
    migration is REPORTED. Unavailability, a 429 or 5xx response, a pruned image, a changed project
    and a disturbed data claim are TRANSIENT.
    """
    match error:
        case NoSuchContainer() | RemovalInProgress() | AlreadyReplacing() | ChangeCancelled():
            return UpdateErrorKind.SUPERSEDED
        case ReplaceFailed() | MigrationFailed() | UpdateCancelled():
            return UpdateErrorKind.REPORTED
        case Unavailable() | Unreachable() | ProjectChanged():
            return UpdateErrorKind.TRANSIENT
        case NoSuchImage():  # a prune may come between a pull and the image's use
            return UpdateErrorKind.TRANSIENT
        case HoldInterrupted() | DataClaimed():  # a user's command has invalidated the snapshot
            return UpdateErrorKind.TRANSIENT
        case ErrorResponse() if error.status == 429 or error.status >= 500:
            return UpdateErrorKind.TRANSIENT
        case _:
            return UpdateErrorKind.PERMANENT


def is_problem(kind: UpdateErrorKind, duration_s: float) -> bool:
    """Return whether to report the error: if PERMANENT, or TRANSIENT for `TRANSIENT_GRACE_S`."""
    return kind is UpdateErrorKind.PERMANENT or (
        kind is UpdateErrorKind.TRANSIENT and duration_s >= TRANSIENT_GRACE_S
    )


def explain_failure(error: ReplaceFailed | MigrationFailed) -> str:
    """Return in one line why a release failed."""
    if isinstance(error, MigrationFailed):
        return error.message
    if error.is_down:
        return f"{error.reason}; the old version didn't become ready again"
    return error.reason


def is_disk_full(error: BaseException | None) -> bool:
    """Return whether a full disk caused the error, so that the release isn't to blame."""
    if isinstance(error, NoSpace) or (isinstance(error, OSError) and is_no_space_error(error)):
        return True
    return error is not None and is_disk_full(error.__cause__)
