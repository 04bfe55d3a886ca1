"""Find the Compose keys that an atomic stack refuses, or on which they have no effect. Pure."""

from collections.abc import Iterator

from sampan.compose.apply.injection import is_variable_unset, list_injected
from sampan.compose.model.label_checks import check_egress_placement, find_misplacement
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import ON_FAILURE, SNAPSHOT, read_update_settings
from sampan.compose.stack.atomic.findings import StackFindings, describe_service
from sampan.compose.stack.spec import UNSUPPORTED_KEYS
from sampan.wire.extensions.labels import DOMAIN_LOGIN, SOCKET, read_labels

_TRANSLATED_KEYS = {"container_name", "links", "mem_swappiness", "memswap_limit", "shm_size"}
_REFUSED_KEYS = sorted({*UNSUPPORTED_KEYS, "credential_spec", "use_api_socket"} - _TRANSLATED_KEYS)
_GPU_FIX = "reserve the device with deploy.resources.reservations.generic_resources"
_FIXES = {
    **dict.fromkeys(("cpu_count", "cpu_percent", "cpu_period", "cpu_quota"), "use `cpus`"),
    "external_links": "connect both sides to an external, attachable overlay network",
    "gpus": _GPU_FIX,
    "network_mode": "use `networks`, and publish ports with `mode: host` if they must be local",
    "post_start": "run the command from the image's entrypoint",
    "pre_start": "make the hook a service, and depend on it with service_completed_successfully",
    "pre_stop": "run the command when the container receives its stop signal",
    "use_api_socket": "mount the engine's socket under `volumes`",
    "volumes_from": "mount the same named volumes in both services",
}
_FIXED_ADDRESS_KEYS = ("ipv4_address", "ipv6_address", "link_local_ips", "mac_address")
_BRIDGE_OPTION = "com.docker.network.bridge."

Refusal = tuple[str, str]  # the problem and its fix


def check_keys(project: Project, findings: StackFindings) -> None:
    """Add the refusals and warnings that follow from the Compose files alone."""
    for service in project.services.values():
        subject = describe_service(service)
        for problem, fix in (*_list_refusals(project, service), *_list_network_refusals(service)):
            findings.refuse(f"{subject}: {problem}", fix)
        findings.warnings += [f"{subject}: {text}" for text in _list_warnings(service)]
        with findings.collecting():
            check_egress_placement(project, service)
        with findings.collecting():
            _check_update_settings(project, service, findings)
    for name, job in project.jobs.items():
        if not job.schedule:
            findings.warnings.append(f'job "{name}" has no schedule, so the stack omits it')
    _check_networks(project, findings)


def _list_refusals(project: Project, service: ComposeService) -> Iterator[Refusal]:
    for key in _REFUSED_KEYS:
        if getattr(service, key):
            yield f"{key} isn't supported by swarm services", _FIXES.get(key, f"remove {key}")
    reservations = service.deploy.resources.reservations if service.deploy else None
    if reservations and reservations.devices:
        yield "swarm services can't reserve `devices`", _GPU_FIX
    for mount in service.volumes:
        if mount.type not in {"bind", "volume", "tmpfs"}:
            problem = f"the mount of type {mount.type} at {mount.target} isn't supported in a stack"
            yield problem, "copy the files into the service's image"
    if len(service.schedule) > 1:
        yield "triggers.schedule can have only one entry", "define one job for each schedule"
    for kind, file, *_ in list_injected(project, service):
        if is_variable_unset(project, file):
            problem = f"{kind} {file.name} needs the environment variable {file.environment}"
            yield problem, f"set {file.environment}"
    for label in (DOMAIN_LOGIN, SOCKET):
        deploy_keys = service.deploy.labels if service.deploy and label == SOCKET else ()
        location = find_misplacement(label, deploy_keys, service.extensions)
        location = location or find_misplacement(label, (), project.extensions)
        if location and label not in read_labels(service.labels):
            yield f"label {label} restricts nothing under {location}", "move it to `labels`"


def _list_network_refusals(service: ComposeService) -> Iterator[Refusal]:
    for port in service.ports:
        if port.host_ip not in {"", "0.0.0.0", "::"}:
            problem = (
                f"port {port.published or port.target} would become public, because a swarm "
                f"can't publish it only on {port.host_ip}"
            )
            yield problem, "remove it from `ports`: services on the same network can still reach it"
        if "-" in port.published:
            yield f"a swarm can't choose a port from {port.published}", "publish a single port"
    for link in service.links:
        target, _, alias = link.partition(":")
        if alias not in {"", target}:
            yield f"the link {link} has an alias", f"add {alias} to the network aliases of {target}"
    for network, attachment in service.networks.items():
        for key in _FIXED_ADDRESS_KEYS:
            if attachment and getattr(attachment, key):
                problem = f"networks.{network}.{key} isn't supported by swarm services"
                yield problem, f"remove {key}, and reach the service by its name"


def _list_warnings(service: ComposeService) -> Iterator[str]:
    if service.container_name:
        yield "container_name is only a DNS name in a stack; the swarm names the containers"
    for key in _list_ignored_keys(service):
        yield f"{key} has no effect on an atomic stack"


def _list_ignored_keys(service: ComposeService) -> Iterator[str]:
    for name, dependency in service.depends_on.items():
        if dependency.restart and name not in service.links:
            yield f"depends_on.{name}.restart"
    for network, attachment in service.networks.items():
        for key in ("gw_priority", "interface_name", "priority"):
            if attachment and getattr(attachment, key):
                yield f"networks.{network}.{key}"
    for mount in service.volumes:
        if mount.bind and (mount.bind.selinux or mount.bind.recursive):
            yield f"the option {mount.bind.selinux or 'recursive'} of {mount.target}"
    if service.schedule and service.schedule[0].missed_fires == "skip":
        yield "missed_fires"
    policy = service.deploy.update_config if service.deploy else None
    if policy and policy.failure_action not in {"", "rollback"}:
        yield "deploy.update_config.failure_action"


def _check_update_settings(
    project: Project, service: ComposeService, findings: StackFindings
) -> None:
    settings = read_update_settings(project, service)
    if settings.get(SNAPSHOT) == "true":
        findings.refuse(
            f"{describe_service(service)}: `snapshot: true` isn't supported: "
            "a stack takes no snapshots",
            "remove the setting, and back up the volume's node before a migration",
        )
    if settings.get(ON_FAILURE) == "stop":
        findings.warnings.append("`on-failure: stop` has no effect on an atomic stack")


def _check_networks(project: Project, findings: StackFindings) -> None:
    for key in sorted({key for service in project.services.values() for key in service.networks}):
        network = project.networks[key]
        if network.driver not in {"", "bridge", "overlay"}:
            findings.refuse(
                f'network "{key}": the driver {network.driver} does not connect several servers',
                "remove `driver` to get an overlay network",
            )
        for option in network.driver_opts:
            if option.startswith(_BRIDGE_OPTION):
                problem = f'network "{key}": an overlay network has no option {option}'
                findings.refuse(problem, "remove the option")
