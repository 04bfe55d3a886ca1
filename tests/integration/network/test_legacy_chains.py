"""The kernel's older filter: chains of ours beside the administrator's."""

import subprocess
from pathlib import Path

import pytest

from sampan.network.ports.legacy_chains import LegacyChains
from support.programs import program


def tool(*words, name="iptables-legacy"):
    done = subprocess.run([program(name), *words], capture_output=True, text=True, check=False)
    if "Table does not exist" in done.stderr:
        pytest.skip("this kernel has no older filter")
    assert done.returncode == 0, done.stderr
    return [row for row in done.stdout.splitlines() if not row.startswith(("-P", "-N"))]


def loaded():
    names = Path("/proc/thread-self/net/ip_tables_names")
    return names.exists() and "filter" in names.read_text()


def chains(leads=False):
    return LegacyChains("sampan_t", is_default_backend=leads)


def accepted(*bridges):
    return [f"-A sampan_t {way} {name} -j ACCEPT" for name in bridges for way in ("-i", "-o")]


def test_an_unloaded_filter_table_is_not_touched():
    chains().allow_bridges(["br0"], with_ipv6=True)
    assert not loaded()


def test_rules_are_installed_while_the_policy_is_drop():
    ours = chains()
    tool("-S")
    ours.allow_bridges(["br0"], with_ipv6=False)
    assert tool("-S") == []
    tool("-P", "FORWARD", "DROP")
    for _ in range(2):
        ours.allow_bridges(["br0", "br1"], with_ipv6=False)
        assert tool("-S") == ["-A FORWARD -j sampan_t", *accepted("br0", "br1")]
    ours.allow_bridges(["br1", "br2"], with_ipv6=False, keep=True)
    assert tool("-S", "sampan_t") == accepted("br0", "br1", "br2")
    ours.allow_bridges(["br1"], with_ipv6=False)
    assert tool("-S", "sampan_t") == accepted("br1")
    ours.allow_bridges([], with_ipv6=False)
    assert tool("-S") == []


def test_a_wildcard_interface_name_opens_no_interface():
    tool("-P", "FORWARD", "DROP")
    chains().allow_bridges(["e+", "br0"], with_ipv6=False)
    assert tool("-S", "sampan_t") == accepted("br0")


def test_the_docker_user_chain_is_evaluated_first():
    tool("-P", "FORWARD", "DROP")
    chains(leads=True).allow_bridges(["br0"], with_ipv6=False)
    assert tool("-S", "FORWARD") == ["-A FORWARD -j DOCKER-USER", "-A FORWARD -j sampan_t"]
    tool("-A", "DOCKER-USER", "-s", "192.0.2.9", "-j", "DROP")
    tool("-D", "FORWARD", "-j", "DOCKER-USER")
    tool("-A", "FORWARD", "-j", "DOCKER-USER")  # below ours
    for _ in range(2):
        chains(leads=True).allow_bridges(["br0", "br1"], with_ipv6=False)
        assert tool("-S", "FORWARD") == ["-A FORWARD -j DOCKER-USER", "-A FORWARD -j sampan_t"]
    chains(leads=True).allow_bridges([], with_ipv6=False)
    assert tool("-S") == [
        "-A FORWARD -j DOCKER-USER",
        "-A DOCKER-USER -s 192.0.2.9/32 -j DROP",
    ]


def test_rules_of_an_earlier_version_are_removed_from_the_docker_user_chain():
    tool("-P", "FORWARD", "DROP")
    tool("-N", "DOCKER-USER")
    for owner in ("sampan_t", "other"):
        mark = ("-m", "comment", "--comment", f"sampan:{owner}")
        tool("-A", "DOCKER-USER", "-i", "br0", *mark, "-j", "ACCEPT")
    chains().allow_bridges(["br0"], with_ipv6=False)
    (left,) = tool("-S", "DOCKER-USER")
    assert "sampan:other" in left


def test_the_forward_policy_is_set_to_drop_in_the_primary_iptables_backend():
    tool("-S")
    chains(leads=True).set_policy_drop("ip")
    policies = subprocess.run(
        [program("iptables-legacy"), "-S", "FORWARD"], capture_output=True, text=True, check=True
    )
    assert policies.stdout == "-P FORWARD DROP\n"


def test_ipv6_only_when_it_is_wanted():
    six = "ip6tables-legacy"
    tool("-P", "FORWARD", "DROP", name=six)
    chains().allow_bridges(["br0"], with_ipv6=False)
    assert tool("-S", name=six) == []
    chains().allow_bridges(["br0"], with_ipv6=True)
    assert tool("-S", "sampan_t", name=six) == accepted("br0")
