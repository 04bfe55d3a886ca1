"""The specs that a client sends for a service and its tasks (Engine API v1.51).

The swarm stores these specs unchanged ("a spec is never changed by the system");
derived values are stored in separate records. Durations are nanoseconds, memory is bytes,
CPU is billionths. The mode of a service is the one member of `ServiceMode` that is present.
"""

from typing import Any

from sampan.errors import InvalidArgument
from sampan.wire.codec import AllFields, Wire
from sampan.wire.containers import Empty, HealthConfig, Mount, Ulimit


class DriverConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Name", "Options"})
    Name: str = ""
    Options: dict[str, str] | None = None


class NetworkAttachmentConfig(Wire, frozen=True, kw_only=True):
    """`Target` is a network's id or name as given; Aliases are names within that network."""

    OMITEMPTY = AllFields()
    Target: str = ""
    Aliases: list[str] | None = None
    DriverOpts: dict[str, str] | None = None


class FileTarget(Wire, frozen=True, kw_only=True):
    """The file of a secret or config. UID and GID are decimal text, Mode permission bits."""

    Name: str = ""
    UID: str = ""
    GID: str = ""
    Mode: int = 0


class SecretReference(Wire, frozen=True, kw_only=True):
    File: FileTarget | None = None
    SecretID: str = ""
    SecretName: str = ""


class ConfigReference(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"File", "Runtime"})
    File: FileTarget | None = None
    Runtime: Empty | None = None
    ConfigID: str = ""
    ConfigName: str = ""


class DNSSettings(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    Nameservers: list[str] | None = None
    Search: list[str] | None = None
    Options: list[str] | None = None


class PrivilegeSettings(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Seccomp", "AppArmor", "NoNewPrivileges"})
    CredentialSpec: dict[str, str] | None = None
    SELinuxContext: dict[str, Any] | None = None
    Seccomp: dict[str, str] | None = None
    AppArmor: dict[str, str] | None = None
    NoNewPrivileges: bool = False


class ServiceContainer(Wire, frozen=True, kw_only=True):
    """One task's container. `Command` replaces the entrypoint, `Args` the command."""

    OMITEMPTY = AllFields(excluding={"Init", "StopGracePeriod"})
    OMITNONE = frozenset({"StopGracePeriod", "Init"})
    Image: str = ""
    Labels: dict[str, str] | None = None
    Command: list[str] | None = None
    Args: list[str] | None = None
    Hostname: str = ""
    Env: list[str] | None = None
    Dir: str = ""
    User: str = ""
    Groups: list[str] | None = None
    Privileges: PrivilegeSettings | None = None
    Init: bool | None = None
    StopSignal: str = ""
    TTY: bool = False
    OpenStdin: bool = False
    ReadOnly: bool = False
    Mounts: list[Mount] | None = None
    StopGracePeriod: int | None = None
    Healthcheck: HealthConfig | None = None
    Hosts: list[str] | None = None
    DNSConfig: DNSSettings | None = None
    Secrets: list[SecretReference] | None = None
    OomScoreAdj: int = 0
    Configs: list[ConfigReference] | None = None
    Isolation: str = ""
    Sysctls: dict[str, str] | None = None
    CapabilityAdd: list[str] | None = None
    CapabilityDrop: list[str] | None = None
    Ulimits: list[Ulimit] | None = None
    Privileged: bool = False  # Sampan extension (moby#24862)
    # Sampan extension: /dev/x[:/dev/y[:rwm]], as for `docker run --device`
    Devices: list[str] | None = None
    ImageID: str = ""  # Sampan extension: set by the manager (swarm/control/image_ids.py)


class AttachedContainer(Wire, frozen=True, kw_only=True):
    """The "task" by which a plain container is attached to an attachable network."""

    ContainerID: str = ""


class NamedResource(Wire, frozen=True, kw_only=True):
    Kind: str = ""
    Value: str = ""


class DiscreteResource(Wire, frozen=True, kw_only=True):
    Kind: str = ""
    Value: int = 0


class GenericResource(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"NamedResourceSpec", "DiscreteResourceSpec"})
    NamedResourceSpec: NamedResource | None = None
    DiscreteResourceSpec: DiscreteResource | None = None


def parse_generic_resource(text: str) -> GenericResource:
    """Parse a node resource: a count (`ssd=2`) or a name (`gpu=NAME`). Raises InvalidArgument."""
    kind, _, value = text.partition("=")
    if not kind or not value or (value[0] == "-" and value[1:].isdecimal()):
        raise InvalidArgument(f"invalid generic resource {text}: use KIND=NAME or KIND=COUNT")
    if value.isdecimal():
        return GenericResource(DiscreteResourceSpec=DiscreteResource(Kind=kind, Value=int(value)))
    return GenericResource(NamedResourceSpec=NamedResource(Kind=kind, Value=value))


class Limit(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    NanoCPUs: int = 0
    MemoryBytes: int = 0
    Pids: int = 0


class ResourceAmounts(Wire, frozen=True, kw_only=True):
    """The resources that a task reserves, or that a node has."""

    OMITEMPTY = AllFields()
    NanoCPUs: int = 0
    MemoryBytes: int = 0
    GenericResources: list[GenericResource] | None = None


class ResourceRequirements(Wire, frozen=True, kw_only=True):
    """A task's resource limits and reservations.

    `SwapBytes` is in addition to the memory limit, with -1 for unlimited. -1 unsets
    `MemorySwappiness`.
    """

    OMITEMPTY = frozenset({"Limits", "Reservations"})
    OMITNONE = frozenset({"SwapBytes", "MemorySwappiness"})
    Limits: Limit | None = None
    Reservations: ResourceAmounts | None = None
    SwapBytes: int | None = None
    MemorySwappiness: int | None = None


class TaskRestart(Wire, frozen=True, kw_only=True):
    """A task's restart policy. Absent members mean: any, 5 s, unlimited, window 0."""

    OMITEMPTY = frozenset({"Condition"})
    OMITNONE = frozenset({"Delay", "MaxAttempts", "Window"})
    Condition: str = ""
    Delay: int | None = None
    MaxAttempts: int | None = None
    Window: int | None = None


class SpreadOver(Wire, frozen=True, kw_only=True):
    SpreadDescriptor: str = ""


class PlacementPreference(Wire, frozen=True, kw_only=True):
    Spread: SpreadOver | None = None


class PlatformSpec(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Architecture", "OS"})
    Architecture: str = ""
    OS: str = ""


class PlacementRules(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    Constraints: list[str] | None = None
    Preferences: list[PlacementPreference] | None = None
    MaxReplicas: int = 0
    Platforms: list[PlatformSpec] | None = None


class TaskSpec(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields(excluding={"ForceUpdate"})
    ContainerSpec: ServiceContainer | None = None
    NetworkAttachmentSpec: AttachedContainer | None = None
    PluginSpec: dict[str, Any] | None = None
    Resources: ResourceRequirements | None = None
    RestartPolicy: TaskRestart | None = None
    Placement: PlacementRules | None = None
    Networks: list[NetworkAttachmentConfig] | None = None
    LogDriver: DriverConfig | None = None
    ForceUpdate: int = 0
    Runtime: str = ""


class ReplicatedMode(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"Replicas"})
    Replicas: int | None = None


class ReplicatedJobMode(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"MaxConcurrent", "TotalCompletions"})
    MaxConcurrent: int | None = None
    TotalCompletions: int | None = None


class ServiceMode(Wire, frozen=True, kw_only=True):
    OMITNONE = AllFields()
    Replicated: ReplicatedMode | None = None
    Global: Empty | None = None
    ReplicatedJob: ReplicatedJobMode | None = None
    GlobalJob: Empty | None = None


class UpdatePolicy(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Delay", "FailureAction", "Monitor"})
    Parallelism: int = 0  # 0: all at once
    Delay: int = 0
    FailureAction: str = ""
    Monitor: int = 0
    MaxFailureRatio: float = 0
    Order: str = ""


class PortConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = AllFields()
    Name: str = ""
    Protocol: str = ""
    TargetPort: int = 0
    PublishedPort: int = 0
    PublishMode: str = ""


class EndpointChoice(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Mode", "Ports"})
    Mode: str = ""
    Ports: list[PortConfig] | None = None


class ServiceSpec(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"UpdateConfig", "RollbackConfig", "Networks", "EndpointSpec"})
    Name: str = ""
    Labels: dict[str, str] | None = None
    TaskTemplate: TaskSpec = TaskSpec()
    Mode: ServiceMode = ServiceMode()
    UpdateConfig: UpdatePolicy | None = None
    RollbackConfig: UpdatePolicy | None = None
    Networks: list[NetworkAttachmentConfig] | None = None
    EndpointSpec: EndpointChoice | None = None


class StackCheck(Wire, frozen=True):
    """The changes that a `stack deploy` is about to make, for POST /sampan/services/check."""

    Services: list[ServiceSpec] | None = None  # in the order of their deployment
    Updated: list[str] | None = None  # the names of those that the stack already has
    Removed: list[str] | None = None  # the names of the services that are pruned first
