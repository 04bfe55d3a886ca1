"""Observe the TCP segments of a network namespace through a packet socket."""

import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.linux.namespaces import enter_netns_at

_ALL_PACKETS = 3  # ETH_P_ALL
_SYN = b"\x02"  # TCP's flags
_MAX_PACKETS_PER_POLL = 2000


class TcpSegment(Struct, frozen=True):
    interface: str
    source_port: int
    destination_port: int
    is_syn: bool
    payload_start: bytes
    payload_bytes: int
    addresses: tuple[bytes, ...] = ()  # source and destination, packed


def open_tap(netns: Path) -> socket.socket:
    """Open a socket that receives a copy of each packet of a network namespace."""
    with enter_netns_at(netns):
        return socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ALL_PACKETS))


def read_segments(tap: socket.socket) -> Iterator[TcpSegment]:
    """Yield the TCP segments among the packets received so far, reading at most 2000 packets.

    Doesn't block. Only the first 128 bytes of each packet are read.
    """
    with suppress(BlockingIOError):
        for _ in range(_MAX_PACKETS_PER_POLL):
            packet, (interface, *_) = tap.recvfrom(128, socket.MSG_DONTWAIT)
            if len(packet) < 40:
                continue
            if packet[0] >> 4 == 4:
                protocol = packet[9]
                addresses = packet[12:16], packet[16:20]
                start = (packet[0] & 15) * 4
                tcp_bytes = int.from_bytes(packet[2:4]) - start
            else:
                protocol = packet[6]
                addresses = packet[8:24], packet[24:40]
                start = 40
                tcp_bytes = int.from_bytes(packet[4:6])
            tcp = packet[start:]
            if len(tcp) >= 20 and protocol == socket.IPPROTO_TCP:
                header_bytes = (tcp[12] >> 4) * 4
                yield TcpSegment(
                    interface=interface,
                    source_port=int.from_bytes(tcp[:2]),
                    destination_port=int.from_bytes(tcp[2:4]),
                    is_syn=tcp[13:14] == _SYN,
                    payload_start=tcp[header_bytes:],
                    payload_bytes=tcp_bytes - header_bytes,
                    addresses=addresses,
                )
