"""Convert a service to an ECS container definition: command, environment, ports and so on.

Linux parameters (tmpfs mounts, capabilities, devices, swap) are in ecs_linux.
"""

import re
from collections.abc import Mapping
from typing import Any

from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.convert.ecs_linux import HANDLED_KEYS as LINUX_KEYS
from sampan.compose.convert.ecs_linux import convert_linux_parameters
from sampan.compose.convert.ecs_volumes import TaskVolumes
from sampan.compose.convert.quantities import to_mebibytes, to_whole_seconds
from sampan.compose.convert.report import ConversionReport, drop_empty
from sampan.compose.convert.settings import (
    LIMIT_KEYS,
    find_health_check,
    is_job,
    read_limits,
    read_restart,
)
from sampan.compose.model.model import ComposeService, Project

HANDLED_KEYS = (
    LIMIT_KEYS
    | LINUX_KEYS
    | frozenset(
        (
            *("build", "command", "configs", "cpu_shares", "depends_on", "deploy", "dns"),
            *("dns_search", "entrypoint", "environment", "expose", "extra_hosts", "healthcheck"),
            *("hostname", "image", "ipc", "labels", "links", "logging", "network_mode"),
            *("networks", "pid", "platform", "ports", "privileged", "read_only", "restart"),
            *("secrets", "security_opt", "stdin_open", "stop_grace_period", "sysctls", "tty"),
            *("ulimits", "user", "volumes", "volumes_from", "working_dir"),
        )
    )
)
DROP_REASONS = {
    "annotations": "ECS supports only labels",
    "container_name": "links use the service name",
    "credential_spec": "Windows only",
    "pre_start": "add a container that others depend on with condition SUCCESS",
    "post_start": "ECS has no hooks: move it to the entrypoint",
    "pre_stop": "ECS has no hooks: move it to the entrypoint",
    "pull_policy": "set by the host's ECS agent (ECS_IMAGE_PULL_BEHAVIOR)",
    "stop_signal": "set STOPSIGNAL in the image",
}
DEFAULT_DROP_REASON = "no equivalent in ECS"
DEFAULT_RESERVATION_MIB = 128  # when the file sets no limit: ECS requires a value
MIN_MEMORY_MIB = 6
MAX_STOP_TIMEOUT_S = 120
LOG_DRIVERS = {
    "json-file",
    "syslog",
    "journald",
    "gelf",
    "fluentd",
    "awslogs",
    "splunk",
    "awsfirelens",
}
CONDITIONS = {"service_healthy": "HEALTHY", "service_completed_successfully": "SUCCESS"}
_HEALTH_CHECK_RANGES = {
    "interval": (5, 300),
    "timeout": (2, 120),
    "retries": (1, 10),
    "startPeriod": (0, 300),
}
_INVALID_VARIABLE_CHARS = re.compile(r"[^A-Z0-9_]+")
_INVALID_NAME_CHARS = re.compile(r"[^A-Za-z0-9_-]+")


def make_ecs_container_name(project: Project, service: str) -> str:
    """Return a valid ECS container name for a service; colliding names get a numeric suffix."""
    label = _INVALID_NAME_CHARS.sub("-", service)[:250]
    colliding = [
        name for name in project.services if _INVALID_NAME_CHARS.sub("-", name)[:250] == label
    ]
    number = colliding.index(service) + 1 if service in colliding else 1
    return label if number == 1 else f"{label}-{number}"


def convert_container(
    project: Project,
    service: ComposeService,
    from_env_files: Mapping[str, str],
    volumes: TaskVolumes,
    report: ConversionReport,
) -> dict[str, Any]:
    """Convert a service to a container definition of an ECS task.

    Omits empty members; a job is not `essential`. Adds the service's volumes to `volumes`, and
    dropped or changed settings to `report`.
    """
    variables = {**from_env_files, **service.environment}
    return {
        "name": _convert_name(project, service, report),
        "image": _convert_image(project, service, report),
    } | (
        drop_empty(
            {
                "essential": not is_job(project, service),
                "entryPoint": list(service.entrypoint or ()),
                "command": list(service.command or ()),
                "workingDirectory": service.working_dir,
                "user": service.user,
                "environment": [
                    {"name": name, "value": text}
                    for name, text in variables.items()
                    if text is not None
                ],
                "secrets": _convert_secrets(project, service, report),
                "portMappings": _convert_ports(service, report),
                "links": _convert_links(project, service, report),
                "dependsOn": _convert_dependencies(project, service, report),
                "healthCheck": _convert_health(service, report),
                "restartPolicy": _convert_restart(project, service, report),
                "logConfiguration": _convert_logging(service, report),
                "mountPoints": volumes.convert_mounts(service),
                "volumesFrom": _convert_volumes_from(project, service, report),
                "linuxParameters": convert_linux_parameters(service, report),
                **_convert_resources(service, report),
                **_convert_settings(service, report),
            }
        )
    )


def _convert_name(project: Project, service: ComposeService, report: ConversionReport) -> str:
    """Return a service's ECS container name, and report it if it differs."""
    name = make_ecs_container_name(project, service.name)
    if name != service.name:
        report.add_changed(service.name, "name", f"the container is named {name}")
    return name


def _convert_image(project: Project, service: ComposeService, report: ConversionReport) -> str:
    """Return a service's image name; report a build and a cleared command."""
    image = get_service_image_name(project, service)
    if service.build is not None:
        report.add_changed(
            service.name,
            "build",
            f"convert does not build images: build and push the image {image}",
        )
    for key in ("entrypoint", "command"):
        if getattr(service, key) == () and not (key == "command" and service.entrypoint):
            report.add_dropped(service.name, key, "can't be cleared: the image's default is used")
    return image


def _convert_secrets(
    project: Project, service: ComposeService, report: ConversionReport
) -> list[dict[str, str]]:
    """Return the ECS `secrets`: an upper-case variable `name` and a `valueFrom` per secret.

    Reports each secret and config as dropped, because ECS mounts neither as a file.
    """
    for reference in service.configs:
        report.add_dropped(
            service.name,
            f"configs.{reference.source}",
            "ECS can't mount it as a file: add it to the image",
        )
    secrets = {}
    for reference in service.secrets:
        secret = project.secrets.get(reference.source)
        value_from = secret.name if secret and secret.name else reference.source
        variable = _INVALID_VARIABLE_CHARS.sub("_", reference.source.upper())
        report.add_dropped(
            service.name,
            f"secrets.{reference.source}",
            "not mounted as a file: "
            f"the environment variable {variable} gets the parameter or secret {value_from}, "
            "which must exist",
        )
        secrets[variable] = {"name": variable, "valueFrom": value_from}
    return list(secrets.values())


def _convert_ports(service: ComposeService, report: ConversionReport) -> list[dict[str, Any]]:
    """Return ECS port mappings; report and omit loopback ports and unsupported protocols.

    Also reports that a host IP is dropped, and that a range uses its first port. Duplicates are
    merged, and `hostPort` 0 means any.
    """
    mappings: dict[tuple[int, str, int], dict[str, Any]] = {}
    for port in service.ports:
        key = f"ports.{port.target}"
        protocol = port.protocol or "tcp"
        if protocol not in {"tcp", "udp"}:
            report.add_dropped(service.name, key, f"unsupported port protocol {protocol}")
            continue
        if port.host_ip.startswith(("127.", "::1")):
            report.add_dropped(
                service.name,
                f"{key}.host_ip",
                "omitted, because the port would be publicly accessible",
            )
            continue
        if port.host_ip not in {"", "0.0.0.0", "::"}:
            report.add_dropped(
                service.name, f"{key}.host_ip", "ports are published on all addresses"
            )
        if "-" in port.published:
            report.add_changed(
                service.name, f"{key}.published", f"uses the first port of {port.published}"
            )
        host = int(port.published.partition("-")[0] or 0)  # 0: any
        entry = {"containerPort": port.target, "hostPort": host, "protocol": protocol}
        mappings.setdefault((port.target, protocol, host), entry)
    return list(mappings.values())


def _list_dependencies(project: Project, service: ComposeService) -> list[str]:
    """Return the names in `depends_on` that are enabled services of the project."""
    return [name for name in service.depends_on if name in project.services]


def _convert_links(
    project: Project, service: ComposeService, report: ConversionReport
) -> list[str]:
    """Return links that let the service resolve its dependencies by name; ECS rejects cycles.

    Adds `NAME:ALIAS` for aliased `links`. Reports a dropped network mode or endpoint settings, and
    the reduced name resolution.
    """
    if service.network_mode not in {"", "bridge", "default"}:
        report.add_dropped(service.name, "network_mode", "can only be set for the whole task")
    for key, attachment in service.networks.items():
        if attachment is not None and attachment.__dict__ != type(attachment)().__dict__:
            report.add_dropped(
                service.name, f"networks.{key}", "network endpoint settings are not supported"
            )
    links = [
        make_ecs_container_name(project, name) for name in _list_dependencies(project, service)
    ]
    for link in service.links:
        name, _, alias = link.partition(":")
        if name in project.services and alias:
            links.append(f"{make_ecs_container_name(project, name)}:{alias}")
    if service.networks and len(project.services) > 1:
        report.add_changed(
            service.name, "networks", "can resolve only its dependencies by name (bridge links)"
        )
    return list(dict.fromkeys(links))


def _convert_dependencies(
    project: Project, service: ComposeService, report: ConversionReport
) -> list[dict[str, str]]:
    """Return the `dependsOn` entries, with the condition START, HEALTHY or SUCCESS.

    HEALTHY becomes START if the Compose file has no health check. Reports that, and `restart`.
    """
    dependencies = []
    for name in _list_dependencies(project, service):
        dependency = service.depends_on[name]
        condition = CONDITIONS.get(dependency.condition, "START")
        if (
            condition == "HEALTHY"
            and find_health_check(project.services[name], ConversionReport()) is None
        ):
            report.add_dropped(
                service.name,
                f"depends_on.{name}",
                "its health check isn't in the Compose file: using START",
            )
            condition = "START"
        if dependency.restart:
            report.add_dropped(
                service.name,
                f"depends_on.{name}.restart",
                "restarts don't propagate to dependent containers",
            )
        dependencies.append(
            {"containerName": make_ecs_container_name(project, name), "condition": condition}
        )
    return dependencies


def _convert_health(service: ComposeService, report: ConversionReport) -> dict[str, Any]:
    """Convert the health check, clamping values to ECS limits and reporting each change.

    Returns {} without a health check. `start_interval` is reported as dropped.
    """
    check = find_health_check(service, report)
    if check is None:
        return {}
    if check.start_interval:
        report.add_dropped(
            service.name, "healthcheck.start_interval", "ECS uses one fixed interval"
        )
    health_check: dict[str, Any] = {"command": list(check.test)}
    requested = {
        "interval": to_whole_seconds(check.interval) if check.interval else None,
        "timeout": to_whole_seconds(check.timeout) if check.timeout else None,
        "retries": check.retries,
        "startPeriod": to_whole_seconds(check.start_period) if check.start_period else None,
    }
    for name, value in requested.items():
        if value is None:
            continue
        minimum, maximum = _HEALTH_CHECK_RANGES[name]
        health_check[name] = min(max(value, minimum), maximum)
        if health_check[name] != value:
            report.add_changed(
                service.name,
                "healthcheck",
                f"{name} {value} becomes {health_check[name]}: the ECS limit",
            )
    return health_check


def _convert_restart(
    project: Project, service: ComposeService, report: ConversionReport
) -> dict[str, Any]:
    """Return the ECS `restartPolicy`; {} for a job, or if no policy is set.

    `on-failure` ignores exit code 0. A limit on attempts is reported as dropped.
    """
    policy = read_restart(service)
    if not policy.is_explicit or is_job(project, service):
        return {}
    if policy.attempts is not None:
        report.add_dropped(service.name, "restart", "attempts aren't counted")
    if policy.condition == "no":
        return {"enabled": False}
    ignored = {"ignoredExitCodes": [0]} if policy.condition == "on-failure" else {}
    return {"enabled": True, **ignored}


def _convert_logging(service: ComposeService, report: ConversionReport) -> dict[str, Any]:
    """Return the `logConfiguration`; {} if unset, or for a driver reported as unsupported."""
    if service.logging is None:
        return {}
    driver = service.logging.driver or "json-file"
    if driver not in LOG_DRIVERS:
        report.add_dropped(service.name, "logging", f"unsupported driver {driver}")
        return {}
    return drop_empty({"logDriver": driver, "options": dict(service.logging.options)})


def _convert_volumes_from(
    project: Project, service: ComposeService, report: ConversionReport
) -> list[dict[str, Any]]:
    """Return the `volumesFrom` entries; report and omit `container:` sources."""
    sources = []
    for text in service.volumes_from:
        name, _, mode = text.partition(":")
        if name == "container":
            report.add_dropped(
                service.name, "volumes_from", "only containers in the same task are supported"
            )
        else:
            sources.append(
                {
                    "sourceContainer": make_ecs_container_name(project, name),
                    "readOnly": mode == "ro",
                }
            )
    return sources


def _convert_resources(service: ComposeService, report: ConversionReport) -> dict[str, Any]:
    """Convert a service's CPU, memory and GPU amounts to ECS container members.

    CPUs become shares (1024 each), preferring the reservation. Memory is at least 6 MiB; if none is
    set, 128 MiB are reserved. Reports that default, and the loss of a CPU limit.
    """
    limits = read_limits(service, report)
    cpus = limits.reserved_cpus or limits.cpus
    if limits.cpus:
        report.add_changed(service.name, "cpus", "becomes a CPU share, not a hard limit")
    resources: dict[str, Any] = {"cpu": round(cpus * 1024) or service.cpu_shares or None}
    if limits.memory_bytes:
        resources["memory"] = max(MIN_MEMORY_MIB, to_mebibytes(limits.memory_bytes))
    if limits.reserved_bytes:
        resources["memoryReservation"] = max(MIN_MEMORY_MIB, to_mebibytes(limits.reserved_bytes))
    if not limits.memory_bytes and not limits.reserved_bytes:
        report.add_changed(
            service.name,
            "mem_reservation",
            f"ECS requires a value: reserving {DEFAULT_RESERVATION_MIB} MiB, with no limit",
        )
        resources["memoryReservation"] = DEFAULT_RESERVATION_MIB
    if limits.gpus:
        resources["resourceRequirements"] = [{"type": "GPU", "value": str(limits.gpus)}]
    return resources


def _convert_security_options(service: ComposeService, report: ConversionReport) -> list[str]:
    """Return `security_opt` in ECS's spellings: no-new-privileges, AppArmor and SELinux labels.

    Omits `no-new-privileges:false`, and reports other options as dropped.
    """
    options = []
    for text in service.security_opt:
        name, _, value = text.replace("=", ":", 1).partition(":")
        if name == "no-new-privileges":
            options += [] if value == "false" else [name]
        elif name in {"apparmor", "label"}:
            options.append(f"{name}:{value}")
        else:
            report.add_dropped(service.name, "security_opt", f"no equivalent of {text}")
    return options


def _convert_settings(service: ComposeService, report: ConversionReport) -> dict[str, Any]:
    """Convert a service's DNS, labels, ulimits and other plain settings for ECS.

    Caps the stop timeout at 120 s, drops `host-gateway` hosts, and reports both.
    """
    stop_timeout_s = (
        to_whole_seconds(service.stop_grace_period, 0) if service.stop_grace_period else None
    )
    if stop_timeout_s is not None and stop_timeout_s > MAX_STOP_TIMEOUT_S:
        report.add_changed(service.name, "stop_grace_period", f"limited to {MAX_STOP_TIMEOUT_S} s")
        stop_timeout_s = MAX_STOP_TIMEOUT_S
    hosts = []
    for name, addresses in service.extra_hosts.items():
        for address in addresses:
            if address == "host-gateway":
                report.add_dropped(
                    service.name, f"extra_hosts.{name}", "host-gateway is not supported"
                )
            else:
                hosts.append({"hostname": name, "ipAddress": address})
    return {
        "hostname": service.hostname,
        "dnsServers": list(service.dns),
        "dnsSearchDomains": list(service.dns_search),
        "extraHosts": hosts,
        "dockerSecurityOptions": _convert_security_options(service, report),
        "dockerLabels": dict(service.labels),
        "privileged": service.privileged or None,
        "readonlyRootFilesystem": service.read_only or None,
        "interactive": service.stdin_open or None,
        "pseudoTerminal": service.tty or None,
        "stopTimeout": stop_timeout_s,
        "systemControls": [
            {"namespace": name, "value": text} for name, text in service.sysctls.items()
        ],
        "ulimits": [
            {
                "name": name,
                "softLimit": ulimit.single or ulimit.soft,
                "hardLimit": ulimit.single or ulimit.hard,
            }
            for name, ulimit in service.ulimits.items()
        ],
    }
