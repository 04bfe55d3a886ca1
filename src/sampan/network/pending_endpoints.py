"""Record on disk which endpoint a running container is gaining or losing.

The kernel and the container's record can't change at the same moment. A daemon that is killed in
between leaves an interface that no record names, and the next daemon finds it through this file:

    <root>/<container's id>     the endpoint, as JSON; one at a time

The file is ignored if the container's record has its endpoint, and after a reboot.
"""

from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.network.model import SandboxEndpoint


class PendingEndpoints:
    def __init__(self, root: Path) -> None:
        self._root = root

    def record(self, container_id: str, endpoint: SandboxEndpoint) -> None:
        """Store the endpoint on disk, before the kernel or the container's record changes."""
        self._root.mkdir(parents=True, exist_ok=True)
        (self._root / container_id).write_bytes(msgspec.json.encode(endpoint))

    def find(self, container_id: str) -> SandboxEndpoint | None:
        """Return the container's pending endpoint, or None if the file is missing or incomplete."""
        with suppress(FileNotFoundError, msgspec.DecodeError):  # torn: nothing was changed yet
            return msgspec.json.decode(
                (self._root / container_id).read_bytes(), type=SandboxEndpoint
            )
        return None

    def clear(self, container_id: str) -> None:
        """Delete the container's file, once kernel and record agree. Idempotent."""
        (self._root / container_id).unlink(missing_ok=True)

    def clear_all(self) -> None:
        """Delete the files of all pending endpoints."""
        for path in self._root.iterdir() if self._root.exists() else ():
            path.unlink(missing_ok=True)
