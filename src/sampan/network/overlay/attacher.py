"""The interface by which plain containers get addresses in the swarm's networks.

A service task arrives with its address. A standalone container in an attachable network has none:
joining requests one from the swarm through the attacher, and the address is released when the
container leaves. A node outside a swarm has no attacher.
"""

from typing import Protocol

from msgspec import Struct

from sampan.errors import Unavailable


class OverlayAddress(Struct, frozen=True):
    """A container's addresses in a network of the swarm, which exists on this node by then."""

    network_id: str
    address: str
    address6: str = ""


class AddressPending(Unavailable):
    """The swarm has not assigned an address yet."""

    def __init__(self) -> None:
        super().__init__("is waiting for a swarm manager to assign an address")


class OverlayAttacher(Protocol):
    async def attach(
        self, network: str, container_id: str, names: tuple[str, ...]
    ) -> OverlayAddress:
        """Request addresses from the swarm in the network with this id or name.

        Idempotent. Raises NoSuchNetwork, Denied or AddressPending.
        """
        ...

    def notify_left(self, container_id: str) -> None:
        """Report that the container has left one or all of its networks."""
        ...
