"""Find the access restrictions that a rollback would remove from a container. Pure."""

from collections.abc import Mapping, Sequence

from sampan.wire.extensions.egress import describe_egress_loss
from sampan.wire.extensions.labels import (
    DOMAIN,
    DOMAIN_LOGIN,
    EGRESS,
    INCLUDED_SOCKET_LEVELS,
    SOCKET,
    read_labels,
)

Bindings = Mapping[str, Sequence[Mapping[str, str]] | None]  # a HostConfig's PortBindings

_WILDCARD_ADDRESSES = frozenset(("", "0.0.0.0", "::"))


def list_weakened_labels(current: Mapping[str, str], previous: Mapping[str, str]) -> list[str]:
    """Describe the access that the previous labels allow and the current labels deny.

    Checks the site's password, restored logins, the socket access level and the egress allowlist.
    """
    current = read_labels(current)
    previous = read_labels(previous)
    warnings = []
    if DOMAIN_LOGIN in current and DOMAIN in previous:
        if DOMAIN_LOGIN not in previous:
            warnings.append("its site requires no password")
        elif restored := _split_logins(previous) - _split_logins(current):
            users = sorted(login.partition(":")[0] for login in restored)
            warnings.append(f"its site accepts the previous password of {', '.join(users)} again")
    if _is_socket_widened(current, previous):
        level = previous.get(SOCKET, "unrestricted, if it mounts one")
        warnings.append(f"its socket access level becomes {level}")
    if loss := describe_egress_loss(current.get(EGRESS), previous.get(EGRESS)):
        warnings.append(loss)
    return warnings


def list_reopened_ports(current: Bindings, previous: Bindings) -> list[str]:
    """Describe the ports that only the previous version publishes on all host addresses."""
    reopened = _list_open_ports(previous) - _list_open_ports(current)
    return [f"port {port} is no longer restricted to one host address" for port in sorted(reopened)]


def _split_logins(labels: Mapping[str, str]) -> set[str]:
    return {login.strip() for login in labels[DOMAIN_LOGIN].split(",")}


def _is_socket_widened(current: Mapping[str, str], previous: Mapping[str, str]) -> bool:
    """Return whether the previous level allows more; a missing or unknown level allows all."""
    included = INCLUDED_SOCKET_LEVELS.get(current.get(SOCKET, ""))
    return included is not None and previous.get(SOCKET) not in included


def _list_open_ports(bindings: Bindings) -> set[str]:
    """Return the container ports that are published on all host addresses."""
    return {
        port
        for port, published in bindings.items()
        if any(binding.get("HostIp", "") in _WILDCARD_ADDRESSES for binding in published or ())
    }
