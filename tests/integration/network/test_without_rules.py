"""`iptables: false`: no rule of ours anywhere, and published ports work all the same."""

import pytest

from integration.network.arena import HTTP, UDP, change_rules, list_rules
from sampan.errors import Unsupported
from sampan.linux.sysctl import read_sysctl
from sampan.network.model import PortRequest

pytestmark = pytest.mark.anyio


async def test_ports_are_proxied_and_egress_is_left_unchanged(arena, outside):
    await arena.restart(rules=False)
    box = await arena.run_published(HTTP, PortRequest("udp", 53, host_port=5353))
    names = box.listen(53, kind=UDP)
    for client, address in ((arena, "127.0.0.1"), (outside, outside.router)):
        assert await client.is_relayed(box, address, box.port) == box.gateway
        assert await client.exchange(names, address, 5353) == box.gateway
    assert box.reaches(outside) == box.ipv4
    assert {entry["table"]["name"] for entry in list_rules("tables")} <= {"filter"}  # iptables'
    assert read_sysctl(f"net/ipv4/conf/{arena.settings.bridge_name}/route_localnet") == "0"
    with pytest.raises(Unsupported, match="publishing sctp needs kernel firewall rules"):
        await box.publish(PortRequest("sctp", 80))


async def test_a_running_containers_ports_survive_the_change_and_back(arena):
    box = await arena.run_published()
    for rules in (False, True):
        await arena.restart(box, rules=rules)
        assert bool(arena.list_families()) == rules
        await arena.is_relayed(box, "127.0.0.1", box.port)


async def test_without_userland_proxy_the_port_is_unreachable(arena):
    await arena.restart(rules=False, relay=False)
    box = await arena.run_published()
    assert arena.knock(box, "127.0.0.1", box.port) == "refused"


async def test_rules_for_ipv4_alone(arena):
    await arena.restart(rules6=False, ipv6=True)
    box = await arena.run_published()
    arena.reaches(box, "127.0.0.1", box.port)
    assert arena.list_families() == ["ip"]


async def test_a_fresh_host_stays_untouched(arena):
    await arena.service.close(remove=True)
    change_rules("flush ruleset")
    await arena.start(rules=False)
    await arena.run_published()
    assert list_rules("ruleset") == []
