"""Build definitions from `inspect` responses of Docker or of earlier versions' backups. Pure.

IDs and addresses that the other engine assigned are omitted.
"""

from collections.abc import Callable, Mapping

from msgspec.structs import asdict, replace

from sampan.engine.containers.create.explicit_settings import subtract_image
from sampan.engine.definitions.model import ContainerDefinition, ResolvedMount
from sampan.lib.go import gotime
from sampan.lib.ids import shorten_id
from sampan.oci.image_config import ImageRunConfig
from sampan.wire.codec import Wire
from sampan.wire.containers import (
    ContainerConfig,
    CreateRequest,
    EndpointSettings,
    HostSettings,
    NetworkingRequest,
)
from sampan.wire.networks import NetworkCreate, NetworkView
from sampan.wire.volumes import VolumeCreate, VolumeView


class _State(Wire, frozen=True, kw_only=True):
    Running: bool = False
    Paused: bool = False
    StartedAt: str = ""


class _Networking(Wire, frozen=True, kw_only=True):
    Networks: dict[str, EndpointSettings] = {}


class InspectedContainer(Wire, frozen=True, kw_only=True):
    """The fields of an `inspect` response that define a container; `codec.convert` reads them."""

    Id: str
    Name: str
    Image: str = ""
    Config: ContainerConfig = ContainerConfig()
    HostConfig: HostSettings = HostSettings()
    Mounts: list[ResolvedMount] = []
    NetworkSettings: _Networking = _Networking()
    State: _State = _State()


def define_container(
    container: InspectedContainer,
    image: ImageRunConfig,
    names: Mapping[str, str],
    default_runtime: str = "",
) -> ContainerDefinition:
    """Return a container's definition; `names` has the names of containers and networks by id.

    Omits the image's settings, the default runtime, nonempty masked and read-only paths, MAC
    addresses of endpoints and the short-id alias. In `container:` network mode, also omits the
    domain name and ports.
    """
    host = map_container_references(container.HostConfig, lambda text: names.get(text, text))
    links = [text.removeprefix("/").partition(":") for text in host.Links or ()]
    host = replace(
        host,
        NetworkMode=names.get(host.NetworkMode, host.NetworkMode),
        Links=[f"{name}:{alias.rpartition('/')[2]}" for name, _, alias in links] or None,
        Runtime="" if host.Runtime == default_runtime else host.Runtime,
        # The current default masks more.
        MaskedPaths=None if host.MaskedPaths else host.MaskedPaths,
        ReadonlyPaths=None if host.ReadonlyPaths else host.ReadonlyPaths,
    )
    user_config, hostname = split_hostname(
        subtract_image(container.Config, image), container.Id, host
    )
    if host.NetworkMode.startswith("container:"):  # these settings belong to the other container
        user_config = replace(user_config, Domainname="", ExposedPorts=None)
        host = replace(host, PortBindings=None)
    endpoints = {
        names.get(network, network): EndpointSettings(
            IPAMConfig=endpoint.IPAMConfig,
            Links=endpoint.Links,
            Aliases=[alias for alias in endpoint.Aliases or () if alias != shorten_id(container.Id)]
            or None,
            DriverOpts=endpoint.DriverOpts,
            GwPriority=endpoint.GwPriority,
        )
        for network, endpoint in container.NetworkSettings.Networks.items()
    }
    networking = NetworkingRequest(EndpointsConfig=endpoints)
    return ContainerDefinition(
        Id=container.Id,
        Name=container.Name.removeprefix("/"),
        ImageId=container.Image,
        Hostname=hostname,
        Request=CreateRequest(**asdict(user_config), HostConfig=host, NetworkingConfig=networking),
        Mounts=container.Mounts,
        Running=container.State.Running,
        Paused=container.State.Paused,
        StartedNs=gotime.parse_ns(container.State.StartedAt) if container.State.StartedAt else 0,
    )


def split_hostname(
    config: ContainerConfig, identifier: str, host: HostSettings
) -> tuple[ContainerConfig, str]:
    """Return the config without a generated hostname, and that hostname if it must be kept.

    Only the container's short id is kept. The hostname of `container:` network mode or host UTS
    mode is dropped. Otherwise return the config unchanged, and "".
    """
    if host.NetworkMode.startswith("container:") or host.UTSMode == "host":
        return replace(config, Hostname=""), ""
    if config.Hostname == shorten_id(identifier):
        return replace(config, Hostname=""), config.Hostname
    return config, ""


def map_container_references(host: HostSettings, resolve: Callable[[str], str]) -> HostSettings:
    """Apply `resolve` to each container whose namespaces or volumes these settings share."""

    def convert(mode: str) -> str:
        kind, _, container = mode.partition(":")
        return f"container:{resolve(container)}" if kind == "container" else mode

    sources = [text.partition(":") for text in host.VolumesFrom or ()]
    return replace(
        host,
        NetworkMode=convert(host.NetworkMode),
        IpcMode=convert(host.IpcMode),
        PidMode=convert(host.PidMode),
        VolumesFrom=[resolve(container) + colon + mode for container, colon, mode in sources]
        or None,
    )


def define_volume(volume: VolumeView) -> VolumeCreate:
    """Return the create request for a volume, without `size`, which only Docker on XFS has."""
    options = {key: text for key, text in (volume.Options or {}).items() if key != "size"}
    return VolumeCreate(
        Name=volume.Name, Driver=volume.Driver, DriverOpts=options, Labels=volume.Labels
    )


def define_network(network: NetworkView) -> NetworkCreate:
    """Return the create request for a network with the same settings and subnets.

    A network with `ConfigFrom` gets only that, its name and its driver.
    """
    if network.ConfigFrom.Network:  # all other settings come from that network
        return NetworkCreate(
            Name=network.Name, Driver=network.Driver, ConfigFrom=network.ConfigFrom
        )
    return NetworkCreate(
        Name=network.Name,
        Driver=network.Driver,
        Internal=network.Internal,
        Attachable=network.Attachable,
        EnableIPv4=None if network.EnableIPv4 else False,
        EnableIPv6=network.EnableIPv6,
        ConfigOnly=network.ConfigOnly,
        IPAM=network.IPAM,
        Options=network.Options,
        Labels=network.Labels,
    )
