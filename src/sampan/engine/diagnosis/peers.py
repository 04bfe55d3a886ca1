"""Find the containers that a container needs, and whether it can reach them by name. Pure."""

import re
from collections.abc import Sequence

from sampan.engine.containers.create.ports import parse_port
from sampan.engine.containers.kinds import ORDINARY, SERVICE_LABEL, TASK
from sampan.engine.containers.record import Container
from sampan.engine.diagnosis.environment import LOOPBACK_HOSTS, HostReference
from sampan.engine.diagnosis.evidence import PeerEvidence
from sampan.wire.extensions.labels import COMPOSE_PREFIX

DEFAULT_BRIDGE = "bridge"
_COMPLETED = "service_completed_successfully"


def get_display_name(container: Container) -> str:
    """Return a container's Compose service, or else its name."""
    return container.explicit_labels.get(SERVICE_LABEL) or container.display_name


def has_own_network(container: Container) -> bool:
    """Return whether the network mode is not `host`, `none` or `container:`."""
    mode = container.host.NetworkMode
    return mode not in {"host", "none"} and not mode.startswith("container:")


def list_exposed_ports(container: Container) -> list[int]:
    """Return the exposed TCP ports; for a range, only the first port."""
    exposed = map(parse_port, container.config.ExposedPorts or ())
    return [first for first, _, protocol in exposed if protocol == "tcp"]


def list_peers(
    container: Container,
    others: Sequence[Container],
    references: Sequence[HostReference],
    looked_up: Sequence[str] = (),
) -> list[PeerEvidence]:
    """Return the containers that are named in `depends_on`, `--link`, the environment or a lookup.

    Replicas of the same service and dependencies that only must complete are skipped. A swarm task
    has no peers.
    """
    if container.kind is TASK:  # its peers may run on other nodes
        return []
    conditions = _read_conditions(container)
    aliases = {link.container_id: link.alias for link in container.links}
    variables = {reference.host: reference.variable for reference in references}
    resolvable = list_resolvable_names(container, others)
    peers = []
    for other in others:
        is_sibling = other.project == container.project and (other.kind is ORDINARY)
        name = aliases.get(other.id) or (get_display_name(other) if is_sibling else other.name)
        condition = conditions.get(name, "") if is_sibling else ""
        variable = variables.get(name) or variables.get(other.name, "")
        is_looked_up = name.lower() in looked_up or other.name.lower() in looked_up
        is_needed = condition or variable or is_looked_up or other.id in aliases
        if not is_needed or condition == _COMPLETED or other.service == container.service:
            continue
        # A name with a dot may be in the public DNS too.
        needs_network = has_own_network(container) and has_own_network(other) and "." not in name
        peer = PeerEvidence(
            name=name,
            container=other,
            condition=condition,
            variable=variable,
            is_looked_up=is_looked_up,
            is_resolvable=name in resolvable or not needs_network,
        )
        peers.append(peer)
    return peers


def _read_conditions(container: Container) -> dict[str, str]:
    """Return the conditions of Compose's `depends_on` by service; by default `service_started`."""
    conditions = {}
    for entry in container.explicit_labels.get(f"{COMPOSE_PREFIX}depends_on", "").split(","):
        service, _, options = entry.partition(":")
        conditions[service] = options.partition(":")[0] or "service_started"
    return conditions


def list_resolvable_names(container: Container, others: Sequence[Container]) -> set[str]:
    """Return the host names that the container can resolve without a public name server.

    These are loopback, link aliases, extra hosts, and the names, host names and aliases of
    containers in a shared network other than the default bridge.
    """
    names = {*LOOPBACK_HOSTS, *(link.alias for link in container.links)}
    names.update(re.split("[:=]", entry)[0] for entry in container.host.ExtraHosts or ())
    networks = container.networks.keys() - {DEFAULT_BRIDGE}  # the default bridge has no DNS
    for other in others:
        for network in networks & other.networks.keys():
            aliases = other.networks[network].requested.Aliases or ()
            names.update((other.name, get_display_name(other), other.config.Hostname, *aliases))
    return names
