"""The specs that a client sends for a swarm, its nodes, secrets and configs (Engine API v1.51).

The swarm stores them unchanged; see wire/services.py. Durations are nanoseconds.
"""

from sampan.wire.codec import AllFields, Wire
from sampan.wire.services import DriverConfig


class ObjectVersion(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Index"})
    Index: int = 0


class OrchestrationConfig(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"TaskHistoryRetentionLimit"})
    TaskHistoryRetentionLimit: int | None = None


class RaftConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"SnapshotInterval", "LogEntriesForSlowFollowers"})
    OMITNONE = frozenset({"KeepOldSnapshots"})
    SnapshotInterval: int = 0
    KeepOldSnapshots: int | None = None
    LogEntriesForSlowFollowers: int = 0
    ElectionTick: int = 0
    HeartbeatTick: int = 0


class DispatcherConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"HeartbeatPeriod"})
    HeartbeatPeriod: int = 0


class ExternalCA(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Options"})
    Protocol: str = ""
    URL: str = ""
    Options: dict[str, str] | None = None
    CACert: str = ""


class CertificateConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    NodeCertExpiry: int = 0
    ExternalCAs: list[ExternalCA] | None = None
    SigningCACert: str = ""
    SigningCAKey: str = ""
    ForceRotate: int = 0


class TaskDefaultConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"LogDriver"})
    LogDriver: DriverConfig | None = None


class LockConfig(Wire, frozen=True, kw_only=True):
    AutoLockManagers: bool = False


class SwarmSpec(Wire, frozen=True, kw_only=True):
    Name: str = ""
    Labels: dict[str, str] | None = None
    Orchestration: OrchestrationConfig = OrchestrationConfig()
    Raft: RaftConfig = RaftConfig()
    Dispatcher: DispatcherConfig = DispatcherConfig()
    CAConfig: CertificateConfig = CertificateConfig()
    TaskDefaults: TaskDefaultConfig = TaskDefaultConfig()
    EncryptionConfig: LockConfig = LockConfig()


class NodeSpec(Wire, frozen=True, kw_only=True):
    """Role: worker or manager. Availability: active, pause or drain."""

    OMITEMPTY = frozenset({"Name", "Role", "Availability"})
    Name: str = ""
    Labels: dict[str, str] | None = None
    Role: str = ""
    Availability: str = ""


class SecretSpec(Wire, frozen=True, kw_only=True):
    """A secret's spec. `Data` is standard base64 and is never returned by the API."""

    OMITEMPTY = frozenset({"Data", "Driver", "Templating"})
    Name: str = ""
    Labels: dict[str, str] | None = None
    Data: str = ""
    Driver: DriverConfig | None = None
    Templating: DriverConfig | None = None


class ConfigSpec(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Data", "Templating"})
    Name: str = ""
    Labels: dict[str, str] | None = None
    Data: str = ""
    Templating: DriverConfig | None = None
