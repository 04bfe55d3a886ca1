"""Checks a service's references: networks, secrets, configs, and ports of other services.

Networks are given by name or id and stored by id; a node's predefined ones (host, bridge) are
stored unchanged. A reference to a secret or config must match both id and name.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from sampan.errors import Internal, NotFound
from sampan.swarm.control.lookup import get_object
from sampan.swarm.control.rpc_errors import FailedPrecondition, RpcInvalidArgument
from sampan.swarm.domains.checks import check_domain_files, check_domains
from sampan.swarm.domains.claims import needs_ingress
from sampan.swarm.model import Config, Network, Object, Secret, Service
from sampan.swarm.orchestrator.policies import list_ports
from sampan.swarm.store.interface import ObjectMissing
from sampan.swarm.store.tables import Tables
from sampan.wire.services import NetworkAttachmentConfig, PortConfig, ServiceContainer, ServiceSpec

NODE_NETWORKS = frozenset({"host", "bridge"})
NOT_PREDEFINED = "could not find the corresponding predefined swarm network"


def resolve_networks(tables: Tables, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with its networks named by id; `host` and `bridge` are unchanged.

    Raises RpcInvalidArgument for ingress, NotFound for `none`, and Internal for an unknown network.
    """
    networks = spec.TaskTemplate.Networks
    if networks:
        resolved = [_resolve_network(tables, network) for network in networks]
        spec = replace(spec, TaskTemplate=replace(spec.TaskTemplate, Networks=resolved))
    if spec.Networks:
        spec = replace(
            spec, Networks=[_resolve_network(tables, network) for network in spec.Networks]
        )
    return spec


def check_references(tables: Tables, spec: ServiceSpec, *, service_id: str = "") -> None:
    """Raise RpcInvalidArgument for a missing secret or config, or another service's port.

    Raises FailedPrecondition if the spec needs an ingress network and there is none, and
    InvalidArgument for a domain that can't be served.
    """
    check_files_exist(tables, spec)
    others = (service for service in tables.all(Service) if service.id != service_id)
    check_published_ports(tables, spec, others)


def check_files_exist(tables: Tables, spec: ServiceSpec) -> None:
    """Raise as `check_references` does for the secrets and configs of tasks and domains."""
    if spec.TaskTemplate.ContainerSpec is not None:
        _check_files(tables, spec.TaskTemplate.ContainerSpec)
    check_domain_files(tables, spec)


def check_published_ports(tables: Tables, spec: ServiceSpec, others: Iterable[Service]) -> None:
    """Raise as `check_references` does for ports and domains, if only `others` existed."""
    others = list(others)
    check_domains(tables, spec, others)
    if ports := list_ports(spec):
        _check_ports(ports, others)
    if needs_ingress(spec) and not any(network.ingress for network in tables.all(Network)):
        raise FailedPrecondition("service needs ingress network, but no ingress network is present")


def _resolve_network(
    tables: Tables, attachment: NetworkAttachmentConfig
) -> NetworkAttachmentConfig:
    """Return the attachment with a network id as its target; `host` and `bridge` are unchanged.

    Raises RpcInvalidArgument for ingress, NotFound for `none`, and Internal for an unknown network.
    """
    name = attachment.Target
    try:
        network = get_object(tables, Network, name)
    except ObjectMissing as error:
        if name in NODE_NETWORKS:
            return attachment
        message = f"network {name} not found"
        if name == "none":
            raise NotFound(f"{NOT_PREDEFINED}: {message}") from error
        raise Internal(message) from error  # dockerd answers 500
    if network.ingress:
        raise RpcInvalidArgument(
            f'Service cannot be explicitly attached to the ingress network "{network.name}"'
        )
    return replace(attachment, Target=network.id)


def _check_files(tables: Tables, container: ServiceContainer) -> None:
    """Raise RpcInvalidArgument if a referenced secret or config doesn't exist."""
    _check_exist(tables, Secret, [(s.SecretID, s.SecretName) for s in container.Secrets or ()])
    _check_exist(tables, Config, [(c.ConfigID, c.ConfigName) for c in container.Configs or ()])


def _check_exist(tables: Tables, kind: type[Object], references: list[tuple[str, str]]) -> None:
    """Raise RpcInvalidArgument that names each (id, name) reference that matches no object."""
    names = [
        name
        for identifier, name in references
        if (referenced := tables.find(kind, identifier)) is None or referenced.unique_name != name
    ]
    if names:
        plural = "s" if len(names) > 1 else ""
        raise RpcInvalidArgument(f"{kind.KIND}{plural} not found: {', '.join(names)}")


def _check_ports(ports: Iterable[PortConfig], others: Iterable[Service]) -> None:
    """Raise RpcInvalidArgument for a port that another service requests or has allocated.

    Two services may ask for the same host-mode port: they then need different nodes.
    """
    modes = {
        (port.Protocol, port.PublishedPort): port.PublishMode
        for port in ports
        if port.PublishedPort
    }
    for service in others:
        # Allocated ports remain in use until an update completes.
        for port in (
            *list_ports(service.spec),
            *(service.endpoint.ports if service.endpoint else ()),
        ):
            mode = modes.get((port.Protocol, port.PublishedPort))
            if mode is None or (mode == port.PublishMode == "host"):
                continue
            article = "an ingress" if port.PublishMode == "ingress" else "a host-published"
            raise RpcInvalidArgument(
                f"port '{port.PublishedPort}' is already in use by service "
                f"'{service.spec.Name}' ({service.id}) as {article} port"
            )
