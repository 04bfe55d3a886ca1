"""Kernel settings of one interface of a container (`com.docker.network.endpoint.sysctls`). Pure.

`net.ipv4.conf.IFNAME.log_martians=1,net.ipv6.conf.IFNAME.forwarding=1`: IFNAME is replaced once the
interface has a name. Root writes the accepted settings below /proc/sys/net, so each path component
must be a plain word.
"""

import re
from collections.abc import Mapping, Sequence

from sampan.errors import InvalidArgument
from sampan.network.model import OPTION_SYSCTLS

_SYSCTL_PATTERN = re.compile(
    r"net\.(ipv4|ipv6|mpls)\.([a-z0-9_]+)\.(?:IFNAME|ifname)\.([a-z0-9_]+)=(.+)"
)
_DISABLE_IPV6 = "ipv6", "conf", "disable_ipv6"

InterfaceSysctl = tuple[str, str, str, str]  # family, group, name, value


def parse_endpoint_sysctls(options: Mapping[str, str]) -> list[InterfaceSysctl]:
    """Parse the sysctls among an endpoint's driver options. Raises InvalidArgument."""
    settings = []
    reasons = []
    for text in options[OPTION_SYSCTLS].split(",") if OPTION_SYSCTLS in options else ():
        match = _SYSCTL_PATTERN.fullmatch(text)
        if match is None:
            reasons.append(
                f"unrecognised network interface sysctl '{text}'; represent 'net.X.Y.ethN.Z=V' as "
                "'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'"
            )
        else:
            family, group, name, value = match.groups()
            settings.append((family, group, name, value))
    if reasons:
        raise InvalidArgument("\n".join(reasons))
    return settings


def list_interface_sysctls(options: Mapping[str, str], interface: str) -> Sequence[tuple[str, str]]:
    """Return the endpoint's sysctls for this interface as (path below /proc/sys, value)."""
    return [
        (f"net/{family}/{group}/{interface}/{name}", value)
        for family, group, name, value in parse_endpoint_sysctls(options)
    ]


def is_ipv6_disabled_on_endpoint(options: Mapping[str, str]) -> bool:
    """Return whether the endpoint's sysctls disable IPv6 on its interface."""
    values = {setting[:3]: setting[3] for setting in parse_endpoint_sysctls(options)}
    return values.get(_DISABLE_IPV6, "0").strip() != "0"


def is_ipv6_disabled(sysctls: Mapping[str, str]) -> bool:
    """Return whether a container's own sysctls disable IPv6."""
    return any(
        sysctls.get(f"net.ipv6.conf.{scope}.disable_ipv6", "0").strip() != "0"
        for scope in ("all", "default")
    )
