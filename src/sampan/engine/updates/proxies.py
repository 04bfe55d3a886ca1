"""Describe the reverse proxies in front of a container, for connection draining. Pure."""

from collections.abc import Sequence
from ipaddress import IPv4Network, IPv6Network

from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.domains.routes import list_routes
from sampan.linux.net.tcpdiag import TcpConnection
from sampan.wire.extensions.domain_routes import DomainRoute

_PROXY_LABEL_KEYWORDS = ("traefik", "caddy", "nginx", "swag", "proxy")
_NGINX_PROXY_VARIABLE = "VIRTUAL_HOST"


def may_have_label_proxy(container: Container) -> bool:
    """Return whether a proxy that follows the engine's events may route to the container.

    Traefik needs no labels by default, so this is False only for a container with a Sampan domain
    and with neither proxy labels nor VIRTUAL_HOST.
    """
    if not list_routes(container):
        return True
    keys = " ".join(container.labels).lower()
    if any(word in keys for word in _PROXY_LABEL_KEYWORDS):
        return True
    return any(entry.startswith(_NGINX_PROXY_VARIABLE) for entry in container.config.Env or ())


class DomainConnections:
    """Recognizes the connections from Sampan's Caddy to a container.

    A swarm task has its service's `routes`, and Caddy reaches it from the `ingress_subnets`.
    """

    def __init__(
        self,
        container: Container,
        routes: Sequence[DomainRoute] = (),
        ingress_subnets: Sequence[IPv4Network | IPv6Network] = (),
    ) -> None:
        routes = routes or list_routes(container)
        self._ingress_subnets = ingress_subnets
        self._http_ports = {route.port for route in routes if route.protocol == "http"}
        self._pooled_ports = {route.port for route in routes if route.keepalive}
        endpoints = [membership.endpoint for membership in container.networks.values()]
        self._gateways = {endpoint.gateway for endpoint in endpoints if endpoint}

    def is_single_use(self, connection: TcpConnection) -> bool:
        """Return whether the connection is from the host to an HTTP route without keep-alive."""
        ports = self._http_ports - self._pooled_ports
        return connection.local_port in ports and self._is_from_host(connection)

    def mark_if_busy(self, connection: TcpConnection) -> TcpConnection:
        """Mark a pooled connection as busy if a request may have followed its last response.

        Under load, that happens within one tick of the kernel's clock. If the connection is idle
        after all, Caddy closes it within a second.
        """
        is_pooled = connection.local_port in self._pooled_ports and self._is_from_host(connection)
        if is_pooled and connection.is_order_unknown:
            return replace(connection, send_idle_s=0.0, is_response_due=True)
        return connection

    def _is_from_host(self, connection: TcpConnection) -> bool:
        """Return whether the peer is on loopback, a gateway, or a node of the routing mesh."""
        if any(connection.remote in subnet for subnet in self._ingress_subnets):
            return True
        return connection.remote.is_loopback or str(connection.remote) in self._gateways
