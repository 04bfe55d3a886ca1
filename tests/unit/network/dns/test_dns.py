import struct

import pytest

from sampan.network.dns import dns
from sampan.network.dns.table import DnsView, NameTable
from sampan.network.model import SandboxEndpoint

VIEW = DnsView({"n1": "net"})


def query(name, kind=dns.A, flags=0x0100, questions=1):
    labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
    head = struct.pack(">HHHHHH", 7, flags, questions, 0, 0, 0)
    return head + labels + b"\0" + struct.pack(">HH", kind, 1)


def answered(packet, view=VIEW):
    names = NameTable()
    names.add(SandboxEndpoint("e1", "n1", "net", ipv4="10.0.0.2", dns_names=("web", "www")))
    return dns.resolve_locally(packet, dns.parse_question(packet), names, view)


def test_host_has_names_but_containers_come_first():
    view = DnsView(
        {"n1": "net"}, hosts={"host.docker.internal": ("10.0.0.1", "fd00::1"), "web": ()}
    )
    response = answered(query("Host.Docker.Internal"), view)
    assert response.endswith(b"\0\4\x0a\0\0\1")
    assert answered(query("host.docker.internal", dns.AAAA), view).endswith(b"\0" * 13 + b"\1")
    assert answered(query("web"), view).endswith(b"\x0a\0\0\2")


def test_servfail_refused_and_empty_responses_count_as_failures():
    packet = query("x")
    question = dns.parse_question(packet)
    codes = {code: dns.build_response(packet, question, code=code) for code in (0, 2, 3, 5)}
    assert [code for code, response in codes.items() if dns.is_failure(response)] == [2, 5]
    assert dns.is_failure(b"")


def test_question_is_parsed():
    question = dns.parse_question(query("a.Bc", dns.AAAA))
    assert (question.name, question.kind) == ("a.Bc", dns.AAAA)


def test_a_non_standard_query_is_ignored():
    for packet in (b"", b"x" * 11, query("a", flags=0x8000), query("a", flags=0x0800)):
        assert dns.parse_question(packet) is None
    assert dns.parse_question(query("a", questions=2)) is None
    assert dns.parse_question(query("a")[:-3]) is None
    pointer = query("a")[:12] + b"\xc0\x0c" + b"\0\1\0\1"  # a name that points at itself
    assert dns.parse_question(pointer) is None


def test_address_answer_repeats_the_question_and_allows_recursion():
    packet = query("WEB")
    response = answered(packet)
    assert response[:12] == struct.pack(">HHHHHH", 7, 0x8180, 1, 1, 0, 0)
    assert response[12:].startswith(packet[12:])
    assert response.endswith(struct.pack(">HHHIH", 0xC00C, dns.A, 1, 600, 4) + b"\x0a\0\0\2")


def test_known_name_without_such_an_address_is_answered_empty():
    response = answered(query("web", dns.AAAA))
    assert struct.unpack_from(">HHHHHH", response)[1:4] == (0x8180, 1, 0)


def test_unknown_names_are_forwarded_or_get_nxdomain():
    assert answered(query("nosuch")) is None
    response = answered(query("nosuch"), DnsView({"n1": "net"}, forwards=False))
    assert response[3] & 15 == dns.NXDOMAIN


def test_reverse_name_is_found_for_both_notations():
    assert b"\3web\3net\0" in answered(query("2.0.0.10.in-addr.arpa", dns.PTR))
    assert answered(query("nosense.in-addr.arpa", dns.PTR)) is None
    assert dns._parse_reverse_name("1" + ".0" * 30 + ".f.ip6.arpa") == "f000::1"


@pytest.mark.parametrize(
    ("offered", "kind", "count"),
    [(0, dns.A, 30), (0, dns.AAAA, 17), (100, dns.A, 30), (1232, dns.A, 75), (4096, dns.A, 100)],
)
def test_a_datagram_has_as_many_addresses_as_fit(offered, kind, count):
    packet = query("web", kind)
    if offered:
        packet = packet[:11] + b"\1" + packet[12:] + struct.pack(">BHHIH", 0, 41, offered, 0, 0)
    question = dns.parse_question(packet)
    records = [(kind, bytes(4 if kind == dns.A else 16))] * 100
    cut = dns.truncate(dns.build_response(packet, question, code=0, records=records), question)
    flags = 0x8180 | (0x0200 if count < 100 else 0)
    assert struct.unpack_from(">HHHHH", cut, 2) == (flags, 1, count, 0, bool(offered))
    rest = cut[question.end + count * (12 + len(records[0][1])) :]
    assert rest == (b"\0\0\x29\x10" + bytes(7) if offered else b"")
