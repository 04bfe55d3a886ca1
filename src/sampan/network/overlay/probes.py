"""Probe the swarm's other nodes with one echo request a second from the ingress sandbox.

The probes go through the same tunnels as the containers' traffic, so they test the right path and
need no further firewall rule. The other node's kernel answers, also while its daemon is down.
"""

import asyncio
import errno
import logging
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.network.overlay.failure_detector import FailureDetector

log = logging.getLogger(__name__)

PROBE_INTERVAL_S = 1.0
IDLE_INTERVAL_S = 4.0  # without other nodes
MAX_PROBES_PER_ROUND = 64  # in a larger swarm each node is probed less often

_ECHO = 8
_REPLY = 0
_HEADER = struct.Struct("!BBHHH")  # type, code, checksum, identifier, number


class NodeProber:
    """Probes the other nodes.

    `nodes` returns their addresses by VTEP, `run_in_sandbox` calls a function in the ingress
    sandbox, and `on_change` receives the unreachable nodes after each change.
    """

    def __init__(
        self,
        *,
        nodes: Callable[[], Mapping[str, str]],
        run_in_sandbox: Callable[[Callable[[], None]], Awaitable[None]],
        on_change: Callable[[frozenset[str]], Awaitable[object]],
    ) -> None:
        self._nodes = nodes
        self._run_in_sandbox = run_in_sandbox
        self._socket: socket.socket | None = None  # open for one round
        self._on_change = on_change
        self._detector = FailureDetector()
        self._next = 0
        self._last_error = ""  # the last error logged

    async def run(self) -> None:
        """Probe the nodes once a period, until cancelled.

        Calls `on_change` at the start and after each change. If probing is impossible, all nodes
        count as reachable.
        """
        await self._on_change(self._detector.unreachable)  # reset the state of an earlier run
        while True:
            nodes = self._nodes()
            batch = self._choose_next(nodes)
            answered = await self._probe(batch) if batch else None
            before = self._detector.unreachable
            if answered is None:
                await asyncio.sleep(PROBE_INTERVAL_S if nodes or before else IDLE_INTERVAL_S)
                self._detector.retain(())  # rely on the managers alone
            else:
                self._detector.retain(nodes)
                self._detector.record_round(batch, answered)
            if self._detector.unreachable != before:
                await self._on_change(self._detector.unreachable)

    async def _probe(self, nodes: Mapping[str, str]) -> set[str] | None:
        """Return the VTEPs that answer a probe; None without a sandbox or if probing failed.

        A failure is logged unless it repeats the last one.
        """
        try:
            await self._run_in_sandbox(self._open_socket)
            return None if self._socket is None else await ping_nodes(self._socket, nodes)
        except (OSError, SampanError) as error:  # e.g. no raw sockets, or no namespace
            if str(error) != self._last_error:
                log.warning(fields("overlay.nobody_asked", why=error))
            self._last_error = str(error)
            return None
        finally:
            if self._socket is not None:
                self._socket.close()
                self._socket = None

    def _open_socket(self) -> None:
        """Open the raw socket; runs on the networking thread, inside the ingress sandbox."""
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        self._socket.setblocking(False)

    def _choose_next(self, nodes: Mapping[str, str]) -> dict[str, str]:
        """Return the next batch of at most `MAX_PROBES_PER_ROUND` nodes to probe, round-robin."""
        if len(nodes) <= MAX_PROBES_PER_ROUND:
            return dict(nodes)
        ordered = sorted(nodes.items())
        first = self._next % len(ordered)
        self._next = first + MAX_PROBES_PER_ROUND
        return dict([*ordered, *ordered][first : first + MAX_PROBES_PER_ROUND])


async def ping_nodes(sock: socket.socket, nodes: Mapping[str, str]) -> set[str]:
    """Ping each node, wait `PROBE_INTERVAL_S`, and return the VTEPs that answered.

    `nodes` maps VTEPs to addresses. Socket errors count as missed probes.
    """
    token = secrets.token_bytes(16)
    vteps = {address: vtep for vtep, address in nodes.items()}
    for address in vteps:
        # a missing route or a full buffer counts as a missed probe
        with suppress(OSError):
            sock.sendto(make_echo_request(token), (address, 0))
    await asyncio.sleep(PROBE_INTERVAL_S)
    answered: set[str] = set()
    while True:
        try:
            packet, sender = sock.recvfrom(2048)
        except BlockingIOError:
            return answered
        except OSError as error:
            if error.errno in {errno.EHOSTUNREACH, errno.ENETUNREACH}:
                continue  # an ICMP error for one of the probes
            return answered
        if _is_reply(packet, token) and sender[0] in vteps:
            answered.add(vteps[sender[0]])


def make_echo_request(token: bytes) -> bytes:
    """Return an ICMP echo request that carries `token`, whose first two bytes are also its ID."""
    identifier = int.from_bytes(token[:2], "big")
    unsummed = _HEADER.pack(_ECHO, 0, 0, identifier, 1) + token
    return _HEADER.pack(_ECHO, 0, _compute_checksum(unsummed), identifier, 1) + token


def _is_reply(packet: bytes, token: bytes) -> bool:
    """Return whether the IP packet is an echo reply that carries `token`."""
    icmp_offset = (packet[0] & 15) * 4
    return (
        packet[icmp_offset : icmp_offset + 1] == bytes([_REPLY])
        and packet[icmp_offset + 8 :] == token
    )


def _compute_checksum(message: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of a message of even length."""
    words: Sequence[Any] = struct.unpack(f"!{len(message) // 2}H", message)
    total = sum(words)
    total = (total & 0xFFFF) + (total >> 16)
    return ~(total + (total >> 16)) & 0xFFFF
