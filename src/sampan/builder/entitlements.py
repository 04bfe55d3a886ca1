"""Build entitlements: extra privileges that the daemon allows and a client grants.

    network.host         `RUN --network=host`
    security.insecure    `RUN --security=insecure`: privileged processes
    device[=...]         `RUN --device`, which is not supported

A step gets what its client has granted, and a client can grant only what the daemon's configuration
allows. Pure.
"""

from collections.abc import Iterable

from sampan.errors import InvalidArgument

NETWORK_HOST = "network.host"
INSECURE = "security.insecure"
DEVICE = "device"
DEFAULT_ALLOWED = frozenset({NETWORK_HOST, DEVICE})  # without configuration, as in dockerd


class EntitlementNotGranted(InvalidArgument):
    """An entitlement that the client hasn't granted."""

    def __init__(self, entitlement: str) -> None:
        super().__init__(f"{entitlement} is not allowed")


class EntitlementNotAllowed(InvalidArgument):
    def __init__(self, entitlement: str) -> None:
        super().__init__(
            f"granting entitlement {entitlement} is not allowed by build daemon configuration"
        )


class UnknownEntitlement(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"unknown entitlement {text}")


def check_grants(granted: Iterable[str], allowed: frozenset[str]) -> None:
    """Check that the daemon lets a client grant these entitlements; only `device` takes a value.

    Raises UnknownEntitlement, EntitlementNotAllowed.
    """
    for text in granted:
        name, equals, _ = text.partition("=")
        if name not in {NETWORK_HOST, INSECURE, DEVICE} or (equals and name != DEVICE):
            raise UnknownEntitlement(text)
        if name not in allowed:
            raise EntitlementNotAllowed(name)


def check_step(granted: frozenset[str], *, host_network: bool, insecure: bool) -> None:
    """Raise EntitlementNotGranted if a step needs an entitlement that is not in `granted`."""
    if host_network and NETWORK_HOST not in granted:
        raise EntitlementNotGranted(NETWORK_HOST)
    if insecure and INSECURE not in granted:
        raise EntitlementNotGranted(INSECURE)
