"""Virtual addresses of services, in a sandbox without a network."""

import pytest
from msgspec.structs import replace

from integration.network.arena import list_rules
from integration.network.test_newer_tables import add_unreadable_set
from sampan.linux.net.conntrack import delete_udp_flows_to_address
from sampan.linux.net.nfchains import list_tables
from sampan.linux.net.nfmessages import commit
from sampan.linux.net.rtmessages import NetlinkError
from sampan.network.overlay import vips
from sampan.network.overlay.model import OverlayService
from sampan.network.overlay.vip_rules import make_changes, make_full_table, make_removal
from sampan.network.overlay.vips import NetworkVips, VirtualAddresses

VNI = 4097
WEB = OverlayService("web", ("www",), "10.0.1.2", ("10.0.1.3", "10.0.1.4"))
LONE = OverlayService("web", (), "10.0.1.2", ("10.0.1.3",))
NONE = OverlayService("web", (), "10.0.1.2")
ROUND_ROBIN = OverlayService("rr", (), "", ("10.0.1.3",))  # names lead to its tasks
OTHERS = [OverlayService(f"s{n}", (), f"10.0.2.{n}", ("10.0.3.1", "10.0.3.2")) for n in range(5)]


@pytest.fixture
def sandbox(host):
    """Return the path of the namespace in which the test runs; 10.0.1.0/24 is its own."""
    host.add_addresses("lo", "10.0.1.1/24")
    return host.path


@pytest.fixture
def reached(host, sandbox):
    """Return a function that says at which address a connection to an address arrives."""
    host.serve()

    def connect(address):
        assert host.connect(address).getpeername()[0] == address
        return host.accept()[0].getsockname()[0].removeprefix("::ffff:")

    return connect


def listed():
    """Return the table without what the kernel counts."""
    rules = list_rules(f"table ip sampan_vip_{VNI:x}")
    for entry in rules:
        for thing in entry.values():
            thing.pop("handle")
            thing.get("elem", []).sort(key=str)
    return sorted(rules, key=str)


def test_connections_are_balanced_round_robin(reached):
    commit(make_full_table(VNI, [WEB, OverlayService("idle", (), "10.0.1.9")], start=1))
    assert [reached("10.0.1.2") for _ in range(3)] == ["10.0.1.4", "10.0.1.3", "10.0.1.4"]
    with pytest.raises(ConnectionRefusedError):
        reached("10.0.1.9")
    commit(make_changes(VNI, [WEB], [LONE]))
    assert [reached("10.0.1.2") for _ in range(2)] == ["10.0.1.3"] * 2
    commit(make_removal(VNI))
    assert reached("10.0.1.2") == "10.0.1.2"


def test_ipv6_is_balanced_round_robin_alongside_ipv4(host, reached):
    six = OverlayService("web", (), "10.0.1.2", ("10.0.1.3",), "fd00::2", ("fd00::3", "fd00::4"))
    idle = OverlayService("idle", (), "10.0.1.9", (), "fd00::9")
    host.add_addresses("lo", "fd00::1/64", "fd00::3/64", "fd00::4/64")
    commit(make_full_table(VNI, [six, idle], with_ipv6=True))
    assert [reached("fd00::2") for _ in range(3)] == ["fd00::3", "fd00::4", "fd00::3"]
    with pytest.raises(ConnectionRefusedError):
        reached("fd00::9")
    fewer = replace(six, backends6=("fd00::4",))
    commit(make_changes(VNI, [six, idle], [fewer, idle], with_ipv6=True))
    assert reached("fd00::2") == "fd00::4"
    delete_udp_flows_to_address("fd00::2")
    commit(make_removal(VNI, with_ipv6=True))
    assert list_tables() == set()


@pytest.mark.parametrize("new", [[], [WEB], [LONE], [NONE], [ROUND_ROBIN]])
@pytest.mark.parametrize("old", [[], [WEB], [LONE], [NONE], [ROUND_ROBIN]])
def test_an_incremental_update_gives_the_same_table_and_writes_only_changes(sandbox, old, new):
    commit(make_full_table(VNI, [*OTHERS, *old]))
    change = make_changes(VNI, [*OTHERS, *old], [*new, *OTHERS])
    assert len(change) == len(make_changes(VNI, old, new))
    commit(change)
    changed = listed()
    commit(make_full_table(VNI, [*OTHERS, *new]))
    assert changed == listed()


def test_more_backends_than_a_message_holds(reached):
    many = tuple(f"10.0.{high}.{low}" for high in range(1, 12) for low in range(2, 252))
    commit(make_full_table(VNI, [OverlayService("web", (), "10.0.1.1", many)]))
    assert [reached("10.0.1.1") for _ in range(2)] == ["10.0.1.2", "10.0.1.3"]


def test_a_container_has_tables_that_the_library_cant_read(sandbox, reached):
    add_unreadable_set()
    addresses = VirtualAddresses()
    addresses.update("n", NetworkVips(VNI, (WEB,)), {})
    addresses.join("c", sandbox, "n")
    assert reached("10.0.1.2") in WEB.backends
    addresses.update("n", NetworkVips(VNI, (LONE,)), {"c": sandbox})
    assert reached("10.0.1.2") == "10.0.1.3"
    addresses.leave("c", sandbox, "n")
    assert reached("10.0.1.2") == "10.0.1.2"
    addresses.close()


def test_a_failed_write_is_retried_with_the_next_update(sandbox, reached, monkeypatch):
    def refuse(changes, channel):
        raise NetlinkError(12, "no memory")

    addresses = VirtualAddresses()
    served = NetworkVips(VNI, (LONE,))
    with monkeypatch.context() as patched:
        patched.setattr(vips, "commit", refuse)
        addresses.update("n", served, {"c": sandbox})
        addresses.adopt_existing("c", sandbox, "n")  # nor does it keep a daemon from starting
    assert reached("10.0.1.2") == "10.0.1.2"
    addresses.update("n", served, {"c": sandbox})
    assert reached("10.0.1.2") == "10.0.1.3"
    addresses.close()


def test_with_many_sandboxes_a_cooldown_defers_backend_additions_but_not_removals(
    tmp_path, monkeypatch
):
    """Not the kernel's part: what is written, and when."""
    written = []
    monkeypatch.setattr(
        vips.NetfilterSockets, "commit", lambda _, channel, path, changes: written.append(channel)
    )
    monkeypatch.setattr(vips, "COOLDOWN_FACTOR", 1e9)  # as if writing took long
    addresses = VirtualAddresses()
    many = {f"c{number}": tmp_path for number in range(vips.MAX_IMMEDIATE_SANDBOXES + 1)}

    def tell(*backends):
        written.clear()
        addresses.update("n", NetworkVips(VNI, (replace(WEB, backends=backends),)), many)
        return len(written)

    assert tell("10.0.1.3", "10.0.1.4") == len(many)
    assert addresses.deferred_delay_s is None
    assert tell("10.0.1.3", "10.0.1.4", "10.0.1.5") == 0
    assert addresses.deferred_delay_s > 0
    addresses.join("new", tmp_path, "n")  # knows all at once
    assert written == ["new"]
    written.clear()
    for network_id in addresses.list_deferred():
        addresses.apply_deferred(network_id, many)
    assert len(written) == len(many)
    assert addresses.deferred_delay_s is None
    assert tell("10.0.1.3", "10.0.1.4", "10.0.1.5", "10.0.1.6") == 0
    assert tell("10.0.1.6") == len(many), "nobody is led to those that go"
    assert tell("10.0.1.6", "10.0.1.7") == 0
    many.clear()  # who lacked something has left
    assert tell("10.0.1.6", "10.0.1.7") == 0
    assert addresses.deferred_delay_s is None
    addresses.close()
