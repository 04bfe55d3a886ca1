import re

import pytest
from msgspec.structs import replace

from sampan.network.ports.ruleset import (
    IPV4,
    IPV6,
    BridgeRules,
    PortRule,
    render_bridge_elements,
    render_port_element,
    render_table,
)


def test_each_family_has_its_own_subnet():
    rules = BridgeRules("br0", "10.0.0.0/24", "fd00::/64", icc=False)
    four, six = (render_bridge_elements(family, "t", "add", rules) for family in (IPV4, IPV6))
    assert four == [
        'add element ip t bridges { "br0" }\n',
        "add element ip t subnets { 10.0.0.0/24 }\n",
    ]
    assert six[1] == "add element ip6 t subnets { fd00::/64 }\n"


def test_internal_bridge_is_not_masqueraded_and_marked():
    elements = render_bridge_elements(
        IPV4, "t", "add", BridgeRules("br0", "10.0.0.0/24", internal=True)
    )
    assert [line.split()[4] for line in elements] == ["bridges", "internal", "intra"]


def test_source_address_and_trusted_interfaces_of_a_bridge():
    rules = BridgeRules("br0", "10.0.0.0/24", source="192.0.2.1", trusted=("eth1",))
    added, gone = (render_bridge_elements(IPV4, "t", verb, rules)[3:] for verb in ("add", "delete"))
    trusted = 'element ip t trusted { "eth1" . "br0" }\n'
    assert added == ["add element ip t sources { 10.0.0.0/24 : 192.0.2.1 }\n", f"add {trusted}"]
    assert gone == ["delete element ip t sources { 10.0.0.0/24 }\n", f"delete {trusted}"]
    assert len(render_bridge_elements(IPV4, "t", "add", replace(rules, internal=True))) == 3


@pytest.mark.parametrize(
    ("host_ip", "target", "element"),
    [
        ("0.0.0.0", "10.0.0.2", "ip t ports { tcp . 8080 : 10.0.0.2 . 80 }"),
        ("127.0.0.1", "10.0.0.2", "ip t addrports { 127.0.0.1 . tcp . 8080 : 10.0.0.2 . 80 }"),
        ("::", "fd00::2", "ip6 t ports { tcp . 8080 : fd00::2 . 80 }"),
        ("fd01::1", "fd00::2", "ip6 t addrports { fd01::1 . tcp . 8080 : fd00::2 . 80 }"),
    ],
)
def test_a_port_is_in_the_map_of_its_address(host_ip, target, element):
    rule = PortRule("tcp", host_ip, 8080, target, 80)
    assert render_port_element("t", "add", rule) == f"add element {element}\n"
    assert " : " not in render_port_element("t", "delete", rule)


def test_only_ipv6_leaves_the_hosts_loopback_alone():
    assert "ip6 daddr ::1 return" in render_table(IPV6, "t")
    assert " return" not in render_table(IPV4, "t")


@pytest.mark.parametrize("family", [IPV4, IPV6])
def test_older_libraries_can_read_the_sets_of_newer_ones(family):
    """They crash at a plain type (see `ruleset`), not at a concatenation nor at `typeof`."""
    declared = re.findall(r"(?:set|map) \w+ \{ type ([^;]+);", render_table(family, "t"))
    assert declared
    assert all(" . " in types.split(" : ")[0] for types in declared)
