"""Connect sandboxes that are only in overlay networks to the outside, through docker_gwbridge.

An overlay has no gateway, since the host isn't in it. So a sandbox that joins an overlay that isn't
internal also gets a gateway endpoint in this local bridge network. That endpoint carries
the default route and ports published in host mode. Clients don't see it among the container's
networks, and containers don't reach each other through it.

The endpoint isn't stored: after a restart it is read from the sandbox. It yields the default route
to any other network with egress. An existing network named docker_gwbridge is used as it is.
"""

from collections.abc import Iterable
from ipaddress import ip_network
from pathlib import Path

from msgspec.structs import replace

from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.network.bridge import sandbox
from sampan.network.bridge.attachments import EndpointDevices
from sampan.network.bridge.provision import Provisioner
from sampan.network.model import (
    GATEWAY_NETWORK,
    OPTION_ICC,
    OPTION_MASQUERADE,
    OVERLAY,
    EndpointRequest,
    LocalNetwork,
    NetworkSpec,
    SandboxEndpoint,
)
from sampan.network.networks import NetworkTable

_LOWEST_GW_PRIORITY = -(1 << 31)  # any other network with egress takes precedence


class GatewayBridge(BaseComponent, kw_only=True):
    """The gateway endpoints in docker_gwbridge. Owned by the networking thread."""

    table: NetworkTable
    provisioner: Provisioner
    attachments: EndpointDevices

    def ensure(self) -> LocalNetwork:
        """Return docker_gwbridge; if missing, create it with masquerading and without ICC."""
        network = self.table.find_by_name(GATEWAY_NETWORK)
        if network is not None:
            return network
        options = {OPTION_ICC: "false", OPTION_MASQUERADE: "true"}
        return self.provisioner.create(NetworkSpec(GATEWAY_NETWORK, options=options))

    def is_needed(self, attached: Iterable[SandboxEndpoint]) -> bool:
        """Return whether one of the endpoints is in an overlay that isn't internal."""
        overlays = (endpoint.network_id for endpoint in attached if endpoint.driver == OVERLAY)
        return any(not self.table.get(network_id).internal for network_id in overlays)

    def find(self, attached: Iterable[SandboxEndpoint]) -> SandboxEndpoint | None:
        """Return the gateway endpoint among these, recognized by its lowest priority, or None."""
        return next(
            (endpoint for endpoint in attached if endpoint.gw_priority == _LOWEST_GW_PRIORITY), None
        )

    def attach(
        self, container_id: str, path: Path, attached: list[SandboxEndpoint]
    ) -> SandboxEndpoint:
        """Connect the sandbox at `path` to docker_gwbridge, as its lowest-priority gateway.

        Creates that network if it is missing. Returns the new endpoint.
        """
        network = self.ensure()
        template = self._make_endpoint(container_id, network)
        request = EndpointRequest(network.id, gw_priority=_LOWEST_GW_PRIORITY)
        return self.attachments.attach(path, attached, network, template, request)

    def _make_endpoint(self, container_id: str, network: LocalNetwork) -> SandboxEndpoint:
        """Return a lowest-priority endpoint `gateway_<short ID>`, without addresses."""
        return SandboxEndpoint(
            id=random_id(),
            network_id=network.id,
            network_name=network.name,
            gw_priority=_LOWEST_GW_PRIORITY,
            container_name=f"gateway_{container_id[:12]}",
        )

    def adopt_existing(self, container_id: str, path: Path) -> SandboxEndpoint | None:
        """Read an earlier daemon's docker_gwbridge endpoint from the sandbox; reserve its address.

        Returns None if the network or the endpoint doesn't exist.
        """
        network = self.table.find_by_name(GATEWAY_NETWORK)
        if network is None:
            return None
        for pool in network.enabled_pools:
            gateway = "" if network.internal else pool.gateway
            template = replace(self._make_endpoint(container_id, network), gateway=gateway)
            if endpoint := sandbox.read_endpoint(path, ip_network(pool.subnet), template):
                self.attachments.adopt_existing(network, endpoint)
                return endpoint
        return None
