"""Convert a service to a pod's container: image, command, environment, probes and so on."""

from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.convert import kubernetes_security as security
from sampan.compose.convert.kubernetes_files import FileManifests
from sampan.compose.convert.kubernetes_network import (
    list_container_ports,
    list_host_ports,
    make_port_name,
)
from sampan.compose.convert.kubernetes_scope import KubernetesScope, Manifest
from sampan.compose.convert.names import escape_dollars, is_variable_name
from sampan.compose.convert.quantities import format_cpu, format_memory, to_whole_seconds
from sampan.compose.convert.report import ConversionReport, drop_empty
from sampan.compose.convert.settings import (
    DEFAULT_INTERVAL_NS,
    DEFAULT_RETRIES,
    DEFAULT_START_INTERVAL_NS,
    DEFAULT_TIMEOUT_NS,
    find_health_check,
    read_limits,
)
from sampan.compose.model.attributes import Healthcheck
from sampan.compose.model.model import ComposeService
from sampan.lib.units import NANOS

_PULL_POLICIES = {
    "always": "Always",
    "never": "Never",
    "missing": "IfNotPresent",
    "build": "IfNotPresent",
}
_CLEARED_REASON = "can't be cleared: the image's default is used"
_REFRESH_POLICIES = {"daily", "weekly", "refresh"}


def convert_container(
    scope: KubernetesScope, files: FileManifests, service: ComposeService, mounts: list[Manifest]
) -> Manifest:
    """Return the container spec; add its env file ConfigMap to `files` and report differences."""
    name = scope.services.allocate(service.name)
    for key in ("entrypoint", "command"):
        if getattr(service, key) == () and not (key == "command" and service.entrypoint):
            scope.report.add_dropped(service.name, key, _CLEARED_REASON)
    return {"name": name, "image": _convert_image(scope, service)} | drop_empty(
        {
            "imagePullPolicy": _convert_pull_policy(scope.report, service),
            "command": _escape_args(service.entrypoint),
            "args": _escape_args(service.command),
            "workingDir": service.working_dir,
            "envFrom": files.add_env_file(
                service, scope.source.from_env_files.get(service.name, {})
            ),
            "env": _convert_environment(scope, service),
            "ports": _convert_ports(service),
            "resources": _convert_resources(scope.report, service),
            "volumeMounts": mounts,
            **_convert_probes(scope.report, service),
            "lifecycle": _convert_lifecycle(scope.report, service),
            "securityContext": security.make_container_context(service, scope.report),
            "stdin": service.stdin_open or None,
            "tty": service.tty or None,
        }
    )


def convert_pre_start(scope: KubernetesScope, service: ComposeService, name: str) -> list[Manifest]:
    """Return an init container named NAME-before-N for each `pre_start` hook.

    The image defaults to the service's. Reports a hook's user, privileges and other unsupported
    keys as dropped.
    """
    init_containers = []
    for index, hook in enumerate(service.pre_start, 1):
        if hook.user or hook.privileged:
            scope.report.add_dropped(
                service.name, "pre_start.user", "runs as the image's user, without extra privileges"
            )
        for key in hook.written.keys() - {*hook.__fields__, *hook.extensions}:
            scope.report.add_dropped(
                service.name, f"pre_start.{key}", "set it on the init container"
            )
        variables = {key: text for key, text in hook.environment.items() if text is not None}
        init_containers.append(
            drop_empty(
                {
                    "name": f"{name}-before-{index}",
                    "image": hook.image or get_service_image_name(scope.project, service),
                    "command": _escape_args(hook.command),
                    "workingDir": hook.working_dir,
                    "env": [
                        {"name": key, "value": escape_dollars(text)}
                        for key, text in variables.items()
                    ],
                }
            )
        )
    return init_containers


def _escape_args(args: tuple[str, ...] | None) -> list[str]:
    """Escape the dollar signs that Kubernetes would expand in a command's arguments."""
    return [escape_dollars(arg) for arg in args or ()]


def _convert_image(scope: KubernetesScope, service: ComposeService) -> str:
    """Return a service's image name, and report if the image must be built first."""
    image = get_service_image_name(scope.project, service)
    if service.build is not None:
        scope.report.add_changed(
            service.name,
            "build",
            f"convert does not build images: build and push the image {image}",
        )
    return image


def _convert_pull_policy(report: ConversionReport, service: ComposeService) -> str:
    """Return the `imagePullPolicy`, or ""; an age-based policy is reported and becomes Always."""
    policy = service.pull_policy
    if policy in _REFRESH_POLICIES or policy.startswith("every_") or service.pull_refresh_after:
        report.add_changed(
            service.name, "pull_policy", "images aren't refreshed by age: always pulled"
        )
        return "Always"
    return _PULL_POLICIES.get(policy, "")


def _convert_environment(scope: KubernetesScope, service: ComposeService) -> list[Manifest]:
    """Return the `env` entries with dollars escaped; skip unset values, report invalid names."""
    variables = []
    for name, text in service.environment.items():
        if text is None:
            continue  # unset on the client, so also unset in the container
        if is_variable_name(name):
            variables.append({"name": name, "value": escape_dollars(text)})
        else:
            scope.report.add_dropped(
                service.name, f"environment.{name}", "not a valid environment variable name"
            )
    return variables


def _convert_ports(service: ComposeService) -> list[Manifest]:
    """Return the container's published and exposed ports, named like "tcp-80".

    A host-mode port gets its first published port as `hostPort`, and its `hostIP`. In the host
    network, every other port gets its own number as `hostPort`.
    """
    ports = []
    host_ports = list_host_ports(service)
    for number, protocol in list_container_ports(service):
        port: Manifest = {
            "name": make_port_name(number, protocol),
            "containerPort": number,
            "protocol": protocol,
        }
        published = host_ports.get((number, protocol))
        if published is not None:
            port["hostPort"] = int(published.published.partition("-")[0] or number)
            port |= {"hostIP": published.host_ip} if published.host_ip else {}
        elif service.network_mode == "host":
            port["hostPort"] = number  # the API requires it for pods with hostNetwork
        ports.append(port)
    return ports


def _convert_resources(report: ConversionReport, service: ComposeService) -> Manifest:
    """Return non-empty `limits` (CPU, memory, `nvidia.com/gpu`) and `requests` (CPU, memory)."""
    amounts = read_limits(service, report)
    limits = {"cpu": format_cpu(amounts.cpus)} if amounts.cpus else {}
    limits |= {"memory": format_memory(amounts.memory_bytes)} if amounts.memory_bytes else {}
    limits |= {"nvidia.com/gpu": str(amounts.gpus)} if amounts.gpus else {}
    requests = {"cpu": format_cpu(amounts.reserved_cpus)} if amounts.reserved_cpus else {}
    requests |= {"memory": format_memory(amounts.reserved_bytes)} if amounts.reserved_bytes else {}
    return drop_empty({"limits": limits, "requests": requests})


def _convert_probes(report: ConversionReport, service: ComposeService) -> Manifest:
    """Return the health check as readiness and liveness probes; {} without one.

    Docker doesn't count failures in the start period, so a startup probe waits that long. Uses
    Docker's defaults, and reports rounded times and a `start_interval` without a start period.
    """
    check = find_health_check(service, report)
    if check is None:
        return {}
    interval = check.interval or DEFAULT_INTERVAL_NS
    timeout = check.timeout or DEFAULT_TIMEOUT_NS
    if interval % NANOS or timeout % NANOS:
        report.add_changed(service.name, "healthcheck", "rounded up to whole seconds")
    common = {
        "exec": {"command": _convert_test(check)},
        "timeoutSeconds": to_whole_seconds(timeout),
    }
    retries = max(1, check.retries if check.retries is not None else DEFAULT_RETRIES)
    probe = {**common, "periodSeconds": to_whole_seconds(interval), "failureThreshold": retries}
    probes: Manifest = {"readinessProbe": probe, "livenessProbe": dict(probe)}
    if check.start_period:
        period = to_whole_seconds(check.start_interval or DEFAULT_START_INTERVAL_NS)
        startup_failures = -(-to_whole_seconds(check.start_period) // period)
        probes["startupProbe"] = {
            **common,
            "periodSeconds": period,
            "failureThreshold": startup_failures + retries,
        }
    elif check.start_interval:
        report.add_dropped(service.name, "healthcheck.start_interval", "there is no start period")
    return probes


def _convert_test(check: Healthcheck) -> list[str]:
    """Convert a health check's test to an exec probe's command, with dollars escaped.

    A CMD-SHELL test runs in `/bin/sh -c`.
    """
    if check.test[0] == "CMD-SHELL":
        return ["/bin/sh", "-c", *_escape_args(check.test[1:])]
    return _escape_args(check.test[1:])


def _convert_lifecycle(report: ConversionReport, service: ComposeService) -> Manifest:
    """Convert the first `post_start` and `pre_stop` hook to Kubernetes lifecycle hooks.

    Reports further hooks, and a hook's own user, privileges, directory or environment, as dropped.
    """
    lifecycle: Manifest = {}
    for key, field in (("post_start", "postStart"), ("pre_stop", "preStop")):
        hooks = getattr(service, key)
        for hook in hooks[:1]:
            if hook.command:
                lifecycle[field] = {"exec": {"command": list(hook.command)}}
            if hook.user or hook.privileged or hook.working_dir or hook.environment:
                report.add_dropped(
                    service.name,
                    key,
                    "the hook runs with the container's settings and can't override them",
                )
        if len(hooks) > 1:
            report.add_dropped(
                service.name, key, "only the first hook is kept: one per type is allowed"
            )
    return lifecycle
