"""Translate a Compose service to the ContainerSpec of a swarm task. Pure; see spec.py."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from sampan.compose.apply.translate import format_environment, translate_healthcheck
from sampan.compose.model.attributes import Healthcheck, Json, VolumeMount
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument
from sampan.lib.units import parse_size_bytes

NAMESPACE_LABEL = "com.docker.stack.namespace"
DEFAULT_FILE_MODE = 0o444


def prefix_with_stack(project: Project, name: str) -> str:
    return f"{project.name}_{name}"


def add_stack_label(project: Project, labels: Mapping[str, str]) -> dict[str, str]:
    return {**labels, NAMESPACE_LABEL: project.name}


def drop_unset(document: Json) -> Json:
    """Return the document without None and empty lists, also inside its TaskTemplate."""
    pruned = {key: field for key, field in document.items() if field is not None and field != []}
    if "TaskTemplate" in pruned:
        pruned["TaskTemplate"] = drop_unset(pruned["TaskTemplate"])
    return pruned


def make_container_spec(
    project: Project, service: ComposeService, get_file_id: Callable[[str, str], str]
) -> Json:
    """Build a swarm ContainerSpec without unset fields.

    `get_file_id(kind, name)` returns a secret's or config's ID. Raises InvalidArgument for a
    `security_opt` that swarm services do not support.
    """
    spec: Json = {
        "Image": service.image,
        "Command": list(service.entrypoint) if service.entrypoint is not None else None,
        "Args": list(service.command) if service.command is not None else None,
        "Hostname": service.hostname or None,
        "Labels": add_stack_label(project, service.labels),
        "Hosts": [
            f"{address} {host}"
            for host, addresses in sorted(service.extra_hosts.items())
            for address in addresses
        ],
        "DNSConfig": _translate_dns(service),
        "Healthcheck": _translate_health(service.healthcheck),
        "Env": sorted(format_environment(service.environment)),
        "Dir": service.working_dir or None,
        "User": service.user or None,
        "Groups": list(service.group_add),
        "Mounts": [_translate_mount(project, volume) for volume in service.volumes]
        + [_translate_tmpfs(tmpfs) for tmpfs in service.tmpfs],
        "StopGracePeriod": service.stop_grace_period,
        "StopSignal": service.stop_signal or None,
        "TTY": service.tty or None,
        "OpenStdin": service.stdin_open or None,
        "ReadOnly": service.read_only or None,
        "Init": service.init,
        "Isolation": service.isolation or None,
        "Sysctls": dict(service.sysctls) or None,
        "CapabilityAdd": sorted(service.cap_add),
        "CapabilityDrop": sorted(service.cap_drop),
        "Ulimits": [limit.to_api(name) for name, limit in sorted(service.ulimits.items())],
        "OomScoreAdj": service.oom_score_adj or None,
        "Privileged": service.privileged or None,
        "Devices": [
            f"{device.source}:{device.target or device.source}:{device.permissions or 'rwm'}"
            for device in service.devices
        ],
        "Privileges": _translate_privileges(service),
        "Secrets": _translate_files(project, service, "secret", get_file_id),
        "Configs": _translate_files(project, service, "config", get_file_id),
    }
    return drop_unset(spec)


def _translate_dns(service: ComposeService) -> Json | None:
    """Return the swarm DNSConfig without empty fields, or None if all are empty."""
    dns_config = {
        "Nameservers": list(service.dns),
        "Search": list(service.dns_search),
        "Options": list(service.dns_opt),
    }
    return {key: value for key, value in dns_config.items() if value} or None


def _translate_health(check: Healthcheck | None) -> Json | None:
    """Return the health check without zero values; a disabled one has the test `NONE`."""
    if check is None:
        return None
    if check.disable:
        return {"Test": ["NONE"]}
    return {key: value for key, value in translate_healthcheck(check).items() if value}


def _translate_privileges(service: ComposeService) -> Json | None:
    """Convert `security_opt` to swarm Privileges, or None if there are no options.

    Raises InvalidArgument for any option except `no-new-privileges` and an unconfined `seccomp` or
    `apparmor`.
    """
    privileges: Json = {}
    for option in service.security_opt:
        key, _, value = option.replace("=", ":", 1).partition(":")
        if key == "no-new-privileges":
            privileges["NoNewPrivileges"] = value != "false"
        elif key == "seccomp" and value == "unconfined":
            privileges["Seccomp"] = {"Mode": "unconfined"}
        elif key == "apparmor" and value == "unconfined":
            privileges["AppArmor"] = {"Mode": "disabled"}
        else:
            raise InvalidArgument(
                f"services.{service.name}.security_opt: {option} isn't supported by swarm services"
            )
    return privileges or None


def _translate_mount(project: Project, volume: VolumeMount) -> Json:
    """Convert a mount to a swarm's form; a declared volume gets its real name and options.

    Of the bind and tmpfs options, only the propagation and the size are kept.
    """
    mount_spec: Json = {"Type": volume.type, "Target": volume.target}
    if volume.read_only:
        mount_spec["ReadOnly"] = True
    if volume.source:
        mount_spec["Source"] = volume.source
    if volume.type == "volume" and volume.source:
        _apply_named_volume(project, volume, mount_spec)
    if volume.bind is not None and volume.bind.propagation:
        mount_spec["BindOptions"] = {"Propagation": volume.bind.propagation}
    if volume.tmpfs is not None and volume.tmpfs.size:
        mount_spec["TmpfsOptions"] = {"SizeBytes": int(volume.tmpfs.size)}
    return mount_spec


def _translate_tmpfs(entry: str) -> Json:
    """Return the mount for `PATH[:OPTIONS]`, with the size and the mode among the options.

    Other options and unparsable values are ignored.
    """
    target, _, text = entry.partition(":")
    options = dict(option.partition("=")[::2] for option in text.split(","))
    limits = {}
    with suppress(KeyError, ValueError):  # a mount does not support a size in percent
        limits["SizeBytes"] = parse_size_bytes(options["size"])
    with suppress(KeyError, ValueError):
        limits["Mode"] = int(options["mode"], 8)
    return {"Type": "tmpfs", "Target": target} | ({"TmpfsOptions": limits} if limits else {})


def _apply_named_volume(project: Project, volume: VolumeMount, mount_spec: Json) -> None:
    """Set a named volume's real name and its options in the swarm mount `mount_spec`.

    An undeclared volume is left unchanged. An external volume gets no labels or driver.
    """
    definition = project.volumes.get(volume.source)
    if definition is None:
        return
    mount_spec["Source"] = definition.name or prefix_with_stack(project, volume.source)
    options: Json = {}
    if volume.volume is not None and volume.volume.nocopy:
        options["NoCopy"] = True
    if volume.volume is not None and volume.volume.subpath:
        options["Subpath"] = volume.volume.subpath
    if not definition.external:
        options["Labels"] = add_stack_label(project, definition.labels)
        if definition.driver or definition.driver_opts:
            options["DriverConfig"] = {
                "Name": definition.driver,
                "Options": dict(definition.driver_opts),
            }
    if options:
        mount_spec["VolumeOptions"] = options


def _translate_files(
    project: Project, service: ComposeService, kind: str, get_file_id: Callable[[str, str], str]
) -> list[Json]:
    """Convert a service's secrets or configs to swarm references, sorted by target.

    The defaults are owner 0:0, mode 0444 and the target `NAME` (secret) or `/NAME` (config).
    """
    references = service.secrets if kind == "secret" else service.configs
    definitions = project.secrets if kind == "secret" else project.configs
    translated = []
    for reference in references:
        name = definitions[reference.source].name or prefix_with_stack(project, reference.source)
        default = reference.source if kind == "secret" else f"/{reference.source}"
        target = {
            "Name": reference.target or default,
            "UID": reference.uid or "0",
            "GID": reference.gid or "0",
            "Mode": DEFAULT_FILE_MODE if reference.mode is None else int(reference.mode),
        }
        prefix = kind.capitalize()
        translated.append(
            {"File": target, f"{prefix}ID": get_file_id(kind, name), f"{prefix}Name": name}
        )
    return sorted(translated, key=lambda reference: str(reference["File"]["Name"]))
