"""Bodies of the Sampan routes that replace containers and record a project's history."""

from enum import StrEnum

from sampan.wire.codec import Wire
from sampan.wire.containers import CreateRequest

AUTO_UPDATE = "auto-update"  # the `Command` of an automatic update's change
ROLLBACK = "rollback"


class InjectedFile(Wire, frozen=True, kw_only=True):
    """A config or secret that Compose copied into a container; `Path` is absolute."""

    Path: str
    Content: bytes
    Mode: int
    Uid: int = 0
    Gid: int = 0


class ReplaceRequest(Wire, frozen=True, kw_only=True):
    """A request to replace a container. At the stages in `Pauses`, the engine waits for the client.

    `IsPrepared` says that a `pre_start` hook has run, and may have changed the data.
    """

    Config: CreateRequest
    Platform: str = ""
    ImageId: str = ""
    RenewVolumes: bool = False
    StopTimeout: int | None = None
    Pauses: list[str] | None = None
    Files: list[InjectedFile] = []
    IsPrepared: bool = False


class ChangeRequest(Wire, frozen=True, kw_only=True):
    """A command, and the ids of the containers that it is about to replace.

    The data of the containers in `Snapshot` is snapshotted first. `Error` ends a change that has
    failed. Only released clients send this; current clients send a target
    (wire/projects/deploys.py).
    """

    Command: str = ""
    Containers: list[str] | None = None
    Snapshot: list[str] | None = None
    Error: str = ""


class ReplacedContainer(Wire, frozen=True, kw_only=True):
    """A replaced container. `Images` are the ids of its image and of its mounted images."""

    Id: str
    Name: str
    Images: list[str]
    Config: CreateRequest
    Files: list[InjectedFile] = []
    Binds: dict[str, str] = {}  # the host's paths, by target
    MountedFiles: list[str] = []  # the bind sources that are known to have been files
    Volumes: dict[str, str] = {}  # the names of its volumes, by mount point
    Differences: str = ""  # compared with the container that replaced it


class DataResult(StrEnum):
    """The state of a volume's or bind mount's data after a failed update."""

    REVERTED = "set-back"
    CHANGED = "changed"  # the data differs from its snapshot
    UNKNOWN = "unknown"  # there is no snapshot, and the data may have changed
    DEPENDENCY = "dependency"  # another service's data, which the new version could reach


class DataOutcome(Wire, frozen=True, kw_only=True):
    """The effect of a failed update on one volume or bind mount.

    `Place` names the volume or bind mount, and `Why` is the reason for the result. `Snapshot` holds
    the overwritten data if the data was reverted, and otherwise the data from before the update.
    """

    Place: str
    Result: DataResult
    Why: str = ""
    Snapshot: str = ""
    Title: str = ""  # for an anonymous volume: its mount point and service
    IsUnwritten: bool = False  # no file of this dependency has changed, so messages omit it


class FailedUpdate(Wire, frozen=True, kw_only=True):
    """An update that left the old container in place; with `LeftTraces`, data may have changed.

    `IsProblem` means that the owner must still decide about the data, while the service runs
    `Version`.
    """

    Service: str
    Version: str = ""
    Differences: str = ""
    Reason: str
    LeftTraces: bool = True
    Data: list[DataOutcome] = []
    IsProblem: bool = False
    IsInterrupted: bool = False  # the daemon stopped, so the new version has not been evaluated


class MountPreview(Wire, frozen=True, kw_only=True):
    """A volume or bind mount that a failed update would restore, automatically or on request.

    `Place` is its name. `Obstacle` explains why it would have no snapshot. `IsNews` means that no
    `up` has reported this yet.
    """

    Place: str
    Obstacle: str = ""
    IsAutomatic: bool = False
    IsNews: bool = False
    Title: str = ""  # as in DataOutcome


class UpdatePreview(Wire, frozen=True, kw_only=True):
    """A preview of an update. `Pause` is why it would be stop-first; "" for a rolling update."""

    Pause: str
    # The volumes and bind mounts that a failed update would restore.
    Places: list[MountPreview]


class ChangeState(StrEnum):
    UNKNOWN = ""  # Docker Compose and released clients report no result
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"


class JobVersion(Wire, frozen=True, kw_only=True):
    """A scheduled job. `Spec` is a JobSpec in protobuf, and is empty if the job doesn't exist."""

    Name: str
    Spec: bytes = b""
    ImageId: str = ""


class RollbackRecord(Wire, frozen=True, kw_only=True):
    """The part of a history entry that only a rollback has."""

    Releases: dict[str, int]  # the release to which each service returns
    DataChanges: dict[str, int] = {}  # for each service, the change whose snapshots fit that code
    IsAutomatic: bool = False
    HasRestoredData: bool = False
    IsDelivered: bool = False  # a client has received the result


class ProjectChange(Wire, frozen=True, kw_only=True):
    """One entry of a project's history; `Time` is in Unix seconds.

    `Snapshot` is the name prefix of the change's snapshots. `ToldBinds` lists the bind mounts that
    `up` has already reported as restored only on request. `Stopped` lists the containers that a
    data rollback stopped at `StoppedNs`, until they run again. In responses, `IsRetry` means that
    the change repeats the preceding failed change.
    """

    Number: int
    Time: int
    Command: str
    Replaced: list[ReplacedContainer]
    Failed: list[FailedUpdate] = []
    Snapshot: str = ""
    # A rollback has restored the data from this change's snapshots.
    DataReturned: bool = False
    ToldBinds: list[str] = []
    Stopped: list[str] = []
    StoppedNs: int = 0
    IsRetry: bool = False
    # Format 2. These fields are unknown in the entries of Docker Compose and released clients.
    Id: str = ""
    State: ChangeState = ChangeState.UNKNOWN
    Owner: str = ""
    Error: str = ""
    EndedNs: int = 0
    IsFirst: bool = False  # the project had no containers
    Members: list[str] | None = None  # all services of the project afterwards
    Created: list[str] = []  # services that had no container
    Added: list[str] = []  # created services that were not part of the previous release
    Removed: list[ReplacedContainer] = []
    Jobs: list[JobVersion] = []  # the previous versions of the jobs that changed
    JobImages: dict[str, str] = {}  # the image ID of each job afterwards
    Versions: dict[str, str] = {}  # for the services that were due to get new containers
    Repository: str = ""  # the image repository of an automatic update
    Rollback: RollbackRecord | None = None
    HasMigrated: bool = False  # a migration service or a `pre_start` hook has begun
    OneWay: str = ""  # why the change can't be rolled back automatically
    Behind: list[str] = []  # IDs of the containers that it failed to replace or remove
    Suspended: list[str] = []  # unchanged services that it stopped and did not start again
    Unstarted: list[str] = []  # names of the containers and jobs that did not become ready
    IsSettled: bool = False  # a later change has finished or reverted it
    # Format 3.
    Installed: dict[str, list[str]] | None = None  # each service's version keys, one per replica
    NewContainers: dict[str, str] = {}  # service by name, for the containers that a failure added
    DataDependencies: dict[str, list[str]] = {}  # by service, those that either version depends on
    MigratedNs: int = 0  # when the first migration service or `pre_start` hook began


class DataRollbackRequest(Wire, frozen=True, kw_only=True):
    """`Changes` maps container ids to change numbers. Containers in `Replaced` remain stopped."""

    Changes: dict[str, int]
    Replaced: list[str] = []
    DryRun: bool = False
    Leaving: list[str] = []  # containers that are about to be removed; they also remain stopped
    IsExact: bool = False  # require that exact change to have a snapshot of all the data
    IsLatest: bool = False  # ignore the snapshots of earlier failed attempts


class DataRollbackResult(Wire, frozen=True, kw_only=True):
    """The snapshot for each volume and bind mount; "" for those that are not restored.

    `Unrelated` lists the project's unrestored volumes that neither the services nor their
    dependencies write to.
    """

    Snapshots: dict[str, str]
    Unrelated: list[str] = []
    Ages: dict[str, int] = {}  # the snapshots' ages, in seconds
    Titles: dict[str, str] = {}  # for anonymous volumes: their mount point and service
    LatestAge: int | None = None  # the age of the data with `IsLatest`, if that differs
