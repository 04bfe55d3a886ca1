"""Bodies of the routes that deploy and roll back a project (/sampan/projects/NAME/changes).

The engine stores a target until its change ends, so every new field needs a default.
"""

from enum import StrEnum

from sampan.wire.codec import Wire
from sampan.wire.containers import CreateRequest
from sampan.wire.execs import ExecCreate
from sampan.wire.networks import NetworkCreate
from sampan.wire.projects.replacement import (
    DataRollbackResult,
    InjectedFile,
    JobVersion,
    ReplacedContainer,
)
from sampan.wire.volumes import VolumeCreate


class TargetAction(StrEnum):
    KEEP = "keep"
    START = "start"
    RESTART = "restart"  # after its dependencies are updated
    SUSPEND = "suspend"  # stop it before its dependencies are recreated, and start it afterwards
    CREATE = "create"
    RECREATE = "recreate"  # stop and replace it at the beginning; a failure is not undone
    REPLACE = "replace"  # a rolling or stop-first update


class FileArchive(Wire, frozen=True, kw_only=True):
    """A tar archive with a secret or config, to extract at `/` before the first start."""

    Content: bytes
    AsUser: bool = False


class ContainerTemplate(Wire, frozen=True, kw_only=True):
    """Everything that creates a container. `Config` refers to other containers by name.

    The config hash of a container that shares another one's namespace contains that container's ID.
    `HashText` is then the text to hash, with `{id of NAME}` in place of each ID.
    """

    Config: CreateRequest
    ImageId: str = ""
    Platform: str = ""
    HashText: str = ""
    Archives: list[FileArchive] = []
    Files: list[InjectedFile] = []
    Volumes: dict[str, str] = {}  # names of existing anonymous volumes, by mount point


class TargetContainer(Wire, frozen=True, kw_only=True):
    """A replica. `Id` is its container when the change begins, if any; `Name` may be new."""

    Name: str
    Action: TargetAction
    Id: str = ""
    Template: ContainerTemplate | None = None

    @property
    def is_new(self) -> bool:
        """Return whether the action creates a container: create, recreate or replace."""
        return self.Action in {TargetAction.CREATE, TargetAction.RECREATE, TargetAction.REPLACE}


class TargetDependency(Wire, frozen=True, kw_only=True):
    Service: str
    Condition: str = "service_started"
    Required: bool = True


class ServiceHooks(Wire, frozen=True, kw_only=True):
    PreStart: list[TargetContainer] = []
    PostStart: list[ExecCreate] = []
    PreStop: list[ExecCreate] = []


class TargetService(Wire, frozen=True, kw_only=True):
    Name: str
    Containers: list[TargetContainer]
    Version: str = ""  # a digest that identifies a repeated attempt
    DependsOn: list[TargetDependency] = []
    Hooks: ServiceHooks = ServiceHooks()
    IsMigration: bool = False  # another service waits for it to complete
    IsChecked: bool = False  # all new containers must become ready, not only those of REPLACE
    IsExclusive: bool = False  # all old replicas stop before the first new replica starts
    WantsSnapshot: bool = False

    def list_containers_with(self, *actions: TargetAction) -> list[TargetContainer]:
        return [container for container in self.Containers if container.Action in actions]

    @property
    def has_new(self) -> bool:
        """Return whether any container is to be created, recreated or replaced."""
        return any(container.is_new for container in self.Containers)

    @property
    def extra_replicas(self) -> list[TargetContainer]:
        """Return the replicas that are added while the running ones are updated."""
        is_updated = bool(self.list_containers_with(TargetAction.REPLACE))
        return self.list_containers_with(TargetAction.CREATE) if is_updated else []

    @property
    def is_unchanged(self) -> bool:
        return all(container.Action is TargetAction.KEEP for container in self.Containers)


class DeployTarget(Wire, frozen=True, kw_only=True):
    """The state that a change must reach. `Services` lists dependencies first."""

    Services: list[TargetService] = []
    Removals: list[str] = []  # IDs of surplus replicas and orphans
    Jobs: list[JobVersion] = []
    Networks: list[NetworkCreate] = []  # each replaces the network of the same name
    Volumes: list[VolumeCreate] = []  # each replaces the volume of the same name, and its data
    IsAtomic: bool = False
    RenewVolumes: bool = False
    StopTimeout: int | None = None
    Wait: bool = False  # as `up --wait`
    WaitTimeout: float = 0
    Parallel: int = 0

    @property
    def containers(self) -> list[TargetContainer]:
        return [container for service in self.Services for container in service.Containers]


class ChangeDriver(StrEnum):
    ENGINE = "engine"
    CLIENT = "client"  # the client performs the steps while it keeps the request open
    NONE = "none"  # the client has already performed the steps, and replaced no container


class DeployRequest(Wire, frozen=True, kw_only=True):
    """`Last` and `Seen` are the last change and the containers that the client's plan assumes.

    The client chooses `Id`. `Error` is the result of a change whose driver is `none`.
    """

    Id: str
    Command: str
    Target: DeployTarget
    Driver: ChangeDriver = ChangeDriver.ENGINE
    Last: int = 0
    Seen: list[str] = []
    Error: str = ""


class RollbackRequest(Wire, frozen=True, kw_only=True):
    """`Cancelled` is the change that the client has cancelled in order to roll it back.

    `Hooks` and `Archives` come from the client's current files, by service.
    """

    Id: str = ""
    Last: int = 0
    Services: list[str] = []
    To: int | None = None
    Cancelled: int = 0
    WithData: bool = False
    LatestSnapshot: bool = False
    Hooks: dict[str, ServiceHooks] = {}
    Archives: dict[str, list[FileArchive]] = {}


class RollbackPreview(Wire, frozen=True, kw_only=True):
    """The effects of a rollback. `Previous` has the version that each container gets, by name.

    If `Undelivered` is set, that change has done this rollback, and no client has seen its result.
    """

    Summary: str
    Last: int = 0
    Undelivered: str = ""
    Previous: dict[str, ReplacedContainer] = {}
    Migrations: list[str] = []
    Removals: list[str] = []
    Jobs: list[str] = []
    Data: DataRollbackResult = DataRollbackResult(Snapshots={})
    Warnings: list[str] = []
    IsNoop: bool = False  # the project already runs that release, and no failure has left anything


class DiscardResult(Wire, frozen=True, kw_only=True):
    """The result of ending a project's change at once.

    If `Migrating` names containers, nothing was done: the request needs `force`.
    """

    Migrating: list[str] = []
    Number: int = 0  # the change that was ended; 0 if none was running
    HookServices: list[str] = []  # the services whose hooks were interrupted


class RunningChangeView(Wire, frozen=True, kw_only=True):
    Id: str
    Number: int
    Command: str
    Owner: str
    Seconds: int
    Activity: str
    Services: list[str]


class ProjectHead(Wire, frozen=True, kw_only=True):
    """The number of a project's last change, and the change that is running."""

    Last: int
    Running: RunningChangeView | None = None


class ChangeEvent(Wire, frozen=True, kw_only=True):
    """A line of progress. Without a `Subject`, `Text` is a warning about the whole change."""

    Text: str
    Subject: str = ""
    Phase: str = "working"
    Detail: str = ""


class ReleaseView(Wire, frozen=True, kw_only=True):
    """A row of `compose history`. `Changed` and `PreviousImages` are by service."""

    Number: int
    Time: int
    Command: str
    State: str
    Owner: str
    IsActive: bool
    Changed: dict[str, str]
    PreviousImages: dict[str, str]
    Failures: dict[str, tuple[str, str]]  # reason and differences
    Error: str
    Modified: list[str] = []  # services of this release that an unrecorded command has changed
