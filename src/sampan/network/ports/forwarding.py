"""Switch on the host's IP forwarding for containers, without making the host a router.

Forwarding applies to all of the host's networks. So before switching it on, we set the FORWARD
chain's policy to drop, as dockerd does. A host that forwards already is left as it is. Runs on the
networking thread.
"""

from collections.abc import Callable, Iterable

from sampan.linux.sysctl import ensure_sysctl, read_sysctl, write_sysctl

_FORWARD = "net/ipv4/ip_forward"
_FORWARD6 = "net/ipv6/conf/all/forwarding"


def ensure_ipv4_forwarding(set_policy_drop: Callable[[int], None]) -> None:
    """Switch IPv4 forwarding on if it is off, calling `set_policy_drop(4)` first."""
    if read_sysctl(_FORWARD) != "1":
        set_policy_drop(4)
        write_sysctl(_FORWARD, "1")


def ensure_ipv6_forwarding(set_policy_drop: Callable[[int], None], uplinks: Iterable[str]) -> None:
    """Switch IPv6 forwarding on if it is off, calling `set_policy_drop(6)` first.

    The `uplinks` keep accepting router advertisements. A forwarding kernel accepts them only where
    accept_ra is 2; otherwise the host would lose its default route some minutes later.
    """
    if read_sysctl(_FORWARD6) == "1":
        return
    set_policy_drop(6)
    for name in uplinks:
        path = f"net/ipv6/conf/{name}/accept_ra"
        if read_sysctl(path) == "1":
            write_sysctl(path, "2")
    write_sysctl(_FORWARD6, "1")


def route_between_isolated_ports(bridge: str) -> None:
    """Route traffic between isolated bridge ports through the host, whose rules then apply.

    Enables private VLAN proxy ARP without delay, and disables ICMP redirects, which would point to
    a blocked path.
    """
    ensure_sysctl(f"net/ipv4/conf/{bridge}/proxy_arp_pvlan", "1")
    ensure_sysctl(f"net/ipv4/neigh/{bridge}/proxy_delay", "0")
    ensure_sysctl(f"net/ipv4/conf/{bridge}/send_redirects", "0")
