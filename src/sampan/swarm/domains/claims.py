"""Read which domains a service claims, and with which settings. Pure."""

from collections.abc import Iterable

from msgspec import Struct

from sampan.swarm.model import Service
from sampan.swarm.orchestrator.policies import has_ingress_ports
from sampan.wire.extensions.domain_routes import DomainRoute, read_redirects
from sampan.wire.extensions.labels import DOMAIN_CERTIFICATE, DOMAIN_CONFIG, read_labels
from sampan.wire.extensions.service_domains import list_service_routes
from sampan.wire.services import ServiceSpec

_STACK_LABEL = "com.docker.stack.namespace"


class DomainClaim(Struct, frozen=True, kw_only=True):
    """One service's part of one domain: routes, or else a redirect.

    `config` and `certificate` are the values of its labels.
    """

    name: str
    spec: ServiceSpec
    stack: str
    routes: tuple[DomainRoute, ...]
    redirect: str
    config: str
    certificate: str


def list_claims(spec: ServiceSpec) -> list[DomainClaim]:
    """Return a claim for each domain that a normalized spec serves or redirects."""
    routes = list_service_routes(spec.Labels)
    if not routes:
        return []
    labels = read_labels(spec.Labels)
    redirects = read_redirects(labels)
    return [
        DomainClaim(
            name=name,
            spec=spec,
            stack=labels.get(_STACK_LABEL, ""),
            routes=tuple(route for route in routes if route.name == name),
            redirect=redirects.get(name, ""),
            config="" if name in redirects else labels.get(DOMAIN_CONFIG, ""),
            certificate=labels.get(DOMAIN_CERTIFICATE, ""),
        )
        for name in sorted({*(route.name for route in routes), *redirects})
    ]


def list_all_claims(services: Iterable[Service]) -> list[DomainClaim]:
    """Return the claims of the services, those of the oldest service first."""
    ordered = sorted(services, key=lambda service: (service.first_version, service.id))
    return [claim for service in ordered for claim in list_claims(service.spec)]


def explain_conflict(claim: DomainClaim, other: DomainClaim) -> str:
    """Return why a service can't share a domain with the service of `other`, or ""."""
    holder = f"service {other.spec.Name}"
    if claim.stack != other.stack:
        return f"domain {claim.name} belongs to {holder}, which is not in the same stack"
    if claim.redirect != other.redirect:
        return f"domain {claim.name} can't both redirect and have another target: see {holder}"
    for label, value, other_value in (
        (DOMAIN_CONFIG, claim.config, other.config),
        (DOMAIN_CERTIFICATE, claim.certificate, other.certificate),
    ):
        if value and other_value and value != other_value:
            return f"{holder} sets another {label} for {claim.name}: set it on only one service"
    return ""


def needs_ingress(spec: ServiceSpec) -> bool:
    """Return whether the service joins the ingress network, for a published port or a domain."""
    return has_ingress_ports(spec) or bool(list_service_routes(spec.Labels))
