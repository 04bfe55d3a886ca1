"""Other people's forward chains, as their owners and their traffic see them."""

import asyncio
import subprocess

import pytest

from integration.network.conftest import Outside
from integration.network.test_service import A, joined, published
from programs import program
from sampan.linux.net import nfchains, nfmessages
from sampan.linux.net.nft import Nft
from sampan.linux.net.nftwin import NftTwin
from sampan.linux.sysctl import read_sysctl, write_sysctl
from sampan.network.model import NetworkSpec, Pool, PortRequest
from sampan.network.ports.firewall import Firewall
from sampan.network.ports.foreign_chains import ForeignChains
from sampan.network.ports.ruleset import BridgeRules

pytestmark = pytest.mark.anyio

FORWARDING = "net/ipv4/ip_forward"
FORWARDING6 = "net/ipv6/conf/all/forwarding"
JUMPS = ["-A FORWARD -j DOCKER-USER", "-A FORWARD -j sampan_t"]


def tool(*words, name="iptables"):
    done = subprocess.run([program(name), *words], capture_output=True, text=True, check=True)
    return done.stdout.splitlines()


@pytest.fixture
def nft():
    with Nft() as made:
        yield made


@pytest.fixture
def lan(tmp_path):
    """A second network of the host."""
    made = Outside(tmp_path, 78)
    yield made
    made.remove()


def texts(nft, chain):
    """Its rules in few words."""
    rules = [entry["rule"]["expr"] for entry in nft.list(f"chain {chain}") if "rule" in entry]
    return [
        part.get("jump", {}).get("target", "") if "jump" in part else next(iter(part))
        for rule in rules
        for part in rule[-1:]
    ]


def is_open(arena, client, target, port=80):
    made = arena.socket_in(client)
    made.settimeout(0.3)
    try:
        made.connect((target, port))
    except OSError:
        return False
    return True


# --- iptables' chains ------------------------------------------------------------------------


def test_the_administrators_chain_is_there_and_decides_first(nft):
    chains = ForeignChains("sampan_t")
    chains.open_for([], six=False)
    assert tool("-S", "FORWARD") == ["-P FORWARD ACCEPT", JUMPS[0]]
    assert tool("-S", "DOCKER-USER", name="ip6tables") == ["-N DOCKER-USER"]
    tool("-P", "FORWARD", "DROP")
    tool("-A", "DOCKER-USER", "-s", "192.0.2.9", "-j", "DROP")
    for bridges in (["br0"], ["br0", "br1"]):
        chains.open_for(bridges, six=False)
        assert tool("-S", "FORWARD") == ["-P FORWARD DROP", *JUMPS]
    tool("-D", "FORWARD", "-j", "DOCKER-USER")
    tool("-A", "FORWARD", "-j", "DOCKER-USER")  # below ours
    chains.open_for(["br0"], six=False)
    assert tool("-S", "FORWARD") == ["-P FORWARD DROP", *JUMPS]
    assert tool("-S", "sampan_t")[1:] == [
        f"-A sampan_t {way} br0 -j ACCEPT" for way in ("-i", "-o")
    ]
    chains.open_for([], six=False)
    assert tool("-S") == [
        *("-P INPUT ACCEPT", "-P FORWARD DROP", "-P OUTPUT ACCEPT", "-N DOCKER-USER", JUMPS[0]),
        "-A DOCKER-USER -s 192.0.2.9/32 -j DROP",
    ]


def test_a_chain_that_ends_with_reject_is_closed_too(nft):
    tool("-A", "FORWARD", "-j", "REJECT")
    ForeignChains("sampan_t").open_for(["br0"], six=False)
    assert tool("-S", "FORWARD")[1:3] == JUMPS


def test_nothing_is_taken_away_while_more_is_to_come(nft):
    tool("-P", "FORWARD", "DROP")
    ForeignChains("sampan_t").open_for(["br0", "br1"], six=False)
    restarted = ForeignChains("sampan_t")
    restarted.open_for(["br1"], six=False, keep=True)
    assert len(tool("-S", "sampan_t")) == 5
    restarted.open_for(["br1"], six=False)
    assert len(tool("-S", "sampan_t")) == 3


def test_what_an_earlier_version_left_in_the_administrators_chain_goes(nft):
    tool("-P", "FORWARD", "DROP")
    tool("-N", "DOCKER-USER")
    for owner in ("sampan_t", "other"):
        comment = f'counter accept comment "sampan:{owner}"'
        nft.run(f'insert rule ip filter DOCKER-USER iifname "br0" {comment}')
    ForeignChains("sampan_t").open_for(["br0"], six=False)
    (left,) = [one["rule"] for one in nft.list("chain ip filter DOCKER-USER") if "rule" in one]
    assert left["comment"] == "sampan:other"


def test_what_was_closed_comes_back_closed_unless_the_administrator_opened_it(nft):
    chains = ForeignChains("sampan_t")
    chains.close("ip")
    neighbour = ForeignChains("sampan_u")
    for one in (chains, neighbour):
        one.open_for([], six=False)
    for one in (neighbour, chains):
        nft.run("flush ruleset")
        one.open_for([], six=False)
        assert tool("-S", "FORWARD") == ["-P FORWARD DROP", JUMPS[0]]
    tool("-P", "FORWARD", "ACCEPT")
    chains.open_for([], six=False)
    nft.run("flush ruleset")
    chains.open_for([], six=False)
    assert tool("-S", "FORWARD") == ["-P FORWARD ACCEPT", JUMPS[0]]


# --- chains of nftables alone ----------------------------------------------------------------


def test_in_a_routers_own_chain_every_rule_but_the_last_word_holds(nft):
    nft.run(
        "table inet router {\n chain forward {\n"
        "  type filter hook forward priority 0; policy drop;\n"
        "  ip saddr 192.0.2.9 drop\n  counter drop\n }\n}\n"
    )
    chains = ForeignChains("sampan_t", iptables=False)
    neighbour = ForeignChains("sampan_u", iptables=False)
    for one in (chains, neighbour, chains, neighbour):
        one.open_for(["br0"], six=False)
    assert texts(nft, "inet router forward") == ["drop", "sampan_t", "sampan_u", "drop"]
    handle = nft.list("chain inet router forward")[-1]["rule"]["handle"]
    nft.run(f"insert rule inet router forward position {handle} ip saddr 192.0.2.8 drop")
    for one in (chains, neighbour, chains, neighbour):
        one.open_for(["br0"], six=False)
    assert texts(nft, "inet router forward") == ["drop", "drop", "sampan_t", "sampan_u", "drop"]
    for one in (chains, neighbour):
        one.open_for([], six=False)
    assert texts(nft, "inet router forward") == ["drop", "drop", "drop"]


def test_a_table_that_refuses_changes_keeps_no_other_from_ours(nft):
    """Its owner alone may change it, until the owner is gone."""
    with Nft() as owner:
        owner.run(
            "table ip a_router {\n flags owner;\n chain forward {\n"
            "  type filter hook forward priority 0; policy drop;\n }\n}\n"
        )
        tool("-P", "FORWARD", "DROP")
        ForeignChains("sampan_t").open_for(["br0"], six=False)
        assert tool("-S", "FORWARD") == ["-P FORWARD DROP", *JUMPS]


# --- traffic ---------------------------------------------------------------------------------


async def test_a_client_that_the_administrator_shut_out_stays_out(arena, outside, lan):
    """FORWARD drops, as ufw leaves it; then a network is made, then the daemon starts anew."""
    await arena.service.close(remove=True)
    tool("-P", "FORWARD", "DROP")
    await arena.start_anew()
    endpoint, (port,) = await published(arena, A, PortRequest("tcp", 80))
    server = arena.listen(arena.sandbox(A), 80)
    arena.reaches(outside.path, (outside.router, port.host_port), server)
    tool("-A", "DOCKER-USER", "-s", outside.address, "-j", "REJECT")
    await arena.service.create(NetworkSpec("n", pools=(Pool("10.213.99.0/24"),)))
    assert not is_open(arena, outside.path, outside.router, port.host_port)
    await arena.restart((A, endpoint, [port]))
    assert not is_open(arena, outside.path, outside.router, port.host_port)
    arena.reaches(lan.path, (lan.router, port.host_port), server)


async def test_containers_go_on_when_a_foreign_chain_begins_to_drop(arena, outside):
    await joined(arena, A)
    server = arena.listen(outside.path, 7000)
    tool("-P", "FORWARD", "DROP")
    async with asyncio.timeout(60):
        while not is_open(arena, arena.sandbox(A), outside.address, 7000):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    server.close()


async def test_whoever_switches_forwarding_on_closes_it_for_others(arena, outside, lan):
    server = arena.listen(lan.path, 80)
    await arena.service.close(remove=True)
    for path in (FORWARDING, FORWARDING6):
        write_sysctl(path, "0")
    for _ in range(2):  # a restart keeps it closed
        await arena.start_anew()
        assert read_sysctl(FORWARDING) == "1"
        assert not is_open(arena, outside.path, lan.address)
        if read_sysctl(FORWARDING6) == "0":
            spec = NetworkSpec("six", enable_ipv6=True, pools=(Pool("fd00:214::/64"),))
            await arena.service.create(spec)
        assert tool("-S", "FORWARD", name="ip6tables")[0] == "-P FORWARD DROP"
        await joined(arena, A)
        arena.reaches(arena.sandbox(A), (lan.address, 80), server)
        await arena.service.destroy_sandbox(A)
        await arena.service.close()
    tool("-I", "DOCKER-USER", "-i", "nosuch", "-j", "ACCEPT")
    tool("-P", "FORWARD", "ACCEPT")  # the administrator wants a router
    await arena.start_anew()
    arena.reaches(outside.path, (lan.address, 80), server)


async def test_the_host_stays_open_for_others_where_that_is_asked(arena, outside, lan):
    server = arena.listen(lan.path, 80)
    await arena.service.close(remove=True)
    write_sysctl(FORWARDING, "0")
    await arena.start_anew(ip_forward_no_drop=True)
    assert read_sysctl(FORWARDING) == "1"
    arena.reaches(outside.path, (lan.address, 80), server)


async def test_a_router_stays_one(arena, outside, lan):
    server = arena.listen(lan.path, 80)
    await arena.service.close(remove=True)
    write_sysctl(FORWARDING, "1")
    tool("-P", "FORWARD", "ACCEPT")
    await arena.start_anew()
    arena.reaches(outside.path, (lan.address, 80), server)


def test_rules_of_many_bridges_are_understood_once(monkeypatch):
    """Each change of one bridge lists those of all others."""
    with NftTwin() as nft:
        firewall = Firewall("sampan_many", nft)
        firewall.start()
        firewall.close_forwarding(4)
        for number in range(20):
            firewall.add_bridge(BridgeRules(f"many{number}", f"10.0.{number}.0/24"))
        read = []
        real = nfmessages.read_expressions
        monkeypatch.setattr(
            nfmessages, "read_expressions", lambda data: read.append(data) or real(data)
        )
        firewall.add_bridge(BridgeRules("one-more", "10.1.0.0/24"))
        firewall.remove_bridge("one-more")
        assert len(read) <= 8  # its own two rules, and the jumps that moved
        own = nfchains.Chain("ip", "filter", "sampan_many")
        ways = {rule.interface for rule in nfchains.list_rules(own)}
        assert ways == {(way, f"many{n}") for n in range(20) for way in ("iifname", "oifname")}
        firewall.remove()
