"""The tables of published ports are what the daemon wants, whatever became of them meanwhile."""

import pytest

from integration.network.arena import change_rules, list_rules
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfchains import list_tables
from sampan.linux.net.nft import RulesetRejected
from sampan.linux.net.nftwin import NftTwin
from sampan.linux.net.rtmessages import NetlinkError
from sampan.network.ports.firewall import Firewall
from sampan.network.ports.ruleset import BridgeRules, PortRule

TABLE = "sampan_firewall"


@pytest.fixture
def nft():
    with NftTwin() as made:
        yield made


def make(nft):
    firewall = Firewall(TABLE, nft)
    firewall.start()
    firewall.add_bridge(BridgeRules("br", "172.30.0.0/16"))
    return firewall


def port(number, address="172.30.0.2"):
    return PortRule("tcp", "0.0.0.0", number, address, 80)


def published():
    (port_map,) = list_rules(f"map ip {TABLE} ports")
    return {key["concat"][1]: value["concat"][0] for key, value in port_map["map"].get("elem", [])}


def own_bridges():
    return list_rules(f"set ip {TABLE} bridges")[0]["set"].get("elem", [])


def list_families():
    return {family for family, name in list_tables() if name == TABLE}


def record_runs(nft, monkeypatch):
    ran = []
    run = nft.run
    monkeypatch.setattr(nft, "run", lambda commands: (ran.append(commands), run(commands)))
    return ran


@pytest.mark.parametrize(
    "others", ["flush ruleset", f"delete element ip {TABLE} ports {{ tcp . 1 }}"]
)
def test_a_change_applies_after_the_rules_were_modified_externally(nft, others):
    firewall = make(nft)
    firewall.add_ports([port(1), port(2)])
    change_rules(others)
    firewall.remove_ports([port(1)])
    assert published() == {2: "172.30.0.2"}


@pytest.mark.parametrize("more", [[3], []])
def test_rules_that_the_kernel_refused_are_retried_by_the_next_change_or_check(
    nft, monkeypatch, more
):
    firewall = make(nft)
    firewall.add_ports([port(1), port(2)])

    def refuse(changes):
        raise NetlinkError(12, "no memory")

    with monkeypatch.context() as patched:
        patched.setattr(nf, "commit", refuse)
        with pytest.raises(RulesetRejected):
            firewall.remove_ports([port(1)])
    firewall.add_ports([port(3)]) if more else firewall.repair_unwatched()
    assert set(published()) == {2, *more}


def test_a_restarted_daemon_keeps_existing_rules_until_its_state_is_restored(nft):
    make(nft).add_ports([port(1), port(2)])
    with NftTwin() as fresh:
        later = make(fresh)
        later.add_ports([port(2, "172.30.0.9"), port(3)])
        assert {1, 2} <= set(published())
        later.finish_restore()
        assert published() == {2: "172.30.0.9", 3: "172.30.0.2"}


def test_a_table_of_another_version_keeps_working_until_the_state_is_restored(nft):
    change_rules(
        f"add table ip {TABLE}\n"
        f"add map ip {TABLE} ports {{ type inet_proto . inet_service : ipv4_addr . inet_service; }}"
        f"\nadd element ip {TABLE} ports {{ tcp . 1 : 172.30.0.2 . 80 }}"
    )
    firewall = make(nft)
    firewall.add_ports([port(1), port(2)])
    assert published()[1] == "172.30.0.2"
    firewall.finish_restore()
    assert set(published()) == {1, 2}


def test_many_bridges_are_one_transaction(nft, monkeypatch):
    firewall = make(nft)
    ran = record_runs(nft, monkeypatch)
    bridges = [BridgeRules(f"br{number}", f"10.0.{number}.0/24") for number in range(50)]
    firewall.add_bridges(bridges)
    for bridge in bridges:
        firewall.add_bridge(bridge)
    assert len(ran) == 1
    assert set(own_bridges()) == {"br", *(bridge.name for bridge in bridges)}


def test_a_refused_bridge_does_not_affect_the_others(nft):
    firewall = make(nft)
    # The second subnet overlaps that of an existing bridge.
    good = BridgeRules("br1", "172.31.0.0/16")
    bad = BridgeRules("br2", "172.30.5.0/24")
    firewall.add_bridges([good, bad])
    assert own_bridges() == ["br"]
    firewall.add_bridge(good)
    with pytest.raises(RulesetRejected):
        firewall.add_bridge(bad)


def test_ports_of_an_earlier_daemon_are_written_once(nft, monkeypatch):
    make(nft).add_ports([port(1), port(2)])
    with NftTwin() as fresh:
        later = make(fresh)
        ran = record_runs(fresh, monkeypatch)
        later.restore_ports([port(1)])
        later.restore_ports([port(3)])
        assert ran == []
        later.finish_restore()
        assert published() == {1: "172.30.0.2", 3: "172.30.0.2"}


def test_restored_ports_are_published_if_the_rules_were_gone(nft):
    firewall = make(nft)
    firewall.restore_ports([port(1)])
    assert set(published()) == {1}


@pytest.mark.parametrize("is_flushed", [False, True])
def test_the_ipv6_table_is_created_and_removed_with_its_bridges(nft, is_flushed):
    firewall = make(nft)
    six = BridgeRules("six", "172.31.0.0/16", "fd00:31::/64")
    firewall.add_bridges([BridgeRules("four", "172.29.0.0/16"), six])
    assert list_families() == {"ip", "ip6"}
    if is_flushed:
        change_rules(f"delete table ip {TABLE}")
    firewall.remove_bridges(["six"])
    assert list_families() == {"ip"}
