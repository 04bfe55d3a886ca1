"""Refuse to create a container whose guarding label the engine would ignore."""

from collections.abc import Mapping

from sampan.client.api import Client
from sampan.lib.features import RESTRICTED_SOCKETS


def require_guards(client: Client, labels: Mapping[str, str]) -> None:
    """Raise EngineTooOld if a label restricts the container, and the engine doesn't know it."""
    if not any("sampan" in key.lower() for key in labels):
        return
    from sampan.lib.labels import SOCKET, read_labels  # slow to load, and rarely needed

    if SOCKET in read_labels(labels):
        client.require(RESTRICTED_SOCKETS, f"the label {SOCKET}")
