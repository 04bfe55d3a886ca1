"""Swarm objects as clients see them: Swarm, Node, Service, Task, Secret, Config (API v1.51).

Empty fields are omitted, `{}` or `null` exactly as with dockerd and Go's `omitempty`, because
clients test for presence. Specs are those of wire/services.py and wire/swarm.py. Times are RFC 3339
with nanoseconds.
"""

from sampan.wire.codec import AllFields, Wire
from sampan.wire.networks import IPAMConfig
from sampan.wire.services import (
    DriverConfig,
    EndpointChoice,
    GenericResource,
    PlatformSpec,
    PortConfig,
    ResourceAmounts,
    ServiceSpec,
    TaskSpec,
)
from sampan.wire.swarm import ConfigSpec, NodeSpec, ObjectVersion, SecretSpec, SwarmSpec


class StoredView(Wire, frozen=True, kw_only=True):
    """The fields that all swarm objects have in common."""

    ID: str
    Version: ObjectVersion
    CreatedAt: str
    UpdatedAt: str


class JoinTokens(Wire, frozen=True, kw_only=True):
    Worker: str
    Manager: str


class TLSInfo(Wire, frozen=True, kw_only=True):
    """The trust root, and the issuing CA's subject and public key as base64 DER."""

    OMITEMPTY = AllFields()
    TrustRoot: str = ""
    CertIssuerSubject: str = ""
    CertIssuerPublicKey: str = ""


class ClusterInfo(StoredView, frozen=True, kw_only=True):
    """The swarm without its tokens: what /info shows."""

    Spec: SwarmSpec
    TLSInfo: TLSInfo
    RootRotationInProgress: bool = False
    DefaultAddrPool: list[str] = []
    SubnetSize: int = 0
    DataPathPort: int = 0


class SwarmView(ClusterInfo, frozen=True, kw_only=True):
    JoinTokens: JoinTokens


class UnlockKey(Wire, frozen=True, kw_only=True):
    UnlockKey: str = ""


class InitRequest(Wire, frozen=True, kw_only=True):
    """Body of POST /swarm/init."""

    ListenAddr: str = ""
    AdvertiseAddr: str = ""
    DataPathAddr: str = ""
    DataPathPort: int = 0
    ForceNewCluster: bool = False
    Spec: SwarmSpec = SwarmSpec()
    AutoLockManagers: bool = False
    Availability: str = ""
    DefaultAddrPool: list[str] | None = None
    SubnetSize: int = 0


class JoinRequest(Wire, frozen=True, kw_only=True):
    """Body of POST /swarm/join."""

    ListenAddr: str = ""
    AdvertiseAddr: str = ""
    DataPathAddr: str = ""
    RemoteAddrs: list[str] | None = None
    JoinToken: str = ""
    Availability: str = ""


# --- nodes --------------------------------------------------------------------------------------


class PluginView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Type", "Name"})
    Type: str = ""
    Name: str = ""


class EngineView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    EngineVersion: str = ""
    Labels: dict[str, str] | None = None
    Plugins: list[PluginView] | None = None


class NodeDescriptionView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Hostname"})
    Hostname: str = ""
    Platform: PlatformSpec = PlatformSpec()
    Resources: ResourceAmounts = ResourceAmounts()
    Engine: EngineView = EngineView()
    TLSInfo: TLSInfo


class NodeStatusView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    State: str = ""
    Message: str = ""
    Addr: str = ""


class ManagerStatusView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    Leader: bool = False
    Reachability: str = ""
    Addr: str = ""


class NodeView(StoredView, frozen=True, kw_only=True):
    OMITNONE = frozenset({"ManagerStatus"})
    Spec: NodeSpec
    Description: NodeDescriptionView
    Status: NodeStatusView
    ManagerStatus: ManagerStatusView | None = None


# --- services -----------------------------------------------------------------------------------


class VirtualIPView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"NetworkID", "Addr"})
    NetworkID: str = ""
    Addr: str = ""


class EndpointView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Ports", "VirtualIPs"})
    Spec: EndpointChoice = EndpointChoice()
    Ports: list[PortConfig] | None = None
    VirtualIPs: list[VirtualIPView] | None = None


class UpdateStatusView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    State: str = ""
    StartedAt: str = ""
    CompletedAt: str = ""
    Message: str = ""


class ServiceStatusView(Wire, frozen=True, kw_only=True):
    RunningTasks: int = 0
    DesiredTasks: int = 0
    CompletedTasks: int = 0


class JobStatusView(Wire, frozen=True, kw_only=True):
    """A job's status. `NextExecution` and `LastSkipped` (a missed run) are Sampan extensions."""

    OMITEMPTY = frozenset({"LastExecution", "NextExecution", "LastSkipped"})
    JobIteration: ObjectVersion = ObjectVersion()
    LastExecution: str = ""
    NextExecution: str = ""
    LastSkipped: str = ""


class ScalingView(Wire, frozen=True, kw_only=True):
    """The last autoscaling change and its reason. A Sampan extension."""

    ChangedAt: str
    Before: int
    After: int
    Reason: str


class ServiceView(StoredView, frozen=True, kw_only=True):
    OMITNONE = frozenset(
        {"PreviousSpec", "UpdateStatus", "ServiceStatus", "JobStatus", "Scaling", "Load"}
    )
    Spec: ServiceSpec
    PreviousSpec: ServiceSpec | None = None
    Endpoint: EndpointView = EndpointView()
    UpdateStatus: UpdateStatusView | None = None
    ServiceStatus: ServiceStatusView | None = None
    JobStatus: JobStatusView | None = None
    Scaling: ScalingView | None = None
    Load: str | None = None  # Sampan extension: the measured load of an autoscaled service


class ServiceCreated(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"Warnings"})
    ID: str
    Warnings: list[str] | None = None


class Rebalanced(Wire, frozen=True, kw_only=True):
    """The ids of the tasks that a rebalance moves. A Sampan extension."""

    Moved: list[str]


class ServiceUpdated(Wire, frozen=True, kw_only=True):
    Warnings: list[str] | None = None


# --- tasks --------------------------------------------------------------------------------------


class ContainerStatusView(Wire, frozen=True, kw_only=True):
    ContainerID: str = ""
    PID: int = 0
    ExitCode: int = 0


class PortStatusView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Ports"})
    Ports: list[PortConfig] | None = None


class TaskStatusView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Timestamp", "State", "Message", "Err"})
    OMITNONE = frozenset({"ContainerStatus"})
    Timestamp: str = ""
    State: str = ""
    Message: str = ""
    Err: str = ""
    ContainerStatus: ContainerStatusView | None = None
    PortStatus: PortStatusView = PortStatusView()


class SwarmNetworkSpec(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields(excluding={"Name", "Labels"})
    Name: str
    Labels: dict[str, str] = {}
    DriverConfiguration: DriverConfig | None = None
    IPv6Enabled: bool = False
    Internal: bool = False
    Attachable: bool = False
    Ingress: bool = False
    IPAMOptions: "SwarmIPAM | None" = None
    Scope: str = ""


class SwarmIPAM(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Driver", "Configs"})
    Driver: DriverConfig | None = None
    Configs: list[IPAMConfig] | None = None


class SwarmNetworkView(StoredView, frozen=True, kw_only=True):
    """A network inside a task's attachments; elsewhere networks have their own view."""

    OMITEMPTY = frozenset({"DriverState", "IPAMOptions"})
    Spec: SwarmNetworkSpec
    DriverState: DriverConfig | None = None
    IPAMOptions: SwarmIPAM | None = None


class AttachmentView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Addresses"})
    Network: SwarmNetworkView
    Addresses: list[str] | None = None


class TaskView(StoredView, frozen=True, kw_only=True):
    OMITEMPTY = frozenset(
        {"Name", "ServiceID", "Slot", "NodeID", "NetworksAttachments", "GenericResources"}
    )
    OMITNONE = frozenset({"JobIteration"})
    Name: str = ""
    Labels: dict[str, str] = {}
    Spec: TaskSpec
    ServiceID: str = ""
    Slot: int = 0
    NodeID: str = ""
    Status: TaskStatusView
    DesiredState: str
    NetworksAttachments: list[AttachmentView] | None = None
    GenericResources: list[GenericResource] | None = None
    JobIteration: ObjectVersion | None = None


# --- secrets, configs ---------------------------------------------------------------------------


class Created(Wire, frozen=True, kw_only=True):
    ID: str


class RevisionView(Wire, frozen=True, kw_only=True):
    """One version of a secret's or config's content. A Sampan extension."""

    Number: int
    CreatedAt: str


class SecretView(StoredView, frozen=True, kw_only=True):
    """A secret, always without `Spec.Data`. `Editions` lists current and previous versions."""

    OMITEMPTY = frozenset({"Editions"})
    Spec: SecretSpec
    Editions: list[RevisionView] | None = None


class ConfigView(StoredView, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Editions"})
    Spec: ConfigSpec
    Editions: list[RevisionView] | None = None


# --- /info --------------------------------------------------------------------------------------


class Peer(Wire, frozen=True, kw_only=True):
    NodeID: str
    Addr: str


class SwarmInfo(Wire, frozen=True, kw_only=True):
    """This node's swarm status. `LocalNodeState`: inactive, pending, active, error, locked.

    `LocalNodeState` must never be empty, or the CLI would print a swarm block.
    """

    OMITEMPTY = frozenset({"Nodes", "Managers", "Cluster", "Warnings"})
    NodeID: str = ""
    NodeAddr: str = ""
    LocalNodeState: str = "inactive"
    ControlAvailable: bool = False
    Error: str = ""
    RemoteManagers: list[Peer] | None = None
    Nodes: int = 0
    Managers: int = 0
    Cluster: ClusterInfo | None = None
    Warnings: list[str] | None = None
