"""The stored records of a running change. They are deleted when the change finishes.

The intent is written once. The progress is written before and after each step that has side
effects.
"""

from enum import StrEnum

from msgspec import Struct

from sampan.engine.causes import Cause
from sampan.engine.updates.requirements import ServingBaseline
from sampan.errors import Conflict
from sampan.wire.containers import EndpointSettings
from sampan.wire.projects.commands import format_discard_command
from sampan.wire.projects.deploys import ChangeDriver, DeployTarget, TargetService
from sampan.wire.projects.replacement import DataRollbackRequest, ProjectChange

VERSION = 2


class ChangeIntent(Struct, frozen=True, kw_only=True):
    """A change as it was admitted. `entry` is its history entry, with all that it plans to do."""

    key: str  # the history key: a project's name, or the lineage of a container without a project
    entry: ProjectChange
    target: DeployTarget
    driver: ChangeDriver = ChangeDriver.ENGINE
    cause: Cause = Cause()
    trash_client: str = ""  # the client that the trash records for removed containers
    data: DataRollbackRequest | None = None  # names containers by name, since their IDs change
    digest: str = ""  # the image digest that an automatic update installs
    stop_first: tuple[str, ...] = ()  # services whose old containers are expected to stop first
    early_removals: tuple[str, ...] = ()  # IDs of removed containers that new ones conflict with
    can_roll_back: bool = False  # it is atomic, and no earlier failure forbids a rollback
    starts_ns: dict[str, int] = {}  # by ID, each container's last start before the change
    baselines: dict[str, ServingBaseline] = {}  # by name, what the recreated containers served
    reinstated: tuple[str, ...] = ()  # names of missing containers that return in the same version
    renames: dict[str, str] = {}  # by ID, the containers' new names
    version: int = VERSION

    @property
    def replaces_resources(self) -> bool:
        return bool(self.target.Networks or self.target.Volumes)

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


class ChangeProgress(Struct, kw_only=True):
    """The steps that a change has taken, by their IDs. Only its `ChangeRun` modifies it."""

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


class ProjectChanged(Conflict):
    """A plan is out of date: the client must wait for any running change, and plan again."""

    def __init__(self, project: str) -> None:
        super().__init__(
            f"another command is changing the containers of {project}: try again when it has "
            "finished",
            hint=f"to end a change that hangs: {format_discard_command(project)}",
        )
