"""Converts a service's ports and names to Kubernetes Services.

<name>            the name that other pods resolve: ClusterIP with every port, or headless
                  (`clusterIP: None`) if the file lists no port, so that any port is reachable
<alias>           the same for each network alias and container name
<name>-published  LoadBalancer or NodePort: the published ports
"""

from sampan.compose.convert.kubernetes_scope import NODE_PORT, KubernetesScope, Manifest
from sampan.compose.convert.names import make_dns_label
from sampan.compose.convert.report import drop_empty
from sampan.compose.convert.settings import is_job
from sampan.compose.model.attributes import ServicePort
from sampan.compose.model.model import ComposeService

NODE_PORTS = range(30000, 32768)  # what clusters allow by default
LOOPBACK_PREFIXES = ("127.", "::1")


def list_host_ports(service: ComposeService) -> dict[tuple[int, str], ServicePort]:
    """Return the ports that are published on the node itself, by target and protocol."""
    return {_get_port_key(port): port for port in service.ports if port.mode == "host"}


def list_container_ports(service: ComposeService) -> list[tuple[int, str]]:
    """Return each port's target and upper-case protocol once, including `expose` ranges."""
    ports = dict.fromkeys(_get_port_key(port) for port in service.ports)
    for text in service.expose:
        numbers, _, protocol = text.partition("/")
        first, _, last = numbers.partition("-")
        if first.isdecimal():
            port_range = range(int(first), int(last or first) + 1)
            ports |= dict.fromkeys((port, (protocol or "tcp").upper()) for port in port_range)
    return list(ports)


def _get_port_key(port: ServicePort) -> tuple[int, str]:
    """Return a port's target number and its protocol in upper case."""
    return port.target, (port.protocol or "tcp").upper()


def make_port_name(port: int, protocol: str) -> str:
    """Return a port's name in Kubernetes, such as "tcp-80"."""
    return f"{protocol.lower()}-{port}"


def make_services(scope: KubernetesScope, service: ComposeService) -> list[Manifest]:
    """Return the Services for a service's name, its aliases and its published ports.

    Returns [] for `network_mode: none`, and for a job without ports. Reports a changed name.
    """
    if service.network_mode == "none":
        return []
    ports = list_container_ports(service)
    if not ports and is_job(scope.project, service):
        return []
    label = scope.services.allocate(service.name)
    if label != service.name:
        scope.report.add_changed(
            service.name,
            "name",
            f"other services must use the name {label}: names must be DNS labels",
        )
    manifests = [_make_cluster_service(scope, service, label, ports)]
    manifests += [
        _make_cluster_service(scope, service, name, ports)
        for name in _claim_aliases(scope, service)
    ]
    published = _list_published_ports(scope, service)
    if published:
        manifests.append(_make_published_service(scope, service, f"{label}-published", published))
    return manifests


def _make_cluster_service(
    scope: KubernetesScope, service: ComposeService, name: str, ports: list[tuple[int, str]]
) -> Manifest:
    """Build a cluster-internal Service; it is headless without ports or with dnsrr."""
    headless = not ports or bool(service.deploy and service.deploy.endpoint_mode == "dnsrr")
    entries = [
        {"name": make_port_name(*port), "port": port[0], "targetPort": port[0], "protocol": port[1]}
        for port in ports
    ]
    address = {"clusterIP": "None"} if headless else {"type": "ClusterIP"}
    spec = drop_empty({**address, "selector": scope.make_selector(service), "ports": entries})
    return _make_service(scope, service, name, spec)


def _make_published_service(
    scope: KubernetesScope, service: ComposeService, name: str, ports: list[Manifest]
) -> Manifest:
    """Build the Kubernetes Service that exposes the ports outside the cluster."""
    spec = {"type": scope.service_type, "selector": scope.make_selector(service), "ports": ports}
    return _make_service(scope, service, name, spec)


def _make_service(
    scope: KubernetesScope, service: ComposeService, name: str, spec: Manifest
) -> Manifest:
    metadata = scope.make_metadata(name, service)
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def _claim_aliases(scope: KubernetesScope, service: ComposeService) -> list[str]:
    """Return the service's aliases that are free DNS labels, mark them taken, report the rest.

    `container_name` counts as an alias, and the service's own name is skipped.
    """
    requested = [
        alias for network in service.networks.values() if network for alias in network.aliases
    ]
    requested += [service.container_name] if service.container_name else []
    service_labels = {scope.services.allocate(name) for name in scope.project.services}
    alias_services = []
    for alias in dict.fromkeys(requested):
        if alias == service.name or alias in alias_services:
            continue
        if make_dns_label(alias) != alias or alias in service_labels or alias in scope.aliases:
            scope.report.add_dropped(
                service.name, f"networks.aliases.{alias}", "already in use, or not a DNS label"
            )
            continue
        scope.aliases.add(alias)
        alias_services.append(alias)
    return alias_services


def _list_published_ports(scope: KubernetesScope, service: ComposeService) -> list[Manifest]:
    """Convert a service's ports to Service ports, without host-mode and loopback ones.

    Reports loopback ports and specific host IPs as dropped. Of duplicates, the first wins.
    """
    ports: dict[tuple[int, str], Manifest] = {}
    for port in service.ports:
        if port.mode == "host":
            continue
        key = f"ports.{port.target}"
        if port.host_ip.startswith(LOOPBACK_PREFIXES):
            scope.report.add_dropped(
                service.name,
                f"{key}.host_ip",
                "the port is for local access only: use kubectl port-forward",
            )
            continue
        if port.host_ip not in {"", "0.0.0.0", "::"}:
            scope.report.add_dropped(
                service.name, f"{key}.host_ip", "the cluster picks the address"
            )
        entry = _convert_port(scope, service, port)
        ports.setdefault((entry["port"], entry["protocol"]), entry)
    return list(ports.values())


def _convert_port(scope: KubernetesScope, service: ComposeService, port: ServicePort) -> Manifest:
    """Return a Service port: the first published port, or else the target; report changes.

    A NodePort Service pins `nodePort` only within 30000-32767. An `app_protocol` without a slash is
    retained.
    """
    target, protocol = _get_port_key(port)
    first = int(port.published.partition("-")[0] or target)
    key = f"ports.{target}.published"
    if "-" in port.published:
        scope.report.add_changed(service.name, key, f"uses the first port of {port.published}")
    if not port.published:
        scope.report.add_changed(service.name, key, f"the random port becomes {target}")
    entry: Manifest = {
        "name": make_port_name(first, protocol),
        "port": first,
        "targetPort": target,
        "protocol": protocol,
    }
    if "/" not in port.app_protocol and port.app_protocol:
        entry["appProtocol"] = port.app_protocol
    if scope.service_type == NODE_PORT:
        if first in NODE_PORTS:
            entry["nodePort"] = first
        else:
            scope.report.add_changed(service.name, key, "the cluster picks a port from 30000 up")
    return entry
