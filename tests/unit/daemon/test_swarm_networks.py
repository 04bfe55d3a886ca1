"""Networks of the node and of its swarm in one: whose names are taken."""

import pytest

from sampan.daemon.swarm_networks import AllNetworks
from sampan.errors import AlreadyExists
from sampan.wire.networks import IPAMView, NetworkCreate, NetworkView
from unit.swarm.control.conftest import Manager


class Local:
    """What a node has: a bridge of its own, and what is left of a network of the swarm."""

    async def list(self, _filters):
        return [
            NetworkView(Name=name, Id=name, Scope=scope, IPAM=IPAMView(), Created="", Driver="")
            for name, scope in (("own", "local"), ("old", "swarm"))
        ]


def test_a_network_still_being_cleaned_up_does_not_block_its_name_in_the_swarm():
    manager = Manager()
    networks = AllNetworks(Local(), manager)
    made = manager.do(networks.create(NetworkCreate(Name="old", Driver="overlay")))
    assert manager.control.networks.get("old").id == made.Id
    with pytest.raises(AlreadyExists, match="network with name own already exists"):
        manager.do(networks.create(NetworkCreate(Name="own", Driver="overlay")))
