"""Converts a task to a container create request (pure).

Every service option is mapped here. Networks and addresses come from the task's attachments. Only
host-mode ports are published, because the routing mesh does not use port bindings. The container
has no restart policy: the swarm creates a replacement task instead.
"""

import re
from collections.abc import Iterator, Sequence
from ipaddress import ip_address

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unsupported
from sampan.network.bridge.device import derive_mac
from sampan.swarm.agent.templates import TemplateExpander
from sampan.swarm.model import Node, Task, TaskAttachment
from sampan.swarm.scheduler.resources import list_named_resources
from sampan.swarm.volume_moves import strip_move_option
from sampan.wire.containers import (
    CreateRequest,
    DeviceMapping,
    DeviceRequest,
    EndpointAddressing,
    EndpointSettings,
    HostSettings,
    LogSettings,
    Mount,
    MountBindOptions,
    NetworkingRequest,
    PortBinding,
)
from sampan.wire.services import (
    DriverConfig,
    PortConfig,
    PrivilegeSettings,
    ResourceRequirements,
    ServiceContainer,
)

LABEL_PREFIX = "com.docker.swarm"
PREDEFINED_NETWORKS = frozenset({"bridge", "host", "none", "default"})
DEFAULT_STOP_GRACE_NS = 10_000_000_000
_CDI_NAME = re.compile(r"[A-Za-z][\w.-]*/[\w.-]+=")  # vendor.com/class=name


class UnsupportedRuntime(Unsupported):
    def __init__(self) -> None:
        super().__init__("dockerexec: unsupported task runtime")


class ImageRequired(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("dockerexec: image required")


class MountedFile(Struct, frozen=True):
    """A secret or config file on the host that is mounted at `target`."""

    host_path: str
    target: str


def get_container_spec(task: Task) -> ServiceContainer:
    """Return the task's container spec. Raises UnsupportedRuntime or ImageRequired."""
    container = task.spec.ContainerSpec
    if container is None or task.spec.PluginSpec is not None:
        raise UnsupportedRuntime
    if not container.Image:
        raise ImageRequired
    return container


def make_create_request(
    task: Task,
    node: Node,
    *,
    log_driver: DriverConfig | None = None,
    files: Sequence[MountedFile] = (),
) -> CreateRequest:
    """Build the task's container create request. `log_driver` is the swarm's default.

    Raises InvalidArgument for an invalid spec or template, and Unsupported for an unsupported
    runtime or mount type.
    """
    container = get_container_spec(task)
    expander = TemplateExpander(task, node)
    ports = list_host_ports(task)
    return CreateRequest(
        Image=container.Image,
        Hostname=expander.expand(container.Hostname, "hostname"),
        User=container.User,
        Env=[*(expand_environment(task, expander) or ()), *_list_resource_variables(task)] or None,
        WorkingDir=container.Dir,
        Entrypoint=container.Command or None,
        Cmd=container.Args or None,
        Tty=container.TTY,
        OpenStdin=container.OpenStdin,
        StopSignal=container.StopSignal,
        Healthcheck=container.Healthcheck,
        Labels=make_labels(task, node),
        ExposedPorts={_format_port(port): {} for port in ports} or None,
        HostConfig=_make_host_settings(task, expander, ports, log_driver, files),
        NetworkingConfig=NetworkingRequest(EndpointsConfig=_make_endpoints(task)),
    )


def make_labels(task: Task, node: Node) -> dict[str, str]:
    """Return the container's own labels and those that name its node, service and task."""
    labels = (task.spec.ContainerSpec.Labels if task.spec.ContainerSpec else None) or {}
    return {
        **labels,
        f"{LABEL_PREFIX}.node.id": node.id,
        f"{LABEL_PREFIX}.service.id": task.service_id,
        f"{LABEL_PREFIX}.service.name": task.service_name,
        f"{LABEL_PREFIX}.task": "",
        f"{LABEL_PREFIX}.task.id": task.id,
        f"{LABEL_PREFIX}.task.name": task.name,
    }


def expand_environment(task: Task, expander: TemplateExpander) -> list[str] | None:
    """Return the spec's `Env` with templates expanded; an unset or empty one is unchanged."""
    env = get_container_spec(task).Env
    return env and [expander.expand(entry, "env") for entry in env]


def _list_resource_variables(task: Task) -> list[str]:
    """Return generic resources as environment variables such as `DOCKER_RESOURCE_GPU=a,b`."""
    values: dict[str, list[str]] = {}
    for resource in task.generic_resources:
        if resource_spec := resource.NamedResourceSpec or resource.DiscreteResourceSpec:
            values.setdefault(resource_spec.Kind.upper(), []).append(str(resource_spec.Value))
    return [f"DOCKER_RESOURCE_{kind}={','.join(names)}" for kind, names in values.items()]


def list_host_ports(task: Task) -> tuple[PortConfig, ...]:
    """Return the ports that are published on the node itself, not in the routing mesh."""
    ports = task.endpoint.ports if task.endpoint else ()
    return tuple(port for port in ports if port.PublishMode == "host")


def get_stop_grace_s(task: Task) -> int:
    """Return the whole seconds between the stop signal and the kill; 10 by default."""
    grace_ns = task.spec.ContainerSpec.StopGracePeriod if task.spec.ContainerSpec else None
    return (DEFAULT_STOP_GRACE_NS if grace_ns is None else grace_ns) // 1_000_000_000


# --- host side ------------------------------------------------------------------------------------


def _make_host_settings(
    task: Task,
    expander: TemplateExpander,
    ports: Sequence[PortConfig],
    log_driver: DriverConfig | None,
    files: Sequence[MountedFile],
) -> HostSettings:
    """Build the task's HostConfig: limits, mounts, port bindings, devices, security and DNS.

    The task's log driver overrides `log_driver`. `files` become read-only bind mounts. Devices and
    named resources with CDI names become one CDI device request.
    """
    container = get_container_spec(task)
    resources = task.spec.Resources or ResourceRequirements()
    limits = resources.Limits
    dns = container.DNSConfig
    driver = task.spec.LogDriver or log_driver or DriverConfig()
    bindings = {
        _format_port(port): [PortBinding(HostPort=str(port.PublishedPort or ""))] for port in ports
    }
    resource_names = [name for _, name in list_named_resources(task.generic_resources)]
    cdi = [name for name in (*(container.Devices or ()), *resource_names) if _CDI_NAME.match(name)]
    return HostSettings(
        NetworkMode=_choose_network_mode(task.networks),
        PortBindings=bindings or None,
        Mounts=[*_expand_mounts(container, expander), *map(_make_file_mount, files)] or None,
        NanoCpus=limits.NanoCPUs if limits else 0,
        Memory=limits.MemoryBytes if limits else 0,
        MemorySwap=_compute_swap(resources),
        MemorySwappiness=resources.MemorySwappiness,
        PidsLimit=(limits.Pids or None) if limits else None,
        GroupAdd=container.Groups,
        ReadonlyRootfs=container.ReadOnly,
        Isolation=container.Isolation,
        Init=container.Init,
        Sysctls=container.Sysctls,
        CapAdd=container.CapabilityAdd,
        CapDrop=container.CapabilityDrop,
        Ulimits=container.Ulimits,
        OomScoreAdj=container.OomScoreAdj,
        Privileged=container.Privileged,
        Devices=[parse_device(text) for text in container.Devices or () if text not in cdi] or None,
        DeviceRequests=[DeviceRequest(Driver="cdi", DeviceIDs=cdi)] if cdi else None,
        SecurityOpt=list(_list_security_options(container.Privileges)) or None,
        ExtraHosts=list(_convert_hosts(container.Hosts or ())) or None,
        Dns=dns.Nameservers if dns else None,
        DnsSearch=dns.Search if dns else None,
        DnsOptions=dns.Options if dns else None,
        LogConfig=LogSettings(Type=driver.Name, Config=driver.Options),
    )


def _compute_swap(resources: ResourceRequirements) -> int:
    """Return the limit of memory plus swap; 0 for the default, -1 for unlimited."""
    if resources.SwapBytes is None or resources.Limits is None:
        return 0
    if resources.SwapBytes < 0:
        return -1
    return resources.Limits.MemoryBytes + resources.SwapBytes


def parse_device(text: str) -> DeviceMapping:
    """Parse /dev/x[:/dev/y[:rwm]], as `docker run --device` takes it.

    Raises InvalidArgument for extra fields or a relative host path.
    """
    host_path, *rest = text.split(":")
    container_path = host_path
    permissions = "rwm"
    if len(rest) == 1 and not rest[0].startswith("/"):
        permissions = rest[0]
    elif rest:
        container_path = rest[0]
        permissions = rest[1] if len(rest) > 1 else permissions
    if len(rest) > 2 or not host_path.startswith("/"):
        raise InvalidArgument(f"invalid device specification: {text}")
    return DeviceMapping(
        PathOnHost=host_path, PathInContainer=container_path, CgroupPermissions=permissions
    )


def _expand_mounts(container: ServiceContainer, expander: TemplateExpander) -> Iterator[Mount]:
    """Yield the mounts with templates expanded in source, target and volume labels.

    The type defaults to volume, and the move option is stripped. Raises Unsupported for npipe and
    cluster mounts.
    """
    for mount in map(strip_move_option, container.Mounts or ()):
        if mount.Type in {"npipe", "cluster"}:
            raise Unsupported(f"mounts of type {mount.Type} aren't supported")
        volume = mount.VolumeOptions
        if volume is not None and volume.Labels:
            expanded = {
                key: expander.expand(value, "mounts") for key, value in volume.Labels.items()
            }
            volume = replace(volume, Labels=expanded)
        yield replace(
            mount,
            Type=mount.Type or "volume",
            Source=expander.expand(mount.Source, "mounts"),
            Target=expander.expand(mount.Target, "mounts"),
            VolumeOptions=volume,
        )


def _make_file_mount(file: MountedFile) -> Mount:
    """Return a read-only, private bind mount of the file."""
    return Mount(
        Type="bind",
        Source=file.host_path,
        Target=file.target,
        ReadOnly=True,
        BindOptions=MountBindOptions(Propagation="rprivate"),
    )


def _list_security_options(privileges: PrivilegeSettings | None) -> Iterator[str]:
    """Yield `--security-opt` values for no-new-privileges, seccomp, AppArmor and SELinux.

    Default modes yield nothing. Raises InvalidArgument for an undecodable seccomp profile.
    """
    if privileges is None:
        return
    if privileges.NoNewPrivileges:
        yield "no-new-privileges=true"
    seccomp = privileges.Seccomp
    apparmor = privileges.AppArmor
    selinux = privileges.SELinuxContext
    if seccomp and seccomp.get("Mode") == "unconfined":
        yield "seccomp=unconfined"
    if seccomp and seccomp.get("Mode") == "custom":
        yield f"seccomp={_decode_profile(seccomp.get('Profile', ''))}"
    if apparmor and apparmor.get("Mode") == "disabled":
        yield "apparmor=unconfined"
    if selinux and selinux.get("Disable"):
        yield "label=disable"
        return
    for key in ("User", "Role", "Type", "Level") if selinux else ():
        if selinux and selinux.get(key):
            yield f"label={key.lower()}:{selinux[key]}"


def _decode_profile(profile: str) -> str:
    """Decode a seccomp profile from the API's base64. Raises InvalidArgument."""
    try:
        return msgspec.convert(profile, bytes, strict=False).decode()
    except (msgspec.ValidationError, UnicodeDecodeError) as error:
        raise InvalidArgument("the seccomp profile can't be read") from error


def _convert_hosts(entries: Sequence[str]) -> Iterator[str]:
    """Convert `IP name [alias...]`, as in /etc/hosts, to `name:IP`."""
    for entry in entries:
        address, *names = entry.split()
        for name in names:
            yield f"{name}:{address}"


# --- networks -------------------------------------------------------------------------------------


def _choose_network_mode(networks: Sequence[TaskAttachment]) -> str:
    """Return the first network's id, or "default" if there is none."""
    return networks[0].network_id if networks else "default"


def _make_endpoints(task: Task) -> dict[str, EndpointSettings] | None:
    """Return the endpoints by network id; None for no network or a single predefined one."""
    return {
        attachment.network_id: _make_endpoint(attachment)
        for index, attachment in enumerate(task.networks)
        if index or len(task.networks) > 1 or attachment.network_id not in PREDEFINED_NETWORKS
    } or None


def _make_endpoint(attachment: TaskAttachment) -> EndpointSettings:
    """Return settings with the first address of each IP version, and a MAC derived from IPv4."""
    ips = [text.partition("/")[0] for text in attachment.addresses]
    ipv4 = next((text for text in ips if ip_address(text).version == 4), "")
    ipv6 = next((text for text in ips if ip_address(text).version == 6), "")
    return EndpointSettings(
        NetworkID=attachment.network_id,
        IPAMConfig=EndpointAddressing(IPv4Address=ipv4, IPv6Address=ipv6) if ips else None,
        Aliases=list(attachment.aliases) or None,
        DriverOpts=attachment.driver_opts or None,
        MacAddress=derive_mac(ipv4) if ipv4 else "",
    )


def _format_port(port: PortConfig) -> str:
    """Return the target port as "80/tcp"; the protocol defaults to TCP."""
    return f"{port.TargetPort}/{port.Protocol or 'tcp'}"
