"""Refuse to create a container whose access control label the engine would ignore."""

from collections.abc import Mapping

from sampan.client.api import Client
from sampan.wire.extensions.features import DOMAIN_ROUTES, RESTRICTED_SOCKETS


def require_access_label_support(client: Client, labels: Mapping[str, str]) -> None:
    """Raise EngineTooOld if a label restricts the container, and the engine doesn't know it."""
    if not any("sampan" in key.lower() for key in labels):
        return
    from sampan.wire.extensions.labels import DOMAIN_LOGIN, SOCKET, read_labels  # slow to load

    normalized = read_labels(labels)
    for label, feature in ((SOCKET, RESTRICTED_SOCKETS), (DOMAIN_LOGIN, DOMAIN_ROUTES)):
        if label in normalized:
            client.require(feature, f"the label {label}")
