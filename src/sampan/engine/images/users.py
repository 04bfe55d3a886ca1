"""The interface through which this package finds the containers that use an image."""

import asyncio
from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct

from sampan.oci.digest import Digest


class ImageUser(Struct, frozen=True):
    container_id: str
    running: bool


class ImageUsers(Protocol):
    """In-memory lookups for removal, prune and listing; called on the event loop."""

    removal_lock: asyncio.Lock  # container creation waits for this lock

    def list_users(self, image: Digest) -> Sequence[ImageUser]: ...

    def list_used(self) -> set[str]:
        """Return the ids of the images that any container uses."""
        ...
