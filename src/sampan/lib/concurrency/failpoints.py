"""Failpoints: named points at which a test can pause the daemon.

A race between two commands is forced by holding one at a point while the other runs. The daemon
itself never waits here: the tests replace `pass_point` (tests/integration/points).
"""

from enum import StrEnum


class StoppingPoint(StrEnum):
    REQUEST = "request"  # a client's request for a change has arrived
    STARTING = "starting"  # a start was admitted, and its process doesn't run yet
    REMOVING = "removing"  # a container is stopped, and is about to be deleted
    WRITERS_PAUSED = "held-still"  # the writers of some data are paused for a copy
    CHANGE_SAVING = "change-saving"  # a project's change is about to store its progress
    CHANGE_SAVED = "change-saved"  # it has stored its progress, and hasn't acted on it
    RESTORE_COMMITTING = "restore-committing"  # a step of a restore is about to be stored
    RESTORE_COMMITTED = "restore-committed"  # the step is stored, and the restore hasn't continued
    PLANNED = "planned"  # an update has chosen its order, and has no new container yet
    CREATED = "created"  # the new container exists, and hasn't started
    STOPPED = "stopped"  # the old container has stopped, and the snapshot isn't complete
    NEW_STARTED = "on-trial"  # the new container has started
    COMMITTING = "committing"  # the new container is ready, and hasn't taken over
    SWITCHED = "switched"  # it has taken over, and the old container still exists
    UNDOING = "undoing"  # the failed new container has stopped, and the data isn't reverted
    REVERTING = "setting-back"  # a revert or rollback holds its claim, and changes data next
    REVERTED = "set-back"  # the data is reverted, and the old container is still stopped


async def pass_point(_point: StoppingPoint) -> None:
    """Do nothing, without yielding to the event loop."""
