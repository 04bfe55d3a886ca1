"""Translates a service into the body of a container's create request.

Pure: everything that must be known of the engine (ids of other containers, the image, volumes to
carry over) is an argument. Keys that are unsupported outside a swarm or on this engine are rejected
here by name.
"""

from collections.abc import Mapping, Sequence

from sampan.compose.apply.limits import (
    translate_blkio,
    translate_device_requests,
    translate_devices,
    translate_limits,
)
from sampan.compose.apply.mounts import Mounts, make_uploads_label, translate_mounts
from sampan.compose.model.attributes import Healthcheck, Json, NetworkAttachment
from sampan.compose.model.label_checks import make_misplaced_label
from sampan.compose.model.labels import REPLACE, SENT_FILES, make_container_labels
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import make_update_labels
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.records import LightRecord

NONE_MODE = "none"
_UNSUPPORTED_KEYS = {
    "provider": "is not supported: Sampan does not run plugins",
    "use_api_socket": "is not supported: mount the engine's socket as a volume instead",
    "models": "is not supported: there is no model runner",
    "credential_spec": "is for Windows containers only",
}


class CreateInputs(LightRecord, frozen=True, kw_only=True):
    """The inputs of a create request besides the project.

    `links` are names of containers by service. `image` is the image's id, `image_volumes` the paths
    it declares. `replaces` names the container that this one replaces, and `slug` marks a
    one-off container. `aliases` says whether the service's network aliases resolve to it.
    """

    number: int = 1
    slug: str = ""
    name: str = ""
    config_hash: str = ""
    image: str = ""
    image_volumes: frozenset[str] = frozenset()
    inherited: Sequence[Json] = ()  # the replaced container's volume mounts
    links: Mapping[str, Sequence[str]] = {}
    replaces: str = ""
    aliases: bool = True


class UnsupportedServiceKey(Unsupported):
    def __init__(self, service: str, key: str, reason: str) -> None:
        super().__init__(f'service "{service}": {key} {reason}')


def check_supported(service: ComposeService) -> None:
    """Raise UnsupportedServiceKey, or InvalidArgument for an incomplete health check."""
    test = service.healthcheck
    if test is not None and test.start_interval is not None and test.start_period is None:
        raise InvalidArgument(
            "healthcheck.start_interval requires healthcheck.start_period to be set"
        )
    for key, reason in _UNSUPPORTED_KEYS.items():
        if getattr(service, key):
            raise UnsupportedServiceKey(service.name, key, reason)
    if any(hook.per_replica for hook in service.pre_start):
        raise UnsupportedServiceKey(service.name, "pre_start.per_replica", "is not supported")


def get_service_image_name(project: Project, service: ComposeService) -> str:
    """Return the service's image, or the name that a built one gets."""
    return service.image or f"{project.name}{project.separator}{service.name}"


def choose_platform(project: Project, service: ComposeService) -> str:
    """Return the service's platform, or else that of DOCKER_DEFAULT_PLATFORM, or ""."""
    return service.platform or project.environment.get("DOCKER_DEFAULT_PLATFORM", "")


def make_replica_name(project: Project, service: ComposeService, number: int) -> str:
    """Return the service's `container_name`, or else PROJECT-SERVICE-NUMBER."""
    return service.container_name or project.separator.join(
        (project.name, service.name, str(number))
    )


def make_create_body(project: Project, service: ComposeService, inputs: CreateInputs) -> Json:
    """Return the create request for a container of the service, with Compose's labels.

    Raises Unsupported for an unsupported key or mount, and InvalidArgument for an incomplete health
    check.
    """
    check_supported(service)
    mounts = translate_mounts(project, service, inputs.image_volumes, inputs.inherited)
    exposed, bindings = _translate_ports(service)
    labels = make_container_labels(
        project,
        service,
        number=inputs.number,
        slug=inputs.slug,
        config_hash=inputs.config_hash,
        image=inputs.image,
    )
    labels.update(make_update_labels(project, service))
    if uploads_label := make_uploads_label(project, service):
        labels[SENT_FILES] = uploads_label
    labels.update(make_misplaced_label(project, service))
    if inputs.replaces:
        labels[REPLACE] = inputs.replaces
    body: Json = {
        **_translate_process(project, service),
        "Labels": labels,
        "ExposedPorts": exposed,
        "HostConfig": _translate_host_config(project, service, inputs, mounts, bindings),
        "NetworkingConfig": {"EndpointsConfig": make_endpoints(project, service, inputs)},
    }
    if service.stop_grace_period is not None:
        body["StopTimeout"] = int(service.stop_grace_period.seconds)
    return body


def _translate_process(project: Project, service: ComposeService) -> Json:
    """Convert a service's command, user, environment and so on to container config."""
    body: Json = {
        "Hostname": service.hostname,
        "Domainname": service.domainname,
        "User": service.user,
        "AttachStdin": False,
        "AttachStdout": True,
        "AttachStderr": True,
        "Tty": service.tty,
        "OpenStdin": service.stdin_open,
        "StdinOnce": False,
        "Env": format_environment(service.environment),
        "Cmd": None if service.command is None else list(service.command),
        "Entrypoint": None if service.entrypoint is None else list(service.entrypoint),
        "Image": get_service_image_name(project, service),
        "WorkingDir": service.working_dir,
    }
    if service.stop_signal:
        body["StopSignal"] = service.stop_signal
    if service.healthcheck is not None:
        body["Healthcheck"] = translate_healthcheck(service.healthcheck)
    return body


def format_environment(variables: Mapping[str, str | None]) -> list[str]:
    """Return "KEY=value" entries; a bare KEY removes the image's variable."""
    return [key if value is None else f"{key}={value}" for key, value in variables.items()]


def translate_healthcheck(config: Healthcheck) -> Json:
    """Return the API's health check without unset members; `disable` gives the test NONE."""
    healthcheck = {
        "Test": ["NONE"] if config.disable else list(config.test),
        "Interval": config.interval,
        "Timeout": config.timeout,
        "StartPeriod": config.start_period,
        "StartInterval": config.start_interval,
        "Retries": config.retries,
    }
    return {key: value for key, value in healthcheck.items() if value is not None}


def _translate_ports(service: ComposeService) -> tuple[Json, Json]:
    """Return the service's ExposedPorts and PortBindings."""
    exposed: Json = {port: {} for port in service.expose}
    bindings: Json = {}
    for port in service.ports:
        key = f"{port.target}/{port.protocol or 'tcp'}"
        exposed[key] = {}
        bindings.setdefault(key, []).append({"HostIp": port.host_ip, "HostPort": port.published})
    return exposed, bindings


def translate_restart(service: ComposeService) -> Json:
    """Return the restart policy; that of `deploy` wins over `restart`.

    A `deploy` condition other than `none` or `on-failure` becomes `always`.
    """
    policy = service.deploy.restart_policy if service.deploy else None
    if policy is not None:
        name = {"none": "no", "on-failure": "on-failure"}.get(policy.condition, "always")
        return {"Name": name, "MaximumRetryCount": policy.max_attempts or 0}
    name, _, count = service.restart.partition(":")
    return {"Name": name, "MaximumRetryCount": int(count) if count.isdecimal() else 0}


def choose_network_mode(project: Project, service: ComposeService) -> str:
    """Return the already resolved `network_mode`, else the first network's name, else "none"."""
    if service.network_mode:
        return service.network_mode
    keys = service.list_networks_by_priority()
    return project.networks[keys[0]].name if keys else NONE_MODE


def _translate_host_config(
    project: Project, service: ComposeService, inputs: CreateInputs, mounts: Mounts, bindings: Json
) -> Json:
    """Return the service's HostConfig; `Init` and `Umask` are included only if they are set."""
    logging = service.logging
    host: Json = {
        "Binds": list(mounts.binds),
        "Mounts": list(mounts.mounts),
        "LogConfig": {
            "Type": logging.driver if logging else "",
            "Config": dict(logging.options) if logging else {},
        },
        "NetworkMode": choose_network_mode(project, service),
        "PortBindings": bindings,
        "RestartPolicy": translate_restart(service),
        "AutoRemove": False,
        "ExtraHosts": [
            f"{name}:{address}"
            for name, addresses in sorted(service.extra_hosts.items())
            for address in addresses
        ],
        "Links": list_links(project, service, inputs),
        "Ulimits": [limit.to_api(name) for name, limit in service.ulimits.items()],
        "Devices": translate_devices(service),
        "DeviceRequests": translate_device_requests(service),
        "Tmpfs": {
            path: options for path, _, options in (entry.partition(":") for entry in service.tmpfs)
        },
        **_translate_isolation(service),
        **translate_limits(service),
        **translate_blkio(service),
    }
    if service.init is not None:
        host["Init"] = service.init
    if service.umask is not None:
        host["Umask"] = service.umask
    return host


def _translate_isolation(service: ComposeService) -> Json:
    """Return the settings of namespaces, privileges and DNS, mostly unchanged."""
    return {
        "CapAdd": list(service.cap_add),
        "CapDrop": list(service.cap_drop),
        "CgroupParent": service.cgroup_parent,
        "CgroupnsMode": service.cgroup,
        "DeviceCgroupRules": list(service.device_cgroup_rules),
        "Dns": list(service.dns),
        "DnsOptions": list(service.dns_opt),
        "DnsSearch": list(service.dns_search),
        "GroupAdd": list(service.group_add),
        "IpcMode": service.ipc,
        "Isolation": service.isolation,
        "PidMode": service.pid,
        "Privileged": service.privileged,
        "ReadonlyRootfs": service.read_only,
        "Runtime": service.runtime,
        "SecurityOpt": list(service.security_opt),
        "StorageOpt": dict(service.storage_opt),
        "Sysctls": dict(service.sysctls),
        "Annotations": dict(service.annotations),
        "UTSMode": service.uts,
        "UsernsMode": service.userns_mode,
        "VolumesFrom": list(service.volumes_from),
    }


def list_links(project: Project, service: ComposeService, inputs: CreateInputs) -> list[str]:
    """Return "container:alias" entries for the service's `links` and `external_links`.

    Each container of a linked service gets three aliases: the link's alias or service name, its
    name without the project prefix, and its full name.
    """
    links: list[str] = []
    for link in service.links:
        target, _, alias = link.partition(":")
        for name in inputs.links.get(target, ()):
            short_name = name.removeprefix(f"{project.name}-")
            links += [f"{name}:{alias or target}", f"{name}:{short_name}", f"{name}:{name}"]
    for link in service.external_links:
        target, _, alias = link.partition(":")
        links.append(f"{target}:{alias or target}")
    return links


def make_endpoints(project: Project, service: ComposeService, inputs: CreateInputs) -> Json:
    """Return the endpoint settings by real network name; {} if `network_mode` is set.

    The service's `mac_address` belongs to the network with the highest priority.
    """
    if service.network_mode:
        return {}
    links = list_links(project, service, inputs)
    endpoints: Json = {}
    for position, key in enumerate(service.list_networks_by_priority()):
        attachment = service.networks[key]
        endpoint: Json = {"Aliases": _list_aliases(service, attachment, inputs)}
        if links:
            endpoint["Links"] = links
        if attachment is not None:
            endpoint.update(_make_endpoint_settings(attachment))
        if position == 0 and service.mac_address:
            endpoint["MacAddress"] = service.mac_address
        endpoints[project.networks[key].name] = endpoint
    return endpoints


def _list_aliases(
    service: ComposeService, attachment: NetworkAttachment | None, inputs: CreateInputs
) -> list[str]:
    """Return a container's DNS names on a network: its own, its service's and aliases.

    Without `inputs.aliases`, only its own. `use_service_name_alias: false` omits the service's.
    """
    names = [inputs.name] if inputs.name else []
    if inputs.aliases:
        if attachment is None or attachment.use_service_name_alias is not False:
            names.append(service.name)
        names += attachment.aliases if attachment else ()
    return list(dict.fromkeys(names))


def _make_endpoint_settings(attachment: NetworkAttachment) -> Json:
    """Convert a network attachment's addresses and options to endpoint settings."""
    addresses = {
        "IPv4Address": attachment.ipv4_address,
        "IPv6Address": attachment.ipv6_address,
        "LinkLocalIPs": list(attachment.link_local_ips),
    }
    options = dict(attachment.driver_opts)
    if attachment.interface_name:
        options["com.docker.network.endpoint.ifname"] = attachment.interface_name
    return {
        "IPAMConfig": {key: value for key, value in addresses.items() if value} or None,
        "MacAddress": attachment.mac_address,
        "DriverOpts": options or None,
        "GwPriority": attachment.gw_priority,
    }
