"""The plan and the progress of a change. Both are stored, so every new field needs a default."""

from enum import StrEnum

from msgspec import Struct

from sampan.errors import Conflict
from sampan.wire.containers import EndpointSettings
from sampan.wire.projects.deploys import DeployTarget, TargetService
from sampan.wire.projects.replacement import DataRollbackRequest, ProjectChange


class ChangePlan(Struct, frozen=True, kw_only=True):
    """The input from which a change's steps are planned. `entry` is its history entry."""

    key: str  # the name of a project or stack, or the lineage of a container without a project
    entry: ProjectChange
    target: DeployTarget
    data: DataRollbackRequest | None = None  # names containers by name, since their IDs change
    stop_first: tuple[str, ...] = ()  # services whose old containers are expected to stop first
    early_removals: tuple[str, ...] = ()  # IDs of removed containers that new ones conflict with
    can_roll_back: bool = False  # it is atomic, and no earlier failure forbids a rollback
    reinstated: tuple[str, ...] = ()  # names of missing containers that return in the same version
    renames: dict[str, str] = {}  # by ID, the containers' new names

    @property
    def replaces_resources(self) -> bool:
        return bool(self.target.Networks or self.target.Volumes)

    @property
    def removes_orphans_early(self) -> bool:
        """Return whether a whole service is removed before the new services start."""
        return bool(self.early_removals)

    def is_new_migration(self, service: TargetService) -> bool:
        """Return whether a service is a migration whose version may not have run before."""
        return service.IsMigration and any(
            member.is_new and member.Name not in self.reinstated for member in service.Containers
        )


class CancelMode(StrEnum):
    """The ways to cancel a change, from the weakest to the strongest."""

    NONE = ""
    INTERRUPT = "interrupt"  # Ctrl-C: running steps finish, and an atomic change rolls back
    YIELD = "yield"  # running steps finish, and no automatic rollback follows
    DISCARD = "discard"  # `rollback --now`: as YIELD, but hooks and running updates are ended
    ABORT = "abort"  # a user stops the project: running updates are undone too

    def is_stronger_than(self, other: "CancelMode") -> bool:
        modes = list(CancelMode)
        return modes.index(self) > modes.index(other)


class ChangeProgress(Struct, kw_only=True):
    """The steps that a change has taken, by their IDs. Only its `StepRunner` modifies it."""

    attempts: dict[str, int] = {}
    done: set[str] = set()
    failures: dict[str, str] = {}
    cancel: CancelMode = CancelMode.NONE
    cancel_reason: str = ""
    stopped_first: set[str] = set()  # IDs of the old containers of stop-first updates
    data_starts_ns: dict[str, int] = {}  # by ID, the last starts before the data was restored
    migrated_ns: int = 0  # when the first migration or `pre_start` hook began
    # By network and container ID, the running containers to connect to a replaced network.
    detached: dict[str, dict[str, EndpointSettings]] = {}


class ChangeCancelled(Conflict):
    """A step has stopped early, because its change was cancelled or has failed elsewhere."""
