"""Ways into a bridge that are opened one by one, and the address that it goes out with."""

import pytest

from integration.network.test_foreign_chains import is_open
from integration.network.test_service import A, B, joined
from sampan.lib.dataclass import replace
from sampan.network.bridge import device as bridge
from sampan.network.model import OPTION_ICC, NetworkSpec, Pool, PortRequest
from sampan.network.ports.ruleset import LinkRule

pytestmark = pytest.mark.anyio


async def network_with(arena, *, icc="true", **rules):
    """A bridge network `n` whose rules have these fields besides."""
    pools = (Pool("10.213.99.0/24"),)
    made = await arena.service.create(NetworkSpec("n", pools=pools, options={OPTION_ICC: icc}))
    if rules:
        wanted = replace(bridge.describe_bridge_rules(made), **rules)
        await arena.service._call(arena.service._parts.firewall.add_bridge, wanted)


async def test_a_link_opens_one_port_where_containers_are_kept_apart(arena):
    await network_with(arena, icc="false")
    client, target = await joined(arena, A, network="n"), await joined(arena, B, network="n")
    server = arena.listen(arena.sandbox(B), 80)
    arena.listen(arena.sandbox(B), 81)
    assert not is_open(arena, arena.sandbox(A), target.ipv4)
    firewall = arena.service._parts.firewall
    links = [LinkRule("tcp", client.ipv4, target.ipv4, 80)]
    await arena.service._call(firewall.allow_links, links)
    assert arena.reaches(arena.sandbox(A), (target.ipv4, 80), server) == client.ipv4
    assert not is_open(arena, arena.sandbox(A), target.ipv4, 81)
    await arena.service._call(firewall.forget_links, links)
    assert not is_open(arena, arena.sandbox(A), target.ipv4)


async def test_a_subnet_goes_out_with_the_address_that_was_chosen(arena, outside):
    await network_with(arena, source="198.18.77.9")
    with_address = outside.give_host("198.18.77.9")
    await joined(arena, A, network="n")
    server = arena.listen(outside.path, 7000)
    assert arena.reaches(arena.sandbox(A), (outside.address, 7000), server) == with_address


async def test_trusted_interfaces_address_published_ports_at_their_containers(arena, outside):
    await network_with(arena, trusted=(outside.interface,))
    endpoint = await joined(arena, A, network="n")
    server = arena.listen(arena.sandbox(A), 80)
    arena.listen(arena.sandbox(A), 81)
    assert not is_open(arena, outside.path, endpoint.ipv4)
    requests = [PortRequest("tcp", 80), PortRequest("tcp", 80, "127.0.0.1")]
    await arena.service.publish(A, endpoint, requests)
    arena.reaches(outside.path, (endpoint.ipv4, 80), server)
    assert not is_open(arena, outside.path, endpoint.ipv4, 81)
    await arena.service.unpublish(A)
    assert not is_open(arena, outside.path, endpoint.ipv4)
