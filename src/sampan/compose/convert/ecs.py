"""Converts a project to one ECS task definition, in the format of RegisterTaskDefinition.

One task holds all containers, as one host does with Compose, because `depends_on` conditions exist
only within a task. The network mode is `bridge` (launch type EC2), where containers keep their own
ports and resolve their dependencies by name, through links. In `awsvpc`, Fargate's only mode, all
containers share one address and have no names. See ecs_container for containers and ecs_volumes for
volumes.
"""

import re

from sampan.compose.convert.ecs_container import (
    DEFAULT_DROP_REASON,
    DROP_REASONS,
    HANDLED_KEYS,
    convert_container,
)
from sampan.compose.convert.ecs_volumes import TaskVolumes
from sampan.compose.convert.report import ConversionReport, ConversionSource, drop_empty
from sampan.compose.model.attributes import DeployPlacement
from sampan.compose.model.model import Project

Manifest = dict[str, object]
MAX_CONTAINERS = 10  # per task definition; a fixed ECS quota
_INVALID_FAMILY_CHARS = re.compile(r"[^A-Za-z0-9_-]+")
_ARCHITECTURES = {"amd64": "X86_64", "x86_64": "X86_64", "arm64": "ARM64", "aarch64": "ARM64"}
_DEPLOY_REASONS = {
    "mode": "configure it on the ECS service",
    "replicas": "configure it on the ECS service: its desired count is for the whole task",
    "labels": "tag the ECS service",
    "update_config": "configure it on the ECS service: minimum and maximum healthy percent",
    "rollback_config": "configure it on the ECS service: its deployment circuit breaker",
    "endpoint_mode": "supported only by Swarm",
}


def convert_to_ecs(source: ConversionSource) -> tuple[Manifest, ConversionReport]:
    """Return the project's task definition, and a report of dropped and changed settings.

    Provider services are omitted. More than ten containers are reported, but still converted.
    """
    report = ConversionReport()
    project = source.project
    volumes = TaskVolumes(project, report)
    containers = []
    for service in project.services.values():
        if service.provider is not None:
            report.add_dropped(service.name, "provider", "it is provided by a host program")
            continue
        env_file_values = source.from_env_files.get(service.name, {})
        containers.append(convert_container(project, service, env_file_values, volumes, report))
        report.add_dropped_fields(service.name, "deploy", service.deploy, _DEPLOY_REASONS)
        if service.deploy and service.deploy.placement != DeployPlacement():
            report.add_dropped(service.name, "deploy.placement", "configure it on the ECS service")
        if service.scale is not None and service.scale != 1 and service.deploy is None:
            report.add_dropped(service.name, "scale", _DEPLOY_REASONS["replicas"])
        report.add_unhandled(service, HANDLED_KEYS, DROP_REASONS, DEFAULT_DROP_REASON)
    if len(containers) > MAX_CONTAINERS:
        reason = (
            f"ECS rejects a task with more than {MAX_CONTAINERS} containers: convert them in groups"
        )
        report.add_dropped("", "services", reason)
    _report_networks(project, report)
    return drop_empty(
        {
            "family": _INVALID_FAMILY_CHARS.sub("-", project.name)[:255],
            "networkMode": "bridge",
            "requiresCompatibilities": ["EC2"],
            "containerDefinitions": containers,
            "volumes": volumes.definitions,
            "runtimePlatform": _convert_platform(project, report),
            **_convert_namespaces(project, report),
        }
    ), report


def _report_networks(project: Project, report: ConversionReport) -> None:
    """Report as dropped each network but a plain default one, as ECS has one bridge."""
    for key, network in project.networks.items():
        if key != "default" or network.driver_opts or network.ipam.config or network.internal:
            report.add_dropped(
                "", f"networks.{key}", "all containers share the host's bridge network"
            )


def _convert_platform(project: Project, report: ConversionReport) -> dict[str, str]:
    """Return the ECS `runtimePlatform` that the services share, or an empty dict.

    Reports differing platforms, and any other than Linux on amd64 or arm64, as dropped.
    """
    platforms = {service.platform for service in project.services.values() if service.platform}
    if len(platforms) > 1:
        report.add_dropped(
            "",
            "platform",
            f"a task has one platform, but the services use {', '.join(sorted(platforms))}",
        )
        return {}
    for platform in platforms:
        system, _, architecture = platform.partition("/")
        name = _ARCHITECTURES.get(architecture.partition("/")[0])
        if system == "linux" and name:
            return {"cpuArchitecture": name, "operatingSystemFamily": "LINUX"}
        report.add_dropped("", "platform", f"unsupported platform {platform}")
    return {}


def _convert_namespaces(project: Project, report: ConversionReport) -> dict[str, str]:
    """Return `ipcMode` and `pidMode`, each only if all services use the host's namespace.

    Otherwise reports each service's `ipc` or `pid` as dropped, unless it is private.
    """
    namespaces = {}
    for key in ("ipc", "pid"):
        values = {getattr(service, key) or "private" for service in project.services.values()}
        if values == {"host"}:
            namespaces[f"{key}Mode"] = "host"
            continue
        for service in project.services.values():
            if getattr(service, key) not in {"", "private"}:
                report.add_dropped(service.name, key, "can only be set for the whole task")
    return namespaces
