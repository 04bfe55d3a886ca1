"""Serve cached DNS responses to the container while the daemon is down.

The DNS server runs in the daemon. With each response about another container, it also sends the
monitor its UDP socket and its own pidfd (`share_dns_response`). When the daemon exits, the monitor
reads the socket and serves cached responses until their TTL expires. The next daemon opens a new
socket, which replaces the old one with its first response.
"""

from __future__ import annotations

import _socket
import os
import time

from sampan.runtime.monitor.loop import READ, Loop

TTL_S = 600  # of every DNS response about a container
MAX_CACHED_RESPONSES = 64
_MAX_PACKET_BYTES = 4096
_HEADER_BYTES = 12
_SERVFAIL = b"\x81\x82\0\1\0\0\0\0\0\0"  # a header without its id


def _get_question(packet: bytes) -> bytes:
    """Return the cache key shared by a query and its response: EDNS, name, type, class."""
    return packet[_HEADER_BYTES - 1 : packet.find(b"\0", _HEADER_BYTES) + 5]


class MonitorDnsCache:
    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._responses: dict[bytes, tuple[float, bytes]] = {}  # by question; the oldest first
        self._udp: _socket.socket | None = None
        self._daemon_pidfd = -1

    def receive(self, client: _socket.socket) -> None:
        """Read a DNS response and two descriptors from the client, once it is readable."""
        self._loop.watch(client.fileno(), READ, lambda _: self._read_response(client))

    def close(self) -> None:
        """Close the socket, which would keep the container's network namespace alive."""
        if self._udp:
            self._loop.forget(self._udp.fileno())
            self._loop.forget(self._daemon_pidfd)
            self._udp.close()
            os.close(self._daemon_pidfd)
            self._udp = None

    def _read_response(self, client: _socket.socket) -> None:
        """Cache the client's DNS response, adopt its two descriptors, and close the client.

        The descriptors replace the previous ones; without both, nothing is cached. Only the newest
        64 responses are kept.
        """
        self._loop.forget(client.fileno())
        try:
            space = _socket.CMSG_SPACE(8)
            response, ancillary, _, _ = client.recvmsg(
                _MAX_PACKET_BYTES, space, _socket.MSG_CMSG_CLOEXEC
            )
        finally:
            client.close()
        fds = memoryview(ancillary[0][2] if ancillary else b"").cast("i")
        if len(fds) != 2:  # the daemon was killed, or we have too many files open
            for fd in fds:
                os.close(fd)
            return
        self.close()
        udp = self._udp = _socket.socket(fileno=fds[0])
        self._daemon_pidfd = fds[1]
        self._loop.watch(self._daemon_pidfd, READ, lambda _: self._start_serving(udp))
        self._responses.pop(question := _get_question(response), None)
        self._responses[question] = time.monotonic() + TTL_S, response
        if len(self._responses) > MAX_CACHED_RESPONSES:
            del self._responses[next(iter(self._responses))]

    def _start_serving(self, udp: _socket.socket) -> None:
        """Start answering queries, now that the daemon has exited."""
        self._loop.forget(self._daemon_pidfd)
        self._loop.watch(udp.fileno(), READ, lambda _: self._handle_query(udp))

    def _handle_query(self, udp: _socket.socket) -> None:
        """Answer one query from the cache, or with SERVFAIL so that the client does not wait."""
        try:
            query, client = udp.recvfrom(_MAX_PACKET_BYTES)
            question = _get_question(query)
            expires_s, response = self._responses.get(question, (0.0, b""))
            body = response[2:] if time.monotonic() < expires_s else _SERVFAIL + question[1:]
            udp.sendto(query[:2] + body, client)
        except OSError:  # an ICMP error for an earlier response
            return
