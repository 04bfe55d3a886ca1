"""Refuse to create a container whose access control label the engine would ignore."""

from collections.abc import Iterable, Mapping

from sampan.client.api import Client
from sampan.wire.extensions.features import DOMAIN_ROUTES, EGRESS_ALLOWLISTS, RESTRICTED_SOCKETS


def require_access_label_support(client: Client, labels: Mapping[str, str]) -> None:
    """Raise EngineTooOld if a label restricts the container, and the engine doesn't know it."""
    if not any("sampan" in key.lower() for key in labels):
        return
    from sampan.wire.extensions.labels import DOMAIN_LOGIN, SOCKET, read_labels  # slow to load

    require_egress_support(client, labels)
    normalized = read_labels(labels)
    for label, feature in ((SOCKET, RESTRICTED_SOCKETS), (DOMAIN_LOGIN, DOMAIN_ROUTES)):
        if label in normalized:
            client.require(feature, f"the label {label}")


def require_egress_support(client: Client, keys: Iterable[str]) -> None:
    """Raise EngineTooOld if a label or a build argument is an allowlist that the engine ignores."""
    if sampan_keys := [key for key in keys if "sampan" in key.lower()]:
        from sampan.wire.extensions.labels import EGRESS, find_access_label  # slow to load

        if EGRESS in map(find_access_label, sampan_keys):
            client.require(EGRESS_ALLOWLISTS, "an egress allowlist")
