"""The text of rules for the mesh; what names mean in an overlay."""

import pytest

from sampan.network.dns.table import DnsView, NameTable
from sampan.network.overlay.model import MeshPort, OverlayName, OverlayService, OverlayState
from sampan.network.overlay.names import build_names
from sampan.network.overlay.return_routes import derive_mark, render_return_rules
from sampan.network.overlay.rules import IngressInfo, render_mesh_table

WEB = OverlayService("web", ("www",), "10.0.1.2", ("10.0.1.3", "10.0.1.4"))


def rules(text, chain):
    rules = [line for line in text.splitlines() if line.startswith("add rule")]
    return [line.split(maxsplit=5)[5] for line in rules if line.split()[4] == chain]


def test_ports_of_the_mesh():
    ports = [
        MeshPort("tcp", 8080, 80, ("10.0.0.5", "10.0.0.6")),
        MeshPort("udp", 53, 5353, ("10.0.0.5",)),
        MeshPort("tcp", 9000, 9000),
    ]
    text = render_mesh_table("eth0", ports)
    assert rules(text, "ports") == [
        "tcp dport 8080 dnat to numgen inc mod 2 map { 0 : 10.0.0.5, 1 : 10.0.0.6 } : 80",
        "udp dport 53 dnat to 10.0.0.5 : 5353",
    ]
    assert rules(text, "leave") == ['oifname "eth0" masquerade']


def test_a_port_that_keeps_its_clients_addresses():
    ports = [MeshPort("tcp", 8080, 80, ("10.0.0.5",), keeps_source=True)]
    text = render_mesh_table(
        "eth0", ports, ingress=IngressInfo(("10.0.0.0/24", "172.18.0.0/16"), 1450)
    )
    assert rules(text, "leave") == [
        (
            'oifname "eth0" ip saddr != { 10.0.0.0/24, 172.18.0.0/16 }'
            " meta l4proto tcp ct original proto-dst 8080 accept"
        ),
        'oifname "eth0" masquerade',
    ]
    assert rules(text, "fit") == ["tcp flags & syn == syn tcp option maxseg size set 1410"]


def test_replies_return_through_the_ingress_node():
    text = render_return_rules("eth0", ["10.0.0.2", "10.0.0.3"])
    assert rules(text, "come")[0] == (
        'iifname "eth0" ct direction original ct mark set ether saddr map '
        "{ 02:42:0a:00:00:02 : 0x5a000002, 02:42:0a:00:00:03 : 0x5a000003 }"
    )
    assert derive_mark("10.0.0.3") == 0x5A000003
    assert not rules(render_return_rules("eth0", []), "come")


STATE = OverlayState(
    id="n",
    name="front",
    vni=4097,
    services=(
        WEB,
        OverlayService("rr", (), "", ("10.0.1.3", "10.0.1.9")),
        OverlayService("none", (), ""),
    ),
    tasks=(OverlayName(("web.1.x",), "10.0.1.3"), OverlayName(("shell", "abc"), "10.0.1.9")),
)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("web", {"10.0.1.2"}),
        ("WWW", {"10.0.1.2"}),
        ("web.front", {"10.0.1.2"}),
        ("tasks.web", {"10.0.1.3", "10.0.1.4"}),
        ("tasks.www", {"10.0.1.3", "10.0.1.4"}),
        ("rr", {"10.0.1.3", "10.0.1.9"}),
        ("tasks.rr", {"10.0.1.3", "10.0.1.9"}),
        ("web.1.x", {"10.0.1.3"}),
        ("shell", {"10.0.1.9"}),
        ("abc", {"10.0.1.9"}),
        ("none", set()),
        ("web.2.y", set()),
    ],
)
def test_names(name, expected):
    table = NameTable()
    table.set_swarm_names("n", *build_names(STATE))
    resolved = table.resolve(DnsView({"n": "front"}), name)
    assert {endpoint.ipv4 for endpoint in resolved} == expected
    assert table.resolve(DnsView({"other": "front"}), name) == ()
    table.drop_swarm_names("n")
    assert table.resolve(DnsView({"n": "front"}), name) == ()


@pytest.mark.parametrize(
    ("address", "name"),
    [("10.0.1.2", "web.front"), ("10.0.1.3", "web.1.x.front"), ("10.0.1.77", "")],
)
def test_reverse_lookups(address, name):
    table = NameTable()
    table.set_swarm_names("n", *build_names(STATE))
    assert table.resolve_reverse(DnsView({"n": "front"}), address) == name
