"""Removing many networks together."""

import errno

import pytest

from sampan.errors import Internal
from sampan.linux.net import rtmessages
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft
from sampan.linux.net.nftwin import NftTwin
from sampan.linux.net.rtmessages import NetlinkError
from sampan.network.model import EndpointRequest, NetworkSpec

pytestmark = pytest.mark.anyio

A = "a" * 64


def bridges_up(networks):
    with Netlink() as netlink:
        return [one.name for one in networks if netlink.find_link(one.bridge_name)]


async def remove_counted(arena, networks, monkeypatch):
    """Names of what went; updates of the rules; commits."""
    updates, before = [], arena.documents.removals
    run = NftTwin.run
    monkeypatch.setattr(NftTwin, "run", lambda twin, text: (updates.append(text), run(twin, text)))
    gone = await arena.service.remove_unused([one.id for one in networks])
    return [one.name for one in gone], len(updates), arena.documents.removals - before


async def test_many_unused_networks_go_with_one_update_and_one_commit(arena, monkeypatch):
    networks = [await arena.service.create(NetworkSpec(name)) for name in "abcd"]
    await arena.service.create_sandbox(A)
    await arena.service.join(A, "c", EndpointRequest(networks[1].id))
    everything = [await arena.service.get("bridge"), *networks]
    assert await remove_counted(arena, everything, monkeypatch) == (["a", "c", "d"], 1, 1)
    assert bridges_up(everything) == ["bridge", "b"]
    assert {one.name for one in await arena.service.list()} == {"bridge", "host", "none", "b"}


async def test_one_bridge_that_stays_keeps_no_other_network(arena, monkeypatch):
    """It stands as before, with its rules."""
    networks = [await arena.service.create(NetworkSpec(name)) for name in "abc"]
    execute, kept = Netlink.execute, networks[1]
    with Netlink() as netlink:
        index = netlink.get_link(kept.bridge_name).index

    def refuse(netlink, *requests):
        if any(request.pack(1) == rtmessages.delete_link(index).pack(1) for request in requests):
            raise NetlinkError(errno.EBUSY, "busy")
        if len(requests) > 1 and requests[-1].kind == rtmessages.delete_link(index).kind:
            raise NetlinkError(errno.EBUSY, "busy")
        execute(netlink, *requests)

    with monkeypatch.context() as patch:
        patch.setattr(Netlink, "execute", refuse)
        gone = await arena.service.remove_unused([one.id for one in networks])
    assert [one.name for one in gone] == ["a", "c"]
    assert bridges_up(networks) == ["b"]
    with Nft() as nft:
        assert kept.bridge_name in str(nft.list("ruleset"))
    await arena.service.create_sandbox(A)
    await arena.service.join(A, "c", EndpointRequest(kept.id))


async def test_networks_stand_again_when_their_removal_isnt_written(arena, monkeypatch):
    networks = [await arena.service.create(NetworkSpec(name)) for name in "ab"]

    def fail(keys):
        raise Internal("metadata: disk full")

    with monkeypatch.context() as patch:
        patch.setattr(arena.documents, "remove_many", fail)
        with pytest.raises(Internal):
            await arena.service.remove_unused([one.id for one in networks])
    assert bridges_up(networks) == ["a", "b"]
    await arena.service.create_sandbox(A)
    await arena.service.join(A, "c", EndpointRequest(networks[0].id))
