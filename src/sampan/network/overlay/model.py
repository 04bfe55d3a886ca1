"""The records in which the swarm describes overlay networks to a node, always in full.

A swarm manager builds the network states and sends them unchanged (swarm/networkstate); the node
also stores `Topology` on disk. Nodes of other versions read both, so new fields need a default and
no field may be renamed. The records are independent of service specs and task states. Addresses are
strings without prefix length unless noted: IPv4, with IPv6 in the `...6` fields.
"""

import msgspec

from sampan.network.model import OPTION_MTU, OVERLAY, LocalNetwork, Pool

OPTION_VNI = "com.docker.network.driver.overlay.vxlanid_list"  # as Docker's inspect shows it
INGRESS_SANDBOX = "ingress-sbox"
OPTION_ENCRYPTED = "encrypted"


class OverlayPeer(msgspec.Struct, frozen=True, omit_defaults=True):
    """An overlay address and its node's data path address, `vtep`.

    `node` is true if the address belongs to the node itself.
    """

    address: str
    vtep: str
    node: bool = False
    address6: str = ""
    has_domain: bool = False  # a task that accepts ingress traffic only from nodes


class OverlayService(msgspec.Struct, frozen=True, omit_defaults=True):
    """A service in a network.

    Its names resolve to `vip`, which balances over the backends. Without a `vip` they resolve to
    the backends.
    """

    name: str
    aliases: tuple[str, ...] = ()
    vip: str = ""
    backends: tuple[str, ...] = ()
    vip6: str = ""
    backends6: tuple[str, ...] = ()


class OverlayName(msgspec.Struct, frozen=True, omit_defaults=True):
    """The DNS names and addresses of one task or attached container."""

    names: tuple[str, ...]
    address: str
    address6: str = ""


class OverlayState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of one overlay network.

    `node_address` (with prefix length) is this node's address, if any. An `mtu` of 0 is derived
    from the underlay. `keys` has an encrypted network's WireGuard public keys by VTEP.
    """

    id: str
    name: str
    vni: int
    subnets: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()
    mtu: int = 0
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    node_address: str = ""
    peers: tuple[OverlayPeer, ...] = ()
    services: tuple[OverlayService, ...] = ()
    tasks: tuple[OverlayName, ...] = ()
    keys: dict[str, str] = {}
    ipv6: bool = False

    def to_local_network(self, bridge_name: str, mtu: int) -> LocalNetwork:
        """Return this network as a record for the local table of networks.

        The VNI and `mtu` are added to its options, and its creation time is 0.
        """
        gateways = (*self.gateways, *[""] * len(self.subnets))
        pairs = zip(self.subnets, gateways, strict=False)
        return LocalNetwork(
            id=self.id,
            name=self.name,
            driver=OVERLAY,
            created_ns=0,
            scope="swarm",
            internal=self.internal,
            attachable=self.attachable,
            ingress=self.ingress,
            enable_ipv6=self.ipv6,
            pools=tuple(Pool(subnet, gateway.partition("/")[0]) for subnet, gateway in pairs),
            options={**self.options, OPTION_VNI: str(self.vni), OPTION_MTU: str(mtu)},
            labels=self.labels,
            bridge_name=bridge_name,
        )


class MeshPort(msgspec.Struct, frozen=True, omit_defaults=True):
    """A routing mesh port: `published` on every node, `target` in tasks.

    With `keeps_source`, tasks see client IP addresses. `proxy_protocol` is the PROXY protocol
    version, or 0 for none.
    """

    proto: str
    published: int
    target: int
    backends: tuple[str, ...] = ()
    keeps_source: bool = False
    proxy_protocol: int = 0


class MeshRoute(msgspec.Struct, frozen=True, omit_defaults=True):
    """A TCP port on a loopback address of this node, which leads to (address, port) `backends`.

    It is not a `MeshPort`, which an older node would publish on all of its addresses.
    """

    host_ip: str
    host_port: int
    backends: tuple[tuple[str, int], ...] = ()


class Topology(msgspec.Struct, frozen=True, omit_defaults=True):
    """All overlay networks and mesh ports of this node, and its own `vtep` and UDP `port`."""

    vtep: str = ""
    port: int = 4789
    networks: tuple[OverlayState, ...] = ()
    mesh: tuple[MeshPort, ...] = ()
    routes: tuple[MeshRoute, ...] = ()
