"""Flows that are forgotten, in a namespace made for the test (needs root)."""

import socket
import struct
from ipaddress import ip_address
from itertools import product
from pathlib import Path

import pytest

from sampan.linux.net import conntrack
from sampan.linux.net.conntrack import delete_udp_flows_to_address, delete_udp_flows_to_ports
from sampan.linux.net.nft import Nft

MANY = range(7000, 7040)


@pytest.fixture(autouse=True)
def _tracked(inside):
    chain = "chain c { type filter hook output priority 0; ct state new accept; }"
    with Nft() as nft:
        nft.run(f"table inet t {{ {chain}\n}}")


def make_flows(ports, *addresses):
    for address, port in product(addresses, ports):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as client:
            client.sendto(b"x", (address, port))


def known():
    """(address, port) of each flow."""
    rows = Path("/proc/thread-self/net/nf_conntrack").read_text().splitlines()
    words = [dict(word.split("=") for word in row.split()[5:][::-1] if "=" in word) for row in rows]
    return {(str(ip_address(word["dst"])), int(word["dport"])) for word in words if "dport" in word}


def without_filters(monkeypatch):
    """Kernels before 6.12 delete single flows only, and say EINVAL to a filter."""
    real = conntrack._delete

    def delete(channel, family, wanted):
        filtered = struct.pack("=H", conntrack._FILTER | 0x8000) in wanted
        return not filtered and real(channel, family, wanted)

    monkeypatch.setattr(conntrack, "_delete", delete)


@pytest.mark.parametrize("filters", [True, False])
def test_flows_are_deleted_by_port_or_destination_address(monkeypatch, filters):
    if not filters:
        without_filters(monkeypatch)
    make_flows([53], "127.0.0.2")
    make_flows(range(7000, 7004), "127.0.0.1", "::1")
    delete_udp_flows_to_address("127.0.0.2")
    delete_udp_flows_to_ports({7001, 7002})
    delete_udp_flows_to_ports([7003], socket.AF_INET6)
    left = {("127.0.0.1", port) for port in (7000, 7003)} | {("::1", p) for p in (7000, 7001, 7002)}
    assert known() == left
    delete_udp_flows_to_ports(())
    assert known() == left


def test_many_ports_share_one_dump(monkeypatch):
    asked = []
    real = conntrack._dump
    monkeypatch.setattr(conntrack, "_dump", lambda *what: asked.append(1) or real(*what))
    make_flows([*MANY, 53], "127.0.0.1")
    delete_udp_flows_to_ports(MANY)
    assert (known(), asked) == ({("127.0.0.1", 53)}, [1])
