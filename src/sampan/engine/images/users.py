"""The containers that use an image, which this package asks for without knowing them."""

import asyncio
from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct

from sampan.oci.digest import Digest


class ImageUser(Struct, frozen=True):
    container_id: str
    running: bool


class ImageUsers(Protocol):
    """Asked by removal, prune and listing, on the event loop; answers from memory."""

    removing: asyncio.Lock  # new containers wait for it

    def users_of(self, image: Digest) -> Sequence[ImageUser]: ...

    def list_used(self) -> set[str]:
        """Return the ids of the images that any container uses."""
        ...
