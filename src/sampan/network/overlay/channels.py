"""Keep netfilter sockets into sandboxes open, since the rules of large networks change all the
time.

Entering a sandbox, opening a channel and above all closing it (the kernel waits until it has taken
everything apart) costs several times what a change itself does. An open channel keeps its namespace
alive, with its interfaces, so it has to be closed before a sandbox is dropped.

For several threads, one at a time for each sandbox.
"""

import socket
from pathlib import Path

from sampan.linux import namespaces
from sampan.linux.nfmessages import Message, commit, open_channel

_BUFFER_BYTES = 1 << 20  # a bound, not a reservation


class Channels:
    def __init__(self) -> None:
        self._open: dict[str, socket.socket] = {}  # by container

    def commit(self, container_id: str, path: Path, changes: list[Message]) -> None:
        """Apply the changes as one transaction in the container's sandbox. Raises OSError."""
        if not changes:
            return
        channel = self._open.pop(container_id, None)
        if channel is None:
            with namespaces.entered_path(path):
                channel = open_channel(_BUFFER_BYTES)
        try:
            commit(changes, channel)
        except BaseException:  # answers may still come: the next one begins anew
            channel.close()
            raise
        self._open[container_id] = channel

    def close(self, container_id: str) -> None:
        """Close the container's socket, if one is open."""
        channel = self._open.pop(container_id, None)
        if channel is not None:
            channel.close()

    def close_all(self) -> None:
        for container_id in list(self._open):
            self.close(container_id)
