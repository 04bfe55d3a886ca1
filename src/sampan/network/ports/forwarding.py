"""Switch on the host's IP forwarding for containers, without making the host a router.

Forwarding applies to all of the host's networks. So before switching it on, we set the FORWARD
chain's policy to drop, as dockerd does. A host that forwards already is left as it is. Functions of
the networking thread.
"""

from collections.abc import Callable, Iterable

from sampan.linux.sysctl import ensure_sysctl, read_sysctl, write_sysctl

_FORWARD = "net/ipv4/ip_forward"
_FORWARD6 = "net/ipv6/conf/all/forwarding"


def ensure_ipv4_forwarding(close: Callable[[int], None]) -> None:
    """Switch IPv4 forwarding on if it is off, calling `close(4)` first."""
    if read_sysctl(_FORWARD) != "1":
        close(4)
        write_sysctl(_FORWARD, "1")


def ensure_ipv6_forwarding(close: Callable[[int], None], uplinks: Iterable[str]) -> None:
    """Switch IPv6 forwarding on if it is off, calling `close(6)` first; `uplinks` keep accepting
    router advertisements.

    A kernel that forwards believes announcements only where accept_ra is 2; without that a host
    would lose its default route some minutes later.
    """
    if read_sysctl(_FORWARD6) == "1":
        return
    close(6)
    for name in uplinks:
        path = f"net/ipv6/conf/{name}/accept_ra"
        if read_sysctl(path) == "1":
            write_sysctl(path, "2")
    write_sysctl(_FORWARD6, "1")


def lead_between_ports(bridge: str) -> None:
    """Let containers that a bridge keeps apart meet at the host, whose rules then decide.

    The host answers for their addresses ("private VLAN"), at once, and doesn't tell them of a
    shorter way that they can't take.
    """
    ensure_sysctl(f"net/ipv4/conf/{bridge}/proxy_arp_pvlan", "1")
    ensure_sysctl(f"net/ipv4/neigh/{bridge}/proxy_delay", "0")
    ensure_sysctl(f"net/ipv4/conf/{bridge}/send_redirects", "0")
