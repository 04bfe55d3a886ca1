"""Check the domains of services against the other services, the nodes and the networks. Pure."""

from collections.abc import Iterable, Sequence

from sampan.errors import InvalidArgument
from sampan.network.overlay.model import OPTION_ENCRYPTED
from sampan.swarm.domains.claims import DomainClaim, explain_conflict, list_all_claims, list_claims
from sampan.swarm.domains.entry_nodes import (
    MAX_ENTRY_NODES,
    REMOVAL_HINT,
    is_entry_requested,
)
from sampan.swarm.domains.files import read_certificate, read_directives
from sampan.swarm.model import Network, Node, Service
from sampan.swarm.orchestrator.policies import get_protocol, is_ingress, list_ports
from sampan.swarm.store.tables import Tables
from sampan.wire.extensions.domain_names import is_internal_domain
from sampan.wire.extensions.domain_routes import derive_address
from sampan.wire.extensions.labels import (
    BOOLEAN_VALUES,
    DOMAIN,
    DOMAIN_CERTIFICATE,
    ENTRY,
    read_labels,
)
from sampan.wire.extensions.swarm_sites import MESH_PORT
from sampan.wire.services import ServiceSpec

UNENCRYPTED_WARNING = (
    "requests to the domains of services cross nodes unencrypted. To encrypt them, run "
    "`sampan network rm ingress` and `sampan network create -d overlay --ingress --opt encrypted "
    "ingress` while no service has a domain or a published port"
)
_RESERVED_PORTS = (80, 443, MESH_PORT)


def check_domains(tables: Tables, spec: ServiceSpec, others: Sequence[Service]) -> None:
    """Raise InvalidArgument if the spec's domains or ports conflict with the services `others`.

    The entry nodes are checked only for new domains, so that a joined manager blocks no update.
    """
    claims = list_claims(spec)
    if not claims and not _find_reserved_port(spec):
        return
    other_claims = list_all_claims(others)
    all_claims = [*claims, *other_claims]
    for publisher in (spec, *(service.spec for service in others)):
        if all_claims and (port := _find_reserved_port(publisher)):
            raise InvalidArgument(
                f"service {publisher.Name} publishes port {port} on every node, but the domain "
                f"{all_claims[0].name} needs that port: publish another port, or remove the domain"
            )
    for claim in claims:
        for other in other_claims:
            if other.name == claim.name and (conflict := explain_conflict(claim, other)):
                raise InvalidArgument(conflict)
    _check_addresses(all_claims)
    served = {claim.name for claim in list_all_claims(tables.all(Service))}
    _check_entry_nodes(tables.all(Node), [claim for claim in claims if claim.name not in served])


def check_domain_files(tables: Tables, spec: ServiceSpec) -> None:
    """Raise InvalidArgument if a domain label names a missing or unusable config or secret."""
    for claim in list_claims(spec):
        read_directives(tables, claim.stack, claim.config)
        read_certificate(tables, claim)


def check_node_change(tables: Tables, old: Node, new: Node) -> None:
    """Raise InvalidArgument for an invalid entry label, one entry node too many, or none left."""
    label = read_labels(new.spec.Labels).get(ENTRY)
    if label not in {None, *BOOLEAN_VALUES, read_labels(old.spec.Labels).get(ENTRY)}:
        raise InvalidArgument(f"label {ENTRY}={label} is invalid: use true or false")
    nodes = [new if node.id == new.id else node for node in tables.all(Node)]
    is_added = is_entry_requested(new) and not is_entry_requested(old)
    was_last = is_entry_requested(old) and not any(map(is_entry_requested, nodes))
    if is_added or was_last:
        _check_entry_nodes(nodes, list_all_claims(tables.all(Service)))


def list_domain_warnings(tables: Tables, spec: ServiceSpec) -> list[str]:
    """Warn about unencrypted requests if this spec, not yet stored, has the first domain."""
    is_first = list_claims(spec) and not list_all_claims(tables.all(Service))
    return [UNENCRYPTED_WARNING] if is_first and is_unencrypted_between_nodes(tables) else []


def is_unencrypted_between_nodes(tables: Tables) -> bool:
    return tables.count(Node) > 1 and any(
        network.ingress and OPTION_ENCRYPTED not in network.options
        for network in tables.all(Network)
    )


def _find_reserved_port(spec: ServiceSpec) -> int:
    """Return a port that the spec publishes on every node and that domains need, or 0."""
    for port in filter(is_ingress, list_ports(spec)):
        if get_protocol(port) == "tcp" and port.PublishedPort in _RESERVED_PORTS:
            return port.PublishedPort
    return 0


def _check_addresses(claims: Iterable[DomainClaim]) -> None:
    """Raise InvalidArgument if two routes have the same loopback address, by a hash collision."""
    locations: dict[str, str] = {}
    for claim in claims:
        for route in claim.routes:
            first = locations.setdefault(derive_address(route.location), route.location)
            if first != route.location:
                raise InvalidArgument(f"one swarm can't serve both {first} and {route.location}")


def _check_entry_nodes(nodes: Sequence[Node], claims: Sequence[DomainClaim]) -> None:
    """Raise InvalidArgument unless these nodes have a suitable number of entry nodes."""
    if not claims:
        return
    count = sum(map(is_entry_requested, nodes))
    if not count:
        raise InvalidArgument(
            f"label {DOMAIN} needs an entry node: "
            f"add one with `sampan node update --label-add {ENTRY}=true NODE`"
        )
    if count > MAX_ENTRY_NODES:
        raise InvalidArgument(
            f"{count} entry nodes are too many, because each orders its own certificate and Let's "
            f"Encrypt issues only {MAX_ENTRY_NODES} a week for one domain: {REMOVAL_HINT}"
        )
    with_certificate = {claim.name for claim in claims if claim.certificate}
    for claim in claims:
        if count > 1 and is_internal_domain(claim.name) and claim.name not in with_certificate:
            raise InvalidArgument(explain_internal_domain(claim.name))


def explain_internal_domain(name: str) -> str:
    return (
        f"{name} can't have several entry nodes, because each would sign its certificate with its "
        f"own CA: set the label {DOMAIN_CERTIFICATE}, or {REMOVAL_HINT}"
    )
