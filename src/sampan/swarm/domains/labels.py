"""Refuse the domain labels of one service if they can't be honored across nodes. Pure."""

from sampan.errors import InvalidArgument
from sampan.swarm.orchestrator.policies import HOST, JOB_MODES, get_mode, list_networks
from sampan.wire.extensions.domain_routes import check_label_combination
from sampan.wire.extensions.labels import (
    DOMAIN,
    DOMAIN_CERTIFICATE,
    DOMAIN_CONFIG,
    DOMAIN_KEEPALIVE,
    DOMAIN_LOGIN,
    KNOWN_LABELS,
    find_misplaced_access_label,
    guess_key,
    read_labels,
)
from sampan.wire.extensions.service_domains import list_service_routes
from sampan.wire.services import ServiceContainer, ServiceSpec


def check_domain_labels(spec: ServiceSpec) -> None:
    """Raise InvalidArgument if the domain labels of a normalized spec don't fit the service."""
    container = spec.TaskTemplate.ContainerSpec or ServiceContainer()
    labels = read_labels({**(container.Labels or {}), **(spec.Labels or {})})
    check_label_combination(labels)
    if not list_service_routes(spec.Labels):
        if unused := labels.keys() & {DOMAIN_CONFIG, DOMAIN_CERTIFICATE}:
            raise InvalidArgument(f"label {min(unused)} has no effect without the label {DOMAIN}")
        return
    for key in sorted(labels.keys() - KNOWN_LABELS.keys()):
        if (intended := guess_key(key) or "").startswith(DOMAIN):  # it may restrict access
            raise InvalidArgument(f"label {key} is unknown: did you mean {intended}?")
    if get_mode(spec) in JOB_MODES:
        raise InvalidArgument(f"label {DOMAIN} can't work on a job: use mode replicated or global")
    if any(network.Target == HOST for network in list_networks(spec)):
        raise InvalidArgument(
            f"label {DOMAIN} can't work in the host network, because entry nodes reach tasks "
            "through the ingress network: use an overlay network"
        )
    if labels.get(DOMAIN_KEEPALIVE) == "true":
        raise InvalidArgument(
            f"label {DOMAIN_KEEPALIVE} can't work on a service, because reused connections would "
            "keep reaching a task that is stopping or lost: remove the label"
        )
    if DOMAIN_LOGIN not in labels and (
        source := find_misplaced_access_label(DOMAIN_LOGIN, labels, container.Env)
    ):
        raise InvalidArgument(
            f"label {DOMAIN_LOGIN} protects nothing in {source}",
            hint="set it on the service, next to the domain label",
        )
