"""The records of networking: requests, networks, endpoints and ports.

Everything here is an immutable record of strings and numbers that goes into documents and views
as it is; addresses are text in their usual form, and "" means unset. The code that calculates with
addresses parses them where it does so (`ipam`, `controller`).
"""

from collections.abc import Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from msgspec import Struct, field

from sampan.errors import Denied, InvalidArgument, NotFound
from sampan.wire.extensions.labels import BACKUP_RESTORE_TEST

BRIDGE = "bridge"
HOST = "host"
NONE = "none"
MACVLAN = "macvlan"
IPVLAN = "ipvlan"
OVERLAY = "overlay"  # the swarm's
GATEWAY_NETWORK = "docker_gwbridge"  # see bridge/gwbridge.py
PREDEFINED = (BRIDGE, HOST, NONE)
NULL_DRIVER = "null"
DRIVERS = (BRIDGE, HOST, NULL_DRIVER, MACVLAN, IPVLAN)

# moby's defaults for local networks (daemon/libnetwork/ipamutils)
DEFAULT_ADDRESS_POOLS = (
    ("172.17.0.0/16", 16),
    ("172.18.0.0/16", 16),
    ("172.19.0.0/16", 16),
    ("172.20.0.0/14", 16),
    ("172.24.0.0/14", 16),
    ("172.28.0.0/14", 16),
    ("192.168.0.0/16", 20),
)

# options of the bridge driver, by Docker's names
OPTION_BRIDGE_NAME = "com.docker.network.bridge.name"
OPTION_ICC = "com.docker.network.bridge.enable_icc"
OPTION_MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
OPTION_HOST_IP = "com.docker.network.bridge.host_binding_ipv4"
OPTION_MTU = "com.docker.network.driver.mtu"
OPTION_DEFAULT = "com.docker.network.bridge.default_bridge"
OPTION_IFACE_PREFIX = "com.docker.network.container_iface_prefix"
OPTION_GATEWAY_MODES = (
    "com.docker.network.bridge.gateway_mode_ipv4",
    "com.docker.network.bridge.gateway_mode_ipv6",
)
OPTION_INHIBIT_IPV4 = "com.docker.network.bridge.inhibit_ipv4"
OPTION_TRUSTED_INTERFACES = "com.docker.network.bridge.trusted_host_interfaces"
OPTION_SOURCES = ("com.docker.network.host_ipv4", "com.docker.network.host_ipv6")

# options of every driver, and of one endpoint
OPTION_ENABLE_IPV4 = "com.docker.network.enable_ipv4"
OPTION_ENABLE_IPV6 = "com.docker.network.enable_ipv6"
OPTION_ADVERTISE = (
    "com.docker.network.advertise_addr_nmsgs",
    "com.docker.network.advertise_addr_ms",
)
OPTION_IFNAME = "com.docker.network.endpoint.ifname"
OPTION_SYSCTLS = "com.docker.network.endpoint.sysctls"

# options of the macvlan and ipvlan drivers
OPTION_PARENT = "parent"
OPTION_MACVLAN_MODE = "macvlan_mode"
OPTION_IPVLAN_MODE = "ipvlan_mode"
OPTION_IPVLAN_FLAG = "ipvlan_flag"


class DnsDefaults(Struct, frozen=True):
    """The daemon's default DNS settings for containers; empty parts are taken from the host."""

    servers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


# an auxiliary address of this name is the containers' gateway in place of the bridge's
DEFAULT_GATEWAY_AUX = "DefaultGatewayIPv4", "DefaultGatewayIPv6"


class NetworkSettings(Struct, frozen=True):
    """The networking part of one daemon's configuration."""

    netns_root: Path  # one mount per sandbox, named by the container's id
    bridge_name: str = "sampan0"  # "none": no default bridge network
    table_name: str = "sampan"
    bip: str = ""  # address/prefix of the default bridge; "": allocated from the pools
    ipv6: bool = False  # on the default bridge
    fixed_cidr: str = ""  # allocation range of the default bridge; "": its whole subnet
    default_gateway: str = ""  # for containers on the default bridge; "": the bridge
    fixed_cidr_v6: str = ""  # IPv6 subnet of the default bridge; "": chosen
    host_gateway_ips: tuple[str, ...] = ()  # "host-gateway" addresses; default: the bridge's
    default_address_pools: tuple[tuple[str, int], ...] = DEFAULT_ADDRESS_POOLS
    veth_prefix: str = "veth"
    overlay_prefix: str = "ov"  # name prefix of overlay bridges and tunnels
    topology_path: Path | None = None  # stores the last swarm topology; None: not stored
    ip_forward: bool = True  # enable IP forwarding if it is disabled
    ip_forward_no_drop: bool = False  # don't set the forward policy to drop
    icc: bool = True
    masquerade: bool = True
    host_ip: str = "0.0.0.0"
    mtu: int = 0  # 0: the kernel's default
    rules: bool = True  # False: write no firewall rules, for either IP version
    rules6: bool = True  # write IPv6 firewall rules
    firewall_mode: bool = False  # the host's input rules decide on connections to published ports
    relay: bool = True  # userland proxy for ports where no rules are written
    dns: DnsDefaults = DnsDefaults()
    rootless_netns: Path | None = None  # the namespace of a rootless engine's bridges
    # Written into each new sandbox, where that's allowed. In LXC, AppArmor blocks OCI runtimes from
    # doing it: it mistakes their access to /proc for /sys (runc#4968).
    sysctls: Mapping[str, str] = field(default_factory=dict)
    # default options of new networks, by driver
    default_options: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    @property
    def encrypted_netns_path(self) -> Path:
        """The path of the namespace in which tunnels of encrypted overlay networks begin."""
        return self.netns_root.with_name(f"{self.netns_root.name}-encrypted")

    @property
    def pending_root(self) -> Path:
        """The directory that records pending connects and disconnects of running containers."""
        return self.netns_root.with_name(f"{self.netns_root.name}-unsettled")


def parse_address(text: str) -> IPv4Address | IPv6Address:
    """Parse an IP address. Raises ValueError, also for one with a zone (`fe80::1%eth0`)."""
    if "%" in text:
        raise ValueError(f"an address without a zone is needed: {text}")
    return ip_address(text)


class Pool(Struct, frozen=True):
    """One subnet of a network (IPAM config)."""

    subnet: str = ""
    gateway: str = ""
    ip_range: str = ""
    aux: Mapping[str, str] = field(default_factory=dict)


class NetworkSpec(Struct, frozen=True):
    """A request to create a network."""

    name: str
    driver: str = BRIDGE
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    enable_ipv4: bool = True
    enable_ipv6: bool = False
    pools: tuple[Pool, ...] = ()
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    ipam_driver: str = "default"
    ipam_options: Mapping[str, str] | None = None  # inspect tells none from an empty table
    config_only: bool = False
    config_from: str = ""  # the name of a configuration network (see `templates`)


class LocalNetwork(Struct, frozen=True):
    id: str
    name: str
    driver: str
    created_ns: int
    scope: str = "local"
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    enable_ipv4: bool = True
    enable_ipv6: bool = False
    pools: tuple[Pool, ...] = ()  # with subnet and gateway filled in
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    ipam_driver: str = "default"
    ipam_options: Mapping[str, str] | None = None  # inspect tells none from an empty table
    bridge_name: str = ""  # the bridge, or the parent of a macvlan or ipvlan network
    adopted: bool = False  # the bridge (or parent) existed before the network; never removed
    config_only: bool = False  # only a configuration for other networks: see `templates`
    config_from: str = ""

    @property
    def predefined(self) -> bool:
        return self.name in PREDEFINED

    @property
    def user_defined(self) -> bool:
        """True if the network has name resolution, aliases and static addresses."""
        return self.has_interfaces and not self.predefined

    @property
    def has_interfaces(self) -> bool:
        """True if the network's endpoints have interfaces and addresses."""
        return self.driver in {BRIDGE, OVERLAY} or self.has_parent

    @property
    def has_parent(self) -> bool:
        """True for macvlan and ipvlan, whose endpoints sit on an interface of the host."""
        return self.driver in {MACVLAN, IPVLAN}

    @property
    def has_egress(self) -> bool:
        """False for overlays, internal networks, and macvlan or ipvlan without a `parent`."""
        return (
            self.driver != OVERLAY
            and not self.internal
            and (not self.has_parent or OPTION_PARENT in self.options)
        )

    @property
    def is_routed(self) -> bool:
        """True for ipvlan in mode l3, where the kernel routes and endpoints need no gateway."""
        return self.driver == IPVLAN and self.options.get(OPTION_IPVLAN_MODE) in {"l3", "l3s"}

    def is_host_isolated(self, version: int) -> bool:
        """Return whether this IP version has the gateway mode `isolated`."""
        option = OPTION_GATEWAY_MODES[version == 6]
        return self.driver == BRIDGE and self.options.get(option) == "isolated"

    @property
    def is_isolated_copy(self) -> bool:
        """True for the restore test's copy of a network.

        The host has no address or route there, so the copy may reuse the original's subnet.
        """
        is_isolated = self.internal and self.is_host_isolated(4) and self.is_host_isolated(6)
        return is_isolated and BACKUP_RESTORE_TEST in self.labels

    def is_host_unaddressed(self, version: int) -> bool:
        """Return whether the bridge gets no address of this IP version."""
        inhibited = version == 4 and self.get_flag(OPTION_INHIBIT_IPV4, default=False)
        return self.driver == BRIDGE and (inhibited or self.is_host_isolated(version))

    def needs_gateway(self, version: int) -> bool:
        """Return whether an address is reserved for a gateway if the user specified none.

        That is false for macvlan and ipvlan, for the gateway mode `isolated`, and for an internal
        network whose bridge has no address.
        """
        if self.has_parent:  # the gateway is an external router that only the user knows
            return False
        unused = self.internal and self.is_host_unaddressed(version)
        return not (unused or self.is_host_isolated(version))

    @property
    def enabled_pools(self) -> tuple[Pool, ...]:
        """The pools of the enabled IP versions; others are only kept to be shown."""
        enabled = {4: self.enable_ipv4, 6: self.enable_ipv6}
        return tuple(pool for pool in self.pools if enabled[6 if ":" in pool.subnet else 4])

    def get_flag(self, option: str, default: bool) -> bool:
        """Return whether a driver option is "true", "t" or "1", in any case; `default` if empty."""
        text = self.options.get(option, "").lower()
        return default if text == "" else text in {"true", "1", "t"}


class EndpointRequest(Struct, frozen=True):
    """A container's request to join one network."""

    network_id: str
    aliases: tuple[str, ...] = ()
    ipv4: str = ""
    ipv6: str = ""
    mac: str = ""
    driver_opts: Mapping[str, str] = field(default_factory=dict)
    gw_priority: int = 0
    links: tuple[tuple[str, str], ...] = ()  # (container name, alias), for this container only
    hostname: str = ""  # one more name, if it isn't the container's or its short id
    link_local: tuple[str, ...] = ()  # further addresses of the interface
    with_ipv6: bool = True  # False: the container has IPv6 disabled
    may_share_mac: bool = False  # Sampan's first release allowed duplicate MACs


class SandboxEndpoint(Struct, frozen=True):
    """A container's attachment to a network. Host and none networks have no addresses."""

    id: str
    network_id: str
    network_name: str
    interface: str = ""  # in the sandbox
    mac: str = ""
    ipv4: str = ""
    prefix: int = 0
    gateway: str = ""
    ipv6: str = ""
    prefix6: int = 0
    gateway6: str = ""
    aliases: tuple[str, ...] = ()
    dns_names: tuple[str, ...] = ()
    links: tuple[tuple[str, str], ...] = ()
    gw_priority: int = 0
    host_interface: str = ""  # the other end, a port of the bridge
    container_name: str = ""
    driver: str = BRIDGE
    direct: bool = False  # has egress without a gateway
    # Connected to an external network, but no gateway is known.
    is_external: bool = field(name="outside", default=False)
    virtual: str = ""  # the address that its names resolve to, if it's not its own: see `permanent`
    virtual6: str = ""
    # The previous container's real address, which is also routed here.
    previous_ipv4: str = field(name="former", default="")
    previous_ipv6: str = field(name="former6", default="")


class PortRequest(Struct, frozen=True):
    proto: str  # "tcp", "udp", "sctp"
    container_port: int
    host_ip: str = ""  # "": the network's or the daemon's default
    host_port: int = 0  # 0: choose from the ephemeral range
    host_port_end: int = 0  # last of a range to choose from; 0: just host_port
    relayed: bool = False  # served by the userland proxy instead of a NAT rule
    is_slot: bool = False  # a successor keeps this host port, whatever its container port


class PublishedPort(Struct, frozen=True):
    proto: str
    container_port: int
    host_ip: str
    host_port: int


class NoSuchNetwork(NotFound):
    def __init__(self, identifier: str) -> None:
        super().__init__(f"network {identifier} not found")


class NetworkInUse(Denied):
    """The network can't be removed because containers are connected."""

    def __init__(self, network: LocalNetwork, endpoints: Mapping[str, str]) -> None:
        users = ", ".join(f'name:"{name}" id:"{short}"' for short, name in endpoints.items())
        super().__init__(
            f"error while removing network: network {network.name} has active endpoints ({users})"
        )


class InvalidNetwork(InvalidArgument):
    """An invalid request to create a network; the message lists all reasons."""

    def __init__(self, reasons: list[str]) -> None:
        super().__init__("invalid network config:\n" + "\n".join(reasons))
