"""Other people's forward chains, as their owners and their traffic see them."""

import pytest

from integration.network.arena import change_rules, list_rules, run_tool, wait_until
from sampan.linux.net import nfchains, nfmessages
from sampan.linux.net.nft import Nft
from sampan.linux.net.nftwin import NftTwin
from sampan.linux.sysctl import read_sysctl, write_sysctl
from sampan.network.ports.firewall import Firewall
from sampan.network.ports.foreign_chains import ForeignChains
from sampan.network.ports.ruleset import BridgeRules

pytestmark = pytest.mark.anyio

FORWARDING = "net/ipv4/ip_forward"
FORWARDING6 = "net/ipv6/conf/all/forwarding"
JUMPS = ["-A FORWARD -j DOCKER-USER", "-A FORWARD -j sampan_t"]


def list_verdicts(chain):
    """Return the last word of each rule, or the chain to which it jumps."""
    ends = [entry["rule"]["expr"][-1] for entry in list_rules(f"chain {chain}") if "rule" in entry]
    return [end["jump"]["target"] if "jump" in end else next(iter(end)) for end in ends]


# --- iptables' chains ------------------------------------------------------------------------


def test_the_docker_user_chain_exists_and_is_evaluated_first():
    chains = ForeignChains("sampan_t")
    chains.allow_bridges([], with_ipv6=False)
    assert run_tool("-S", "FORWARD") == ["-P FORWARD ACCEPT", JUMPS[0]]
    assert run_tool("-S", "DOCKER-USER", name="ip6tables") == ["-N DOCKER-USER"]
    run_tool("-P", "FORWARD", "DROP")
    run_tool("-A", "DOCKER-USER", "-s", "192.0.2.9", "-j", "DROP")
    for bridges in (["br0"], ["br0", "br1"]):
        chains.allow_bridges(bridges, with_ipv6=False)
        assert run_tool("-S", "FORWARD") == ["-P FORWARD DROP", *JUMPS]
    run_tool("-D", "FORWARD", "-j", "DOCKER-USER")
    run_tool("-A", "FORWARD", "-j", "DOCKER-USER")  # below ours
    chains.allow_bridges(["br0"], with_ipv6=False)
    assert run_tool("-S", "FORWARD") == ["-P FORWARD DROP", *JUMPS]
    assert run_tool("-S", "sampan_t")[1:] == [
        f"-A sampan_t {way} br0 -j ACCEPT" for way in ("-i", "-o")
    ]
    chains.allow_bridges([], with_ipv6=False)
    assert run_tool("-S") == [
        *("-P INPUT ACCEPT", "-P FORWARD DROP", "-P OUTPUT ACCEPT", "-N DOCKER-USER", JUMPS[0]),
        "-A DOCKER-USER -s 192.0.2.9/32 -j DROP",
    ]


def test_a_chain_that_ends_with_reject_also_counts_as_default_deny():
    run_tool("-A", "FORWARD", "-j", "REJECT")
    ForeignChains("sampan_t").allow_bridges(["br0"], with_ipv6=False)
    assert run_tool("-S", "FORWARD")[1:3] == JUMPS


def test_no_rules_are_removed_while_more_are_pending():
    run_tool("-P", "FORWARD", "DROP")
    ForeignChains("sampan_t").allow_bridges(["br0", "br1"], with_ipv6=False)
    restarted = ForeignChains("sampan_t")
    restarted.allow_bridges(["br1"], with_ipv6=False, keep=True)
    assert len(run_tool("-S", "sampan_t")) == 5
    restarted.allow_bridges(["br1"], with_ipv6=False)
    assert len(run_tool("-S", "sampan_t")) == 3


def test_rules_of_an_earlier_version_are_removed_from_the_docker_user_chain():
    run_tool("-P", "FORWARD", "DROP")
    run_tool("-N", "DOCKER-USER")
    for owner in ("sampan_t", "other"):
        comment = f'counter accept comment "sampan:{owner}"'
        change_rules(f'insert rule ip filter DOCKER-USER iifname "br0" {comment}')
    ForeignChains("sampan_t").allow_bridges(["br0"], with_ipv6=False)
    (left,) = [rule["rule"] for rule in list_rules("chain ip filter DOCKER-USER") if "rule" in rule]
    assert left["comment"] == "sampan:other"


def test_a_drop_policy_is_restored_unless_the_administrator_lifted_it():
    chains = ForeignChains("sampan_t")
    chains.set_policy_drop("ip")
    neighbour = ForeignChains("sampan_u")
    for table in (chains, neighbour):
        table.allow_bridges([], with_ipv6=False)
    for table in (neighbour, chains):
        change_rules("flush ruleset")
        table.allow_bridges([], with_ipv6=False)
        assert run_tool("-S", "FORWARD") == ["-P FORWARD DROP", JUMPS[0]]
    run_tool("-P", "FORWARD", "ACCEPT")
    chains.allow_bridges([], with_ipv6=False)
    change_rules("flush ruleset")
    chains.allow_bridges([], with_ipv6=False)
    assert run_tool("-S", "FORWARD") == ["-P FORWARD ACCEPT", JUMPS[0]]


# --- chains of nftables alone ----------------------------------------------------------------


def test_in_a_router_chain_every_rule_but_the_final_catch_all_applies():
    change_rules(
        "table inet router {\n chain forward {\n"
        "  type filter hook forward priority 0; policy drop;\n"
        "  ip saddr 192.0.2.9 drop\n  counter drop\n }\n}\n"
    )
    chains = ForeignChains("sampan_t", iptables=False)
    neighbour = ForeignChains("sampan_u", iptables=False)
    for table in (chains, neighbour, chains, neighbour):
        table.allow_bridges(["br0"], with_ipv6=False)
    assert list_verdicts("inet router forward") == ["drop", "sampan_t", "sampan_u", "drop"]
    handle = list_rules("chain inet router forward")[-1]["rule"]["handle"]
    change_rules(f"insert rule inet router forward position {handle} ip saddr 192.0.2.8 drop")
    for table in (chains, neighbour, chains, neighbour):
        table.allow_bridges(["br0"], with_ipv6=False)
    assert list_verdicts("inet router forward") == ["drop", "drop", "sampan_t", "sampan_u", "drop"]
    for table in (chains, neighbour):
        table.allow_bridges([], with_ipv6=False)
    assert list_verdicts("inet router forward") == ["drop", "drop", "drop"]


def test_a_table_that_refuses_changes_does_not_block_rules_in_other_tables():
    """Its owner alone may change it, until the owner is gone."""
    with Nft() as owner:
        owner.run(
            "table ip a_router {\n flags owner;\n chain forward {\n"
            "  type filter hook forward priority 0; policy drop;\n }\n}\n"
        )
        run_tool("-P", "FORWARD", "DROP")
        ForeignChains("sampan_t").allow_bridges(["br0"], with_ipv6=False)
        assert run_tool("-S", "FORWARD") == ["-P FORWARD DROP", *JUMPS]


# --- traffic ---------------------------------------------------------------------------------


async def test_a_client_blocked_by_the_administrator_remains_blocked(arena, outside, lan):
    """FORWARD drops, as ufw leaves it; then a network is made, then the daemon starts anew."""
    await arena.service.close(remove=True)
    run_tool("-P", "FORWARD", "DROP")
    await arena.start()
    box = await arena.run_published()
    outside.reaches(box, outside.router, box.port)
    run_tool("-A", "DOCKER-USER", "-s", outside.ipv4, "-j", "REJECT")
    await arena.create()
    assert outside.knock(box, outside.router, box.port) != "open"
    await arena.restart(box)
    assert outside.knock(box, outside.router, box.port) != "open"
    lan.reaches(box, lan.router, box.port)


async def test_containers_keep_connectivity_when_a_foreign_chain_begins_to_drop(arena, outside):
    box = await arena.run()
    run_tool("-P", "FORWARD", "DROP")
    await wait_until(lambda: box.knock(outside) == "open")


async def test_enabling_ip_forwarding_sets_a_drop_policy_for_other_traffic(arena, outside, lan):
    await arena.service.close(remove=True)
    for path in (FORWARDING, FORWARDING6):
        write_sysctl(path, "0")
    for _ in range(2):  # a restart keeps it closed
        await arena.start()
        assert read_sysctl(FORWARDING) == "1"
        assert outside.knock(lan) != "open"
        if read_sysctl(FORWARDING6) == "0":
            await arena.create("six", "fd00:214::/64")
        assert run_tool("-S", "FORWARD", name="ip6tables")[0] == "-P FORWARD DROP"
        box = await arena.run()
        box.reaches(lan)
        await box.destroy()
        await arena.service.close()
    run_tool("-I", "DOCKER-USER", "-i", "nosuch", "-j", "ACCEPT")
    run_tool("-P", "FORWARD", "ACCEPT")  # the administrator wants a router
    await arena.start()
    outside.reaches(lan)


@pytest.mark.parametrize("is_router", [True, False])
async def test_a_router_keeps_forwarding_and_a_host_forwards_on_request(
    arena, outside, lan, is_router
):
    await arena.service.close(remove=True)
    write_sysctl(FORWARDING, str(int(is_router)))
    if is_router:
        run_tool("-P", "FORWARD", "ACCEPT")
    await arena.start(ip_forward_no_drop=not is_router)
    assert read_sysctl(FORWARDING) == "1"
    outside.reaches(lan)


def test_rules_of_many_bridges_are_understood_once(monkeypatch):
    """Each change of one bridge lists those of all others."""
    with NftTwin() as nft:
        firewall = Firewall("sampan_many", nft)
        firewall.start()
        firewall.set_forward_policy_drop(4)
        for number in range(20):
            firewall.add_bridge(BridgeRules(f"many{number}", f"10.0.{number}.0/24"))
        read = []
        real = nfmessages.read_expressions
        monkeypatch.setattr(
            nfmessages, "read_expressions", lambda data: read.append(data) or real(data)
        )
        firewall.add_bridge(BridgeRules("one-more", "10.1.0.0/24"))
        firewall.remove_bridges(["one-more"])
        assert len(read) <= 8  # its own two rules, and the jumps that moved
        own = nfchains.Chain("ip", "filter", "sampan_many")
        ways = {rule.interface for rule in nfchains.list_rules(own)}
        assert ways == {(way, f"many{n}") for n in range(20) for way in ("iifname", "oifname")}
        firewall.remove()
