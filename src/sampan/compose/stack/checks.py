"""The checks of a whole stack that `stack deploy` runs before it changes anything."""

from sampan.client.access_labels import require_egress_support
from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.compose.model.label_checks import check_egress_placement, read_sampan_extension
from sampan.compose.model.model import Project
from sampan.compose.stack.objects import list_file_specs, list_missing_networks, list_stack_objects
from sampan.compose.stack.spec import make_service_spec
from sampan.wire.extensions import features

_PLACEHOLDER_ID = "new"


def check_stack(client: Client, project: Project, *, prune: bool) -> None:
    """Raise the error that a service, a file or an external object would cause during the deploy.

    The engine's rules are checked only if the engine supports that.
    """
    for service in project.services.values():
        check_egress_placement(project, service)
        require_egress_support(client, service.labels)
    list_missing_networks(client, project)  # raises for an unusable external network
    own_files = {
        kind: {spec["Name"] for spec in list_file_specs(project, kind)}
        for kind in ("secret", "config")
    }

    def get_file_id(kind: str, name: str) -> str:
        if name in own_files[kind]:
            return _PLACEHOLDER_ID
        return str(client.get(f"/{kind}s/{quote(name)}")["ID"])

    specs = [
        make_service_spec(project, service, get_file_id) for service in project.services.values()
    ]
    if not client.has_feature(features.STACK_CHECK):
        return
    services = list_stack_objects(client, "services", project.name)
    deployed = {service["Spec"]["Name"] for service in services}
    desired = {spec["Name"] for spec in specs}
    body = {
        "Services": specs,
        "Updated": sorted(deployed & desired),
        "Removed": sorted(deployed - desired) if prune else [],
    }
    client.post("/sampan/services/check", body=body)


def list_update_warnings(project: Project) -> list[str]:
    """Return a warning if the files have update settings, which only an atomic stack applies."""
    sections = [project.extensions, *(service.extensions for service in project.services.values())]
    keys = {key.partition(".")[0] for section in sections for key in read_sampan_extension(section)}
    if "update" not in keys:
        return []
    return ["Warning: x-sampan.update has no effect on a stack without --atomic"]


def list_port_warnings(project: Project) -> list[str]:
    """Return a warning for each port with a host address, which a swarm cannot honor."""
    return [
        f'Warning: service "{service.name}": a swarm ignores the host address {port.host_ip}, '
        f"so port {port.published or port.target} is published on all addresses of "
        f"{'the nodes that run the service' if port.mode == 'host' else 'every node'}. "
        "To keep the port private, remove it from `ports`"
        for service in project.services.values()
        for port in service.ports
        if port.host_ip not in {"", "0.0.0.0", "::"}
    ]
