"""Settings that several keys of a service decide together, for every converter.

Compose has two ways to state most limits (`mem_limit` and `deploy.resources.limits.memory`). The
loader has checked that they agree, and `deploy` takes precedence here.
"""

from sampan.compose.convert.report import ConversionReport
from sampan.compose.model.attributes import (
    ComposeResourceAmounts,
    DeployResources,
    Healthcheck,
    RequestedDevices,
    VolumeMount,
)
from sampan.compose.model.model import ComposeService, Project
from sampan.lib.records import LightRecord
from sampan.lib.units import NANOS

LIMIT_KEYS = frozenset(("cpus", "cpu_period", "cpu_quota", "mem_limit", "mem_reservation", "gpus"))
HEALTH_TEST_KINDS = {"CMD", "CMD-SHELL"}
# Docker's health check defaults
DEFAULT_INTERVAL_NS = DEFAULT_TIMEOUT_NS = 30 * NANOS
DEFAULT_START_INTERVAL_NS = 5 * NANOS
DEFAULT_RETRIES = 3


class ServiceLimits(LightRecord, frozen=True, kw_only=True):
    """A service's limits and reservations; 0 means none."""

    cpus: float = 0.0
    memory_bytes: int = 0
    reserved_cpus: float = 0.0
    reserved_bytes: int = 0
    gpus: int = 0


class ResolvedRestartPolicy(LightRecord, frozen=True, kw_only=True):
    """A restart policy: `condition` is no, any or on-failure; `is_explicit` if the file sets it."""

    condition: str = "any"
    attempts: int | None = None
    is_explicit: bool = False


def read_limits(service: ComposeService, report: ConversionReport) -> ServiceLimits:
    """Collect a service's CPU, memory and GPU amounts; `deploy.resources` wins.

    The CPU limit falls back to `cpu_quota` / `cpu_period`. Reports process limits, generic
    resources and unsupported device requests.
    """
    deploy_resources = service.deploy.resources if service.deploy else DeployResources()
    limits = deploy_resources.limits or ComposeResourceAmounts()
    reservations = deploy_resources.reservations or ComposeResourceAmounts()
    quota = service.cpu_quota / (service.cpu_period or 100_000) if service.cpu_quota > 0 else 0.0
    for name, resources in (("limits", limits), ("reservations", reservations)):
        key = f"deploy.resources.{name}"
        if resources.pids:
            report.add_dropped(service.name, f"{key}.pids", "a process limit is not supported")
        if resources.generic_resources:
            report.add_dropped(service.name, f"{key}.generic_resources", "supported only by Swarm")
    devices = [("deploy.resources.reservations.devices", device) for device in reservations.devices]
    devices += [("gpus", gpu) for gpu in service.gpus]
    return ServiceLimits(
        cpus=float(limits.cpus or service.cpus or quota),
        memory_bytes=int(limits.memory or service.mem_limit),
        reserved_cpus=float(reservations.cpus),
        reserved_bytes=int(reservations.memory or service.mem_reservation),
        gpus=sum(_count_gpus(service.name, key, device, report) for key, device in devices),
    )


def _count_gpus(service: str, key: str, request: RequestedDevices, report: ConversionReport) -> int:
    """Return the number of GPUs that a device request asks for, reporting each approximation.

    Device IDs are only counted, "all" becomes 1, and a request without the gpu capability is 0.
    """
    if key != "gpus" and "gpu" not in request.capabilities:
        report.add_dropped(
            service, key, f"unsupported device type {', '.join(request.capabilities)}"
        )
        return 0
    if request.device_ids:
        report.add_changed(
            service, f"{key}.device_ids", "requests this number of devices, not these IDs"
        )
        return len(request.device_ids)
    if request.count < 1:
        report.add_changed(service, f"{key}.count", "can't request all devices: requesting one")
    return max(request.count, 1)


def read_restart(service: ComposeService) -> ResolvedRestartPolicy:
    """Return a service's restart policy, from `deploy.restart_policy` or else `restart`.

    `always`, `unless-stopped` and no policy all have the condition "any".
    """
    policy = service.deploy.restart_policy if service.deploy else None
    if policy is not None and policy.condition:
        condition = "no" if policy.condition == "none" else policy.condition
        return ResolvedRestartPolicy(
            condition=condition, attempts=policy.max_attempts, is_explicit=True
        )
    name, _, count = service.restart.partition(":")
    if name in {"no", "on-failure"}:
        attempts = int(count) if count.isdecimal() else None
        return ResolvedRestartPolicy(condition=name, attempts=attempts, is_explicit=True)
    return ResolvedRestartPolicy(is_explicit=bool(name))


def is_job(project: Project, service: ComposeService) -> bool:
    """Return whether the service runs to completion instead of running continuously.

    That is, it has a job mode, another service awaits its completion, or it states restart "no" and
    has no ports.
    """
    if service.deploy and service.deploy.mode.endswith("-job"):
        return True
    is_awaited = any(
        (dependency := other.depends_on.get(service.name)) is not None
        and dependency.condition == "service_completed_successfully"
        for other in project.services.values()
    )
    policy = read_restart(service)
    has_no_ports = not service.ports and not service.expose
    return is_awaited or (policy.is_explicit and policy.condition == "no" and has_no_ports)


def find_health_check(service: ComposeService, report: ConversionReport) -> Healthcheck | None:
    """Return the service's health check if it is enabled and has a command, else None.

    Reports a health check without a test, which relies on the image, as dropped.
    """
    check = service.healthcheck
    if check is None or check.disable or check.test[:1] == ("NONE",):
        return None
    if not check.test:
        report.add_dropped(
            service.name,
            "healthcheck",
            "the test is defined in the image, which convert does not read",
        )
        return None
    return check if check.test[0] in HEALTH_TEST_KINDS and len(check.test) > 1 else None


def report_mount_settings(
    service: ComposeService, mount: VolumeMount, report: ConversionReport
) -> None:
    """Report a mount's volume labels, tmpfs mode and bind recursion as dropped."""
    key = f"volumes.{mount.target}"
    report.add_dropped_fields(
        service.name, f"{key}.volume", mount.volume, {"labels": "label the volume"}
    )
    report.add_dropped_fields(
        service.name, f"{key}.tmpfs", mount.tmpfs, {"mode": "mode is not supported"}
    )
    report.add_dropped_fields(
        service.name, f"{key}.bind", mount.bind, {"recursive": "always recursive"}
    )


def parse_tmpfs(text: str) -> tuple[str, dict[str, str]]:
    """Split `/run:size=64m,ro` into the path and the options by name."""
    path, _, options = text.partition(":")
    pairs = (option.partition("=") for option in options.split(",") if option)
    return path, {name: value for name, _, value in pairs}
