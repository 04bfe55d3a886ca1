"""Task states and their invariants.

    new > pending > assigned > accepted > preparing > ready > starting > running
                                                                     \\      |
                                          complete  shutdown  failed  rejected     (terminal)
                                                     remove (desired only)  orphaned

The numbers are swarmkit's, which clients never see; what matters is their order:

- observed state only increases: `can_transition` rejects a lower state;
- desired state is ready, running, shutdown, remove (or complete for jobs), and only increases;
- a task never runs again: a restart creates a new task in the same slot.

Orchestrators create tasks (new) and set desired states. The allocator sets pending, and the
scheduler sets assigned. From accepted on, only the node's agent writes the observed state, except
that the reaper sets orphaned when a node is permanently gone.
"""

from enum import IntEnum, StrEnum


class TaskState(IntEnum):
    NEW = 0
    PENDING = 64
    ASSIGNED = 192
    ACCEPTED = 256
    PREPARING = 320
    READY = 384
    STARTING = 448
    RUNNING = 512
    COMPLETE = 576
    SHUTDOWN = 640
    FAILED = 704
    REJECTED = 768
    REMOVE = 800
    ORPHANED = 832

    @property
    def api_name(self) -> str:
        """Return the state's name in the API."""
        return self.name.lower()


DESIRED_STATES = frozenset(
    {
        TaskState.READY,
        TaskState.RUNNING,
        TaskState.COMPLETE,
        TaskState.SHUTDOWN,
        TaskState.REMOVE,
    }
)


class NodeState(StrEnum):
    UNKNOWN = "unknown"
    DOWN = "down"
    READY = "ready"


def is_terminal_state(state: TaskState) -> bool:
    """Return whether the state is terminal, that is, later than running."""
    return state > TaskState.RUNNING


def can_transition(observed: TaskState, reported: TaskState) -> bool:
    """Return whether a reported state may replace the observed one: states only increase."""
    return reported >= observed
