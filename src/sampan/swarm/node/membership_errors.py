"""Membership errors, in dockerd's wording."""

from collections.abc import Mapping

from sampan.errors import Conflict, Unavailable


class AlreadyInSwarm(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm '
            "and join another one."
        )


class NotInSwarm(Unavailable):
    def __init__(self) -> None:
        super().__init__("This node is not part of a swarm")


class NotManager(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" '
            "to connect this node to swarm and try again."
        )


class NodeIsWorker(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "This node is not a swarm manager. Worker nodes can't be used to view or modify "
            "cluster state. Please run this command on a manager node or promote the current "
            "node to a manager."
        )


class ManagerNotReady(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "This node is not a swarm manager. Manager is being prepared or has trouble "
            "connecting to the cluster."
        )


class SwarmLocked(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "Swarm is encrypted and needs to be unlocked before it can be used. Please use "
            '"docker swarm unlock" to unlock it.'
        )


class LeaveWhileLocked(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore "
            "this message."
        )


class NotLocked(Conflict):
    def __init__(self) -> None:
        super().__init__("swarm is not locked")


class CertificatesExpired(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "Swarm certificates have expired. To replace them, leave the swarm and join again."
        )


class JoinStillPending(Unavailable):
    def __init__(self) -> None:
        super().__init__(
            "Timeout was reached before node joined. The attempt to join the swarm will continue "
            'in the background. Use the "docker info" command to see the current swarm status of '
            "your node."
        )


class ManagerLeaveRefused(Unavailable):
    def __init__(self, reason: str) -> None:
        super().__init__(
            "You are attempting to leave the swarm on a node that is participating as a manager. "
            + reason
        )


def make_leave_error(reachable: Mapping[str, bool]) -> ManagerLeaveRefused:
    """Return the error for a manager leaving without force.

    `reachable` has each manager's reachability, and is empty if unknown. The message warns if this
    is the last manager, or if the remaining managers would have no quorum.
    """
    reachable_count = sum(reachable.values())
    total = len(reachable)
    if total == reachable_count == 1:
        return ManagerLeaveRefused(
            "Removing the last manager erases all current state of the swarm. Use `--force` to "
            "ignore this message. "
        )
    if not reachable:
        reason = "Doing so may lose the consensus of your cluster. "
    elif reachable_count - 2 <= total - reachable_count:
        reason = (
            f"Removing this node leaves {reachable_count - 1} managers out of {total}. "
            "Without a Raft quorum your swarm will be inaccessible. "
        )
    else:
        reason = ""
    return ManagerLeaveRefused(
        reason
        + "The only way to restore a swarm that has lost consensus is to reinitialize it with "
        "`--force-new-cluster`. Use `--force` to suppress this message."
    )
