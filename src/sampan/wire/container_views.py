"""Container API responses: list, inspect, update and prune.

Field names, order and null/[]/absent are those of a real engine (golden JSON in
tests/unit/engine/containers/golden). Times are RFC 3339 with nanoseconds except `Created` of a
list, which is seconds.
"""

from msgspec import structs

from sampan.wire.codec import Wire
from sampan.wire.containers import (
    ContainerConfig,
    EndpointSettings,
    HostSettings,
    PortBinding,
    Resources,
    RestartSettings,
)
from sampan.wire.images import OciDescriptor

Version = tuple[int, int]
_PREDEFINED_NETWORKS = frozenset({"bridge", "host", "none"})  # networks without aliases


class Port(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"IP", "PublicPort"})
    IP: str = ""
    PrivatePort: int
    PublicPort: int = 0
    Type: str = "tcp"


class MountView(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Name", "Driver"})
    Type: str
    Name: str = ""
    Source: str = ""
    Destination: str
    Driver: str = ""
    Mode: str = ""
    RW: bool = True
    Propagation: str = ""


class SummaryHostConfig(Wire, frozen=True, kw_only=True):
    OMITEMPTY = frozenset({"Annotations"})
    NetworkMode: str
    Annotations: dict[str, str] | None = None


class SummaryNetworks(Wire, frozen=True, kw_only=True):
    Networks: dict[str, EndpointSettings]


class HealthSummary(Wire, frozen=True, kw_only=True):
    """A container's health; `Status` is "none" without a health check."""

    Status: str = "none"
    FailingStreak: int = 0


class ContainerSummary(Wire, frozen=True, kw_only=True):
    """One row of `docker ps`."""

    OMITEMPTY = frozenset({"SizeRw", "SizeRootFs"})
    OMITNONE = frozenset({"Health", "ImageManifestDescriptor"})
    Id: str
    Names: list[str]
    Image: str
    ImageID: str
    ImageManifestDescriptor: OciDescriptor | None = None
    Command: str
    Created: int
    Ports: list[Port]
    SizeRw: int = 0
    SizeRootFs: int = 0
    Labels: dict[str, str]
    State: str
    Status: str
    HostConfig: SummaryHostConfig
    NetworkSettings: SummaryNetworks
    Mounts: list[MountView]
    Health: HealthSummary | None = None


class HealthResultView(Wire, frozen=True, kw_only=True):
    Start: str
    End: str
    ExitCode: int
    Output: str


class HealthView(Wire, frozen=True, kw_only=True):
    Status: str
    FailingStreak: int
    Log: list[HealthResultView]


class StateView(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"Health"})
    Status: str
    Running: bool
    Paused: bool
    Restarting: bool
    OOMKilled: bool
    Dead: bool
    Pid: int
    ExitCode: int
    Error: str
    StartedAt: str
    FinishedAt: str
    Health: HealthView | None = None


class GraphDriverView(Wire, frozen=True, kw_only=True):
    Data: dict[str, str] | None
    Name: str


class NetworkSettingsView(Wire, frozen=True, kw_only=True):
    """The members from EndpointID to MacAddress repeat the default bridge's endpoint."""

    Bridge: str = ""
    SandboxID: str = ""
    SandboxKey: str = ""
    Ports: dict[str, list[PortBinding] | None]
    HairpinMode: bool = False
    LinkLocalIPv6Address: str = ""
    LinkLocalIPv6PrefixLen: int = 0
    SecondaryIPAddresses: list[str] | None = None
    SecondaryIPv6Addresses: list[str] | None = None
    EndpointID: str = ""
    Gateway: str = ""
    GlobalIPv6Address: str = ""
    GlobalIPv6PrefixLen: int = 0
    IPAddress: str = ""
    IPPrefixLen: int = 0
    IPv6Gateway: str = ""
    MacAddress: str = ""
    Networks: dict[str, EndpointSettings]


class ContainerInspect(Wire, frozen=True, kw_only=True):
    OMITNONE = frozenset({"SizeRw", "SizeRootFs", "ImageManifestDescriptor"})
    Id: str
    Created: str
    Path: str
    Args: list[str]
    State: StateView
    Image: str
    ImageManifestDescriptor: OciDescriptor | None = None
    ResolvConfPath: str
    HostnamePath: str
    HostsPath: str
    LogPath: str
    Name: str
    RestartCount: int
    Driver: str
    Platform: str
    MountLabel: str = ""
    ProcessLabel: str = ""
    AppArmorProfile: str = ""
    ExecIDs: list[str] | None
    HostConfig: HostSettings
    GraphDriver: GraphDriverView
    SizeRw: int | None = None
    SizeRootFs: int | None = None
    Mounts: list[MountView]
    Config: ContainerConfig
    NetworkSettings: NetworkSettingsView


def adapt_summary(container: ContainerSummary) -> ContainerSummary:
    """Return a row of the container list without `Health`, as API versions before 1.52 do."""
    return structs.replace(container, Health=None)


def adapt_inspect(version: Version, container: ContainerInspect) -> ContainerInspect:
    """Return a container's inspect as API `version` shows it.

    Before 1.48 it has no `ImageManifestDescriptor`. Before 1.45 the aliases in user-defined
    networks include the short id and the hostname. Compose 1 looks for the id, and reconnects a
    container that does not have that alias.
    """
    if version < (1, 48):
        container = structs.replace(container, ImageManifestDescriptor=None)
    if version >= (1, 45):
        return container
    implicit_aliases = [container.Id[:12], *filter(None, [container.Config.Hostname])]
    networks = {
        name: endpoint
        if name in _PREDEFINED_NETWORKS
        else structs.replace(
            endpoint, Aliases=list(dict.fromkeys([*(endpoint.Aliases or ()), *implicit_aliases]))
        )
        for name, endpoint in container.NetworkSettings.Networks.items()
    }
    settings = structs.replace(container.NetworkSettings, Networks=networks)
    return structs.replace(container, NetworkSettings=settings)


class UpdateRequest(Resources, frozen=True, kw_only=True):
    """Body of POST /containers/{id}/update."""

    RestartPolicy: RestartSettings = RestartSettings()


class ContainerUpdated(Wire, frozen=True, kw_only=True):
    Warnings: list[str] | None


class ContainersPruned(Wire, frozen=True, kw_only=True):
    ContainersDeleted: list[str] | None
    SpaceReclaimed: int
