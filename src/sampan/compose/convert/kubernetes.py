"""Converts a project to Kubernetes manifests.

    Service -> Deployment | DaemonSet | Job      kubernetes_workload, _container, _security,
                                                 _placement
            -> Service(s)                        kubernetes_network
    configs, secrets, env files -> ConfigMap, Secret     kubernetes_files
    volumes -> PersistentVolumeClaim             kubernetes_volumes

Pure, except for the files that `ConversionSource.read` reads. Manifests are returned in apply
order: objects that pods mount come first. Each project needs its own namespace, because names have
no project prefix.
"""

from sampan.compose.convert.kubernetes_files import FileManifests
from sampan.compose.convert.kubernetes_network import make_services
from sampan.compose.convert.kubernetes_scope import LOAD_BALANCER, KubernetesScope, Manifest
from sampan.compose.convert.kubernetes_security import HANDLED_KEYS as SECURITY_KEYS
from sampan.compose.convert.kubernetes_volumes import make_claims
from sampan.compose.convert.kubernetes_workload import make_workload
from sampan.compose.convert.report import ConversionReport, ConversionSource
from sampan.compose.convert.settings import LIMIT_KEYS
from sampan.compose.model.model import ComposeService

HANDLED_KEYS = (
    SECURITY_KEYS
    | LIMIT_KEYS
    | frozenset(
        (
            *("annotations", "build", "command", "configs", "container_name", "deploy", "dns"),
            *("dns_opt", "dns_search", "entrypoint", "environment", "expose", "extra_hosts"),
            *("healthcheck", "hostname", "image", "labels", "platform", "ports", "post_start"),
            *("pre_start", "pre_stop", "pull_policy", "pull_refresh_after", "restart", "runtime"),
            *("secrets", "shm_size", "stdin_open", "stop_grace_period", "tmpfs", "tty"),
            *("volumes", "working_dir", "network_mode", "networks", "depends_on"),
        )
    )
)
DROP_REASONS = {
    "cgroup_parent": "the kubelet places containers in its own cgroup hierarchy",
    "cpu_shares": "CPU shares are derived from the CPU request",
    "cpuset": "CPUs are pinned by the kubelet's policy",
    "credential_spec": "Windows only",
    "devices": "devices come from device plugins",
    "domainname": "pods get the cluster's domain",
    "external_links": "give the other container a Service",
    "init": "the image needs its own init process",
    "links": "use a network alias to give a service another name",
    "logging": "the node collects container logs",
    "mac_address": "pods get the cluster's addresses",
    "memswap_limit": "swap is controlled by the kubelet",
    "models": "Kubernetes does not support models",
    "oom_kill_disable": "derived from requests and limits",
    "oom_score_adj": "derived from requests and limits",
    "pids_limit": "the kubelet has one limit for all pods",
    "stop_signal": "set STOPSIGNAL in the image",
    "storage_opt": "storage options are not supported",
    "ulimits": "set them in the node's runtime",
    "use_api_socket": "pods have no engine API socket",
    "volumes_from": "list the volumes in both services",
}
DEFAULT_DROP_REASON = "no equivalent in Kubernetes"
_SINGLE_NETWORK_REASON = "the cluster has one network, which is configured separately"
NETWORK_REASONS = {
    **dict.fromkeys(
        ("driver", "driver_opts", "ipam", "external", "enable_ipv6"), _SINGLE_NETWORK_REASON
    ),
    "internal": "pods can reach external networks",
}
_ADDRESS_KEYS = ("ipv4_address", "ipv6_address", "link_local_ips", "mac_address", "driver_opts")
_ATTACHMENT_KEYS = ("interface_name", "priority", "gw_priority")


def convert_to_kubernetes(
    source: ConversionSource, *, service_type: str = LOAD_BALANCER, volumes_at_root: bool = False
) -> tuple[list[Manifest], ConversionReport]:
    """Return the manifests in apply order, and a report of dropped and changed settings.

    `service_type` is the type of the Services for published ports. `volumes_at_root` mounts each
    claim's root instead of its `data` directory. Provider services are omitted.
    """
    scope = KubernetesScope(source, service_type, volumes_at_root=volumes_at_root)
    files = FileManifests(scope)
    for name in scope.project.services:  # assign names in service order, not on first use
        scope.services.allocate(name)
    workloads: list[Manifest] = []
    for service in scope.project.services.values():
        if service.provider is not None:
            scope.report.add_dropped(service.name, "provider", "it is provided by a host program")
            continue
        workloads += make_services(scope, service)
        workloads.append(make_workload(scope, files, service))
        _report_network(scope, service)
        _report_dependencies(scope, service)
        scope.report.add_unhandled(service, HANDLED_KEYS, DROP_REASONS, DEFAULT_DROP_REASON)
    for key, network in scope.project.networks.items():
        scope.report.add_dropped_fields("", f"networks.{key}", network, NETWORK_REASONS)
    return [*files.manifests, *make_claims(scope), *workloads], scope.report


def _report_network(scope: KubernetesScope, service: ComposeService) -> None:
    """Report the service's network settings that Kubernetes can't express as dropped.

    These are a mode other than host or bridge, endpoint settings other than aliases, and isolation
    from the project's other networks.
    """
    mode = service.network_mode
    if mode not in {"", "host", "bridge", "default"}:
        scope.report.add_dropped(service.name, "network_mode", f"{mode}: a pod has its own network")
    for key, attachment in service.networks.items():
        if attachment is None:
            continue
        for field in (*_ADDRESS_KEYS, *_ATTACHMENT_KEYS):
            if getattr(attachment, field):
                key_path = f"networks.{key}.{field}"
                scope.report.add_dropped(service.name, key_path, "pods get the cluster's addresses")
    unattached = set(scope.project.networks) - set(service.networks)
    if service.networks and unattached:
        scope.report.add_dropped(
            service.name,
            "networks",
            f"not isolated from {', '.join(sorted(unattached))}: all pods share one network",
        )


def _report_dependencies(scope: KubernetesScope, service: ComposeService) -> None:
    """Report each `depends_on` entry as dropped, because pods start all at once."""
    for name, dependency in service.depends_on.items():
        scope.report.add_dropped(
            service.name,
            f"depends_on.{name}",
            f"{dependency.condition}: all pods start at once, "
            "so each must wait for its own dependencies",
        )
