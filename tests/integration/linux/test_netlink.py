"""rtnetlink, nftables and their notices in a namespace made for the test (needs root)."""

import errno
import subprocess
import sys
import threading
from ipaddress import IPv4Interface, ip_address, ip_network

import pytest

from sampan.linux import namespaces
from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft, RulesetRejected
from sampan.linux.net.nfwatch import RulesetChange, RulesetWatch
from sampan.linux.net.rtmessages import NetlinkError


def test_bridge_with_address_and_route(inside):
    with Netlink() as netlink:
        netlink.execute(rtmessages.create_bridge("b0", mac="02:42:00:00:00:01", mtu=1400))
        link = netlink.get_link("b0")
        assert (link.kind, link.up) == ("bridge", True)
        assert (link.mac, link.mtu) == ("02:42:00:00:00:01", 1400)
        address = IPv4Interface("10.0.0.1/24")
        netlink.execute(
            rtroutes.add_address(link.index, address),
            rtroutes.replace_default_route(ip_address("10.0.0.2"), link.index),
            rtroutes.add_route(ip_network("10.9.0.0/16"), link.index),
        )
        assert netlink.list_addresses(link.index) == [(link.index, address)]
        routes = {str(r.destination): r.gateway for r in netlink.list_routes()}
        assert routes["0.0.0.0/0"] == ip_address("10.0.0.2")
        assert set(routes) == {"0.0.0.0/0", "10.0.0.0/24", "10.9.0.0/16"}
        netlink.execute(rtroutes.delete_default_route(4))
        netlink.execute(rtroutes.delete_address(link.index, address))
        assert netlink.list_addresses(link.index) == []
        netlink.execute(rtmessages.delete_link(link.index))
        assert netlink.find_link("b0") is None


def test_only_the_requested_objects_are_returned(inside, monkeypatch):
    """However many other bridges there are: each has an address and a port."""
    with Netlink() as netlink:
        for number in range(20):
            netlink.execute(rtmessages.create_bridge(f"b{number}"))
            index = netlink.get_link(f"b{number}").index
            netlink.execute(
                rtroutes.add_address(index, IPv4Interface(f"10.0.{number}.1/24")),
                *rtmessages.create_veth_pair(f"p{number}", f"q{number}"),
            )
            netlink.execute(rtmessages.set_master(netlink.get_link(f"p{number}").index, index))
        told = []
        ask = netlink.query
        monkeypatch.setattr(netlink, "query", lambda request: told.append(ask(request)) or told[-1])
        bridge = netlink.get_link("b7")
        assert IPv4Interface("10.0.7.1/24") in [
            address for _, address in netlink.list_addresses(bridge.index)
        ]
        assert [port.name for port in netlink.list_links(bridge.index)] == ["p7"]
        assert netlink.find_link_by_index(bridge.index) == bridge
        assert max(map(len, told)) <= 2  # an IPv4 address, and the link-local one
        assert netlink.find_link_by_index(0) is None


def test_refusals_carry_errno_and_later_requests_still_work(inside):
    with Netlink() as netlink:
        netlink.execute(rtmessages.create_bridge("b0"))
        with pytest.raises(NetlinkError) as failure:
            netlink.execute(rtmessages.create_bridge("b0"), rtmessages.create_bridge("b1"))
        assert failure.value.errno == errno.EEXIST
        assert {link.name for link in netlink.list_links()} >= {"b0", "b1"}
        with pytest.raises(NetlinkError):
            netlink.get_link("nosuch")


def test_a_batch_whose_replies_exceed_the_socket_buffer(inside):
    with Netlink() as netlink:
        netlink.execute(*[rtmessages.set_up(1)] * 1000)


def test_namespace_is_left_even_after_a_failure(inside):
    other = inside.parent / "other"
    with pytest.raises(ZeroDivisionError):
        namespaces.create_netns(other, lambda: 1 / 0)
    assert not other.exists()
    assert inside.samefile("/proc/thread-self/ns/net")


def test_is_netns_distinguishes_mounts_from_files(inside, tmp_path):
    (tmp_path / "file").touch()
    assert namespaces.is_netns(inside)
    assert not namespaces.is_netns(tmp_path / "file")
    assert not namespaces.is_netns(tmp_path / "nosuch")


def test_commands_of_one_run_happen_together_or_not_at_all(inside):
    with Nft() as nft:
        nft.run("add table ip a\nadd set ip a s { type ipv4_addr; }")
        with pytest.raises(RulesetRejected, match="No such file"):
            nft.run("add element ip a s { 10.0.0.1 }\ndelete element ip a s { 10.0.0.2 }")
        (nft_set,) = nft.list("set ip a s")
        assert "elem" not in nft_set["set"]


def test_watch_reports_what_others_do_and_not_what_its_owner_does(inside):
    watch = RulesetWatch(threading.get_native_id())
    with Nft() as nft:
        nft.run("add table ip mine\nadd chain ip mine c")
        assert watch.drain().tables == frozenset()
        stranger = threading.Thread(target=_in_namespace, args=(inside, "delete chain ip mine c"))
        stranger.start()
        stranger.join()
        change = watch.drain()
    watch.close()
    assert (change.tables, change.restructured_tables, change.overflowed) == (
        {"mine"},
        {"mine"},
        False,
    )


def test_watch_misses_nothing_of_a_large_change(inside):
    """What it missed would have the tables written anew, which is such a change again."""
    watch = RulesetWatch(threading.get_native_id())
    elements = ", ".join(f"tcp . {port}" for port in range(1, 5000))
    with Nft() as nft:
        nft.run(
            "add table ip mine\nadd set ip mine s { type inet_proto . inet_service; }\n"
            f"add element ip mine s {{ {elements} }}"
        )
    change = watch.drain()
    watch.close()
    assert change == RulesetChange()


def test_watch_knows_its_owner_in_a_container_too():
    """There the thread's id isn't the one that notices carry."""
    script = """if True:
        import threading
        from sampan.linux.net.nft import Nft
        from sampan.linux.net.nfwatch import RulesetWatch
        watch = RulesetWatch(threading.get_native_id())
        with Nft() as nft:
            nft.run("add table ip mine")
            own = watch.drain().tables
            stranger = threading.Thread(target=lambda: Nft().run("add chain ip mine c"))
            stranger.start()
            stranger.join()
            print(sorted(own), sorted(watch.drain().tables))
    """
    command = ["unshare", "--pid", "--net", "--mount-proc", "--fork", sys.executable, "-c", script]
    assert subprocess.check_output(command, text=True) == "[] ['mine']\n"


def _in_namespace(path, commands):
    with namespaces.enter_netns_at(path), Nft() as nft:
        nft.run(commands)
