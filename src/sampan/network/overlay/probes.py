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
from sampan.network.overlay.failure_detector import Silence

log = logging.getLogger(__name__)

PERIOD_S = 1.0
LONE_PERIOD_S = 4.0  # without other nodes
AT_ONCE = 64  # in a larger swarm each node is probed less often

_ECHO = 8
_REPLY = 0
_HEADER = struct.Struct("!BBHHH")  # type, code, checksum, identifier, number


class NodeWatch:
    """Probes the other nodes.

    `nodes` returns their addresses by VTEP, `run_in_sandbox` calls a function in the ingress
    sandbox, and `on_change` receives the unreachable nodes after each change.
    """

    def __init__(
        self,
        *,
        nodes: Callable[[], Mapping[str, str]],
        inside: Callable[[Callable[[], None]], Awaitable[None]],
        tell: Callable[[frozenset[str]], Awaitable[object]],
    ) -> None:
        self._nodes = nodes
        self._inside = inside
        self._door: socket.socket | None = None  # open for one round
        self._tell = tell
        self._silence = Silence()
        self._next = 0
        self._trouble = ""  # the last error logged

    async def run(self) -> None:
        """Probe the nodes once a period, until cancelled."""
        await self._tell(self._silence.silent)  # reset the state of an earlier run
        while True:
            nodes = self._nodes()
            asked = self._choose_next(nodes)
            answered = await self._ask(asked) if asked else None
            before = self._silence.silent
            if answered is None:
                await asyncio.sleep(PERIOD_S if nodes or before else LONE_PERIOD_S)
                self._silence.keep(())  # rely on the managers alone
            else:
                self._silence.keep(nodes)
                self._silence.note(asked, answered)
            if self._silence.silent != before:
                await self._tell(self._silence.silent)

    async def _ask(self, nodes: Mapping[str, str]) -> set[str] | None:
        """Return the VTEPs that answer a probe; None if probing failed, which is logged."""
        try:
            await self._inside(self._open)
            return None if self._door is None else await ask(self._door, nodes)
        except (OSError, SampanError) as error:  # e.g. no raw sockets, or no namespace
            if str(error) != self._trouble:
                log.warning(fields("overlay.nobody_asked", why=error))
            self._trouble = str(error)
            return None
        finally:
            if self._door is not None:
                self._door.close()
                self._door = None

    def _open(self) -> None:
        """Open the raw socket; runs on the networking thread, inside the ingress sandbox."""
        self._door = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        self._door.setblocking(False)

    def _choose_next(self, nodes: Mapping[str, str]) -> dict[str, str]:
        """Return the next batch of nodes to probe, round-robin."""
        if len(nodes) <= AT_ONCE:
            return dict(nodes)
        ordered = sorted(nodes.items())
        first = self._next % len(ordered)
        self._next = first + AT_ONCE
        return dict([*ordered, *ordered][first : first + AT_ONCE])


async def ask(door: socket.socket, nodes: Mapping[str, str]) -> set[str]:
    """Ping each node, wait one period, and return the VTEPs that answered."""
    token = secrets.token_bytes(16)
    ends = {address: end for end, address in nodes.items()}
    for address in ends:
        # a missing route or a full buffer counts as a missed probe
        with suppress(OSError):
            door.sendto(make_echo_request(token), (address, 0))
    await asyncio.sleep(PERIOD_S)
    answered: set[str] = set()
    while True:
        try:
            packet, sender = door.recvfrom(2048)
        except BlockingIOError:
            return answered
        except OSError as error:
            if error.errno in {errno.EHOSTUNREACH, errno.ENETUNREACH}:
                continue  # an ICMP error for one of the probes
            return answered
        if _is_reply(packet, token) and sender[0] in ends:
            answered.add(ends[sender[0]])


def make_echo_request(token: bytes) -> bytes:
    identifier = int.from_bytes(token[:2], "big")
    bare = _HEADER.pack(_ECHO, 0, 0, identifier, 1) + token
    return _HEADER.pack(_ECHO, 0, _compute_checksum(bare), identifier, 1) + token


def _is_reply(packet: bytes, token: bytes) -> bool:
    """Return whether the IP packet is an echo reply that carries `token`."""
    begin = (packet[0] & 15) * 4
    return packet[begin : begin + 1] == bytes([_REPLY]) and packet[begin + 8 :] == token


def _compute_checksum(message: bytes) -> int:
    words: Sequence[Any] = struct.unpack(f"!{len(message) // 2}H", message)
    total = sum(words)
    total = (total & 0xFFFF) + (total >> 16)
    return ~(total + (total >> 16)) & 0xFFFF
