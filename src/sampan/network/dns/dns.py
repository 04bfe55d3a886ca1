"""Answer DNS queries: bytes in, bytes out, no sockets.

Only the question section is parsed. A query for a name that is not ours is forwarded unchanged to
the upstream servers (`dns_server`).

Wire format: RFC 1035; AAAA: RFC 3596; EDNS: RFC 6891. The TTL is Docker's, 600 seconds.
"""

import random
import secrets
import struct
from collections.abc import Iterable, Sequence
from contextlib import suppress
from ipaddress import ip_address

from msgspec import Struct

from sampan.network.dns.table import DnsView, NameTable

A = 1
PTR = 12
AAAA = 28
OPT = 41
ANY = 255
NOERROR = 0
SERVFAIL = 2
NXDOMAIN = 3
REFUSED = 5
_CLASS_IN = 1
_TTL_S = 600
_UDP_LIMIT_BYTES = 512
_EDNS_LIMIT_BYTES = 4096
_OPT = struct.Struct(">BHHIH")  # empty name, type, sender's UDP payload size, flags, length
_RECORD = struct.Struct(">HHHIH")  # pointer to the name, type, class, TTL, length
_RECORD_AFTER_NAME = struct.Struct(">HHIH")
_HEADER = struct.Struct(">HHHHHH")
_RESPONSE = 0x8000
_OPCODE = 0x7800
_TRUNCATED = 0x0200
_RECURSION_DESIRED = 0x0100
_RECURSION_AVAILABLE = 0x0080
_POINTER_TO_QUESTION = 0xC00C


class DnsQuestion(Struct, frozen=True):
    name: str  # without the final dot
    kind: int
    end: int  # where the question ends in the packet
    edns_bytes: int = 0  # the largest UDP response that the client accepts; 0 without EDNS


def parse_question(packet: bytes) -> DnsQuestion | None:
    """Return the question of a plain query; None for any other packet, which gets no answer.

    A plain query has exactly one question, of class IN. The EDNS size is clamped to 512-4096 bytes.
    """
    if len(packet) < _HEADER.size:
        return None
    _, flags, questions, _, _, additional = _HEADER.unpack_from(packet)
    if flags & (_RESPONSE | _OPCODE) or questions != 1:
        return None
    labels = []
    offset = _HEADER.size
    while offset < len(packet):
        length = packet[offset]
        offset += 1
        if length == 0:
            break
        if length > 63 or offset + length > len(packet):
            return None
        labels.append(packet[offset : offset + length].decode("latin-1"))
        offset += length
    if offset + 4 > len(packet):
        return None
    kind, class_ = struct.unpack_from(">HH", packet, offset)
    end = offset + 4
    edns_bytes = 0
    if additional and end + _OPT.size <= len(packet):
        name, record, size, _, _ = _OPT.unpack_from(packet, end)
        if (name, record) == (0, OPT):
            edns_bytes = min(max(size, _UDP_LIMIT_BYTES), _EDNS_LIMIT_BYTES)
    return DnsQuestion(".".join(labels), kind, end, edns_bytes) if class_ == _CLASS_IN else None


def build_response(
    packet: bytes, question: DnsQuestion, *, code: int, records: Sequence[tuple[int, bytes]] = ()
) -> bytes:
    """Build the answer to `packet`, with `records` of (type, data) about the queried name."""
    query_id, flags, *_ = _HEADER.unpack_from(packet)
    flags = _RESPONSE | flags & _RECURSION_DESIRED | _RECURSION_AVAILABLE | code
    header = _HEADER.pack(query_id, flags, 1, len(records), 0, bool(question.edns_bytes))
    parts = [header, packet[_HEADER.size : question.end]]
    for kind, data in records:
        fixed = _RECORD.pack(_POINTER_TO_QUESTION, kind, _CLASS_IN, _TTL_S, len(data))
        parts += (fixed, data)
    return b"".join(parts) + _pack_edns(question)


def _pack_edns(question: DnsQuestion) -> bytes:
    """Return the answer's EDNS record if the question had one, else b""."""
    return _OPT.pack(0, OPT, _EDNS_LIMIT_BYTES, 0, 0) if question.edns_bytes else b""


def truncate(response: bytes, question: DnsQuestion) -> bytes:
    """Truncate a local response to the records that fit the client's datagram, and set TC.

    A response that fits is returned unchanged. Some resolvers (musl before 1.2.4) never retry over
    TCP, and use the records they received.
    """
    limit = question.edns_bytes or _UDP_LIMIT_BYTES
    if len(response) <= limit:
        return response
    edns = _pack_edns(question)
    end = question.end
    count = 0
    while (record_bytes := _RECORD.size + _RECORD.unpack_from(response, end)[-1]) + end + len(
        edns
    ) <= limit:
        end = end + record_bytes
        count = count + 1
    query_id, flags, *_ = _HEADER.unpack_from(response)
    header = _HEADER.pack(query_id, flags | _TRUNCATED, 1, count, 0, bool(edns))
    return header + response[_HEADER.size : end] + edns


def build_query(name: str, question: DnsQuestion) -> bytes:
    """Build a new query that has only this name, and the question's type and EDNS size."""
    has_edns = bool(question.edns_bytes)
    header = _HEADER.pack(secrets.randbits(16), _RECURSION_DESIRED, 1, 0, 0, has_edns)
    edns = _OPT.pack(0, OPT, question.edns_bytes, 0, 0) if has_edns else b""
    return header + _encode_dns_name(name) + struct.pack(">HH", question.kind, _CLASS_IN) + edns


def restore_question(response: bytes, packet: bytes, question: DnsQuestion) -> bytes:
    """Give the response to a `build_query` the ID and the spelling of the client's own query."""
    header = packet[:2] + response[2 : _HEADER.size]
    if len(response) < question.end:  # an error need not repeat the question
        return header
    return header + packet[_HEADER.size : question.end] + response[question.end :]


def list_addresses(response: bytes, question: DnsQuestion) -> list[bytes]:
    """Return the data of the A and AAAA records in the answer section, as far as it is complete."""
    addresses = []
    offset = question.end
    with suppress(IndexError, struct.error):
        for _ in range(_HEADER.unpack_from(response)[3]):
            while 0 < response[offset] < 0xC0:  # labels, up to the root or a pointer
                offset += response[offset] + 1
            offset += 2 if response[offset] else 1
            kind, _, _, length = _RECORD_AFTER_NAME.unpack_from(response, offset)
            start = offset + _RECORD_AFTER_NAME.size
            offset = start + length
            if (kind, length) in {(A, 4), (AAAA, 16)} and offset <= len(response):
                addresses.append(response[start:offset])
    return addresses


def build_servfail(packet: bytes, question: DnsQuestion) -> bytes:
    """Build a SERVFAIL answer to the query."""
    return build_response(packet, question, code=SERVFAIL)


def resolve_locally(
    packet: bytes, question: DnsQuestion, names: NameTable, view: DnsView
) -> bytes | None:
    """Answer a query from the containers' names; return None if it must be forwarded upstream.

    If the view doesn't forward, an unknown name gets NXDOMAIN. Virtual addresses take precedence,
    and `view.hosts` is the fallback. A name that exists always gets an answer, an empty one if it
    has no address of the kind asked for: resolvers ask for A and AAAA together and treat a missing
    answer as a failure.
    """
    if question.kind == PTR:
        resolved = names.resolve_reverse(view, _parse_reverse_name(question.name))
        if resolved:
            return build_response(
                packet, question, code=NOERROR, records=[(PTR, _encode_dns_name(resolved))]
            )
    else:
        endpoints = names.resolve(view, question.name)
        pairs = [
            (endpoint.virtual or endpoint.ipv4, endpoint.virtual6 or endpoint.ipv6)
            for endpoint in endpoints
        ]
        addresses = [address for pair in pairs for address in pair] or view.hosts.get(
            question.name.lower()
        )
        if addresses:
            records = _make_records(addresses, question.kind)
            return build_response(packet, question, code=NOERROR, records=records)
    return None if view.forwards else build_response(packet, question, code=NXDOMAIN)


def is_success(response: bytes) -> bool:
    """Return whether an answer says that the name exists."""
    return len(response) >= _HEADER.size and response[3] & 0x0F == NOERROR


def is_failure(response: bytes) -> bool:
    """Return whether an upstream server's answer is SERVFAIL, REFUSED or too short."""
    return len(response) < _HEADER.size or response[3] & 0x0F in {SERVFAIL, REFUSED}


def _make_records(addresses: Iterable[str], kind: int) -> list[tuple[int, bytes]]:
    """Return (type, packed address) for the addresses that fit the query type, shuffled."""
    records = []
    for address in filter(None, addresses):
        record_type = AAAA if ":" in address else A
        if kind in {record_type, ANY}:
            records.append((record_type, ip_address(address).packed))
    random.shuffle(records)  # spreads clients that use only the first record
    return records


def _parse_reverse_name(name: str) -> str:
    """Return the address in a name under in-addr.arpa or ip6.arpa; "" for any other name."""
    lowered = name.lower()
    try:
        if lowered.endswith(".in-addr.arpa"):
            parts = lowered.removesuffix(".in-addr.arpa").split(".")
            return str(ip_address(".".join(reversed(parts))))
        if lowered.endswith(".ip6.arpa"):
            nibbles = lowered.removesuffix(".ip6.arpa").split(".")
            return str(ip_address(bytes.fromhex("".join(reversed(nibbles)))))
    except ValueError:
        pass
    return ""


def _encode_dns_name(name: str) -> bytes:
    """Encode a name in DNS wire format, truncating each label to 63 bytes."""
    labels = [label.encode("latin-1", "replace")[:63] for label in name.split(".")]
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
