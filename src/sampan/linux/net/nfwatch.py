"""Watch the nftables ruleset for changes, through the kernel's multicast group.

A `RulesetWatch` is a non-blocking socket: wait until `fileno()` is readable, then `drain` returns
what others have changed. Transactions of the thread `own_thread` are ignored: a notification
carries the id of the committing thread, as seen from the host's initial PID namespace. In a
container that id is unknown, so the watch learns it from a probe transaction.

Message types are from <linux/netfilter/nf_tables.h>.
"""

import errno
import os
import secrets
from collections.abc import Iterator

from msgspec import Struct

from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfchains import add_table, delete_table
from sampan.linux.net.rtmessages import attributes, split_messages

_NEWGEN = 15  # NFT_MSG_NEWGEN: the end of a transaction
_TABLE_NAME = 1  # the same number in every kind of message
_GEN_PROC_PID = 2
_BUFFER_BYTES = 1 << 18
_STRUCTURAL_CHANGES = frozenset(
    {nf.DELETE_TABLE, nf.NEW_CHAIN, nf.DELETE_CHAIN, nf.NEW_RULE, nf.DELETE_RULE}
)
_INITIAL_PID_NAMESPACE = 0xEFFFFFFC  # PROC_PID_INIT_INO of <linux/proc_ns.h>


class RulesetChange(Struct, frozen=True):
    """The `tables` that others changed; in `restructured_tables`, chains or rules changed."""

    tables: frozenset[str] = frozenset()
    restructured_tables: frozenset[str] = frozenset()
    overflowed: bool = False  # notifications were lost: anything may have changed


class RulesetWatch:
    """A subscription to the ruleset of the creating thread's network namespace.

    It ignores the changes of `own_thread`.
    """

    def __init__(self, own_thread: int) -> None:
        self._socket = nf.subscribe()
        self._pending: list[tuple[int, str]] = []
        self._own_thread = own_thread
        if not _is_initial_pid_namespace():
            try:
                self._own_thread = self._probe_thread_id()
            except BaseException:
                self.close()
                raise

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def _probe_thread_id(self) -> int:
        """Commit a uniquely named temporary table, and return the thread id in its notification."""
        name = f"probe_{secrets.token_hex(8)}"
        nf.commit([add_table("ip", name), delete_table("ip", name)])
        tables: set[str] = set()
        while True:  # the kernel has queued the notifications before `commit` returned
            for kind, attribute_map in _split_notifications(self._socket.recv(_BUFFER_BYTES)):
                if kind != _NEWGEN:
                    tables.add(nf.read_text(attribute_map, _TABLE_NAME))
                elif name in tables:
                    return _read_committer_pid(attribute_map)

    def drain(self) -> RulesetChange:
        """Return the changes that others committed since the last call, without blocking.

        Sets `overflowed` if the socket's buffer overflowed; raises any other OSError.
        """
        tables: set[str] = set()
        restructured: set[str] = set()
        overflowed = False
        while True:
            try:
                data = self._socket.recv(_BUFFER_BYTES)
            except BlockingIOError:
                return RulesetChange(frozenset(tables), frozenset(restructured), overflowed)
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                overflowed = True
                continue
            for kind, table in self._parse_foreign(data):
                tables.add(table)
                if kind in _STRUCTURAL_CHANGES:
                    restructured.add(table)

    def _parse_foreign(self, data: bytes) -> Iterator[tuple[int, str]]:
        """Yield type and table of each change that another thread or program committed.

        Changes are buffered across calls until their transaction's end arrives.
        """
        for kind, attribute_map in _split_notifications(data):
            if kind != _NEWGEN:
                self._pending.append((kind, nf.read_text(attribute_map, _TABLE_NAME)))
                continue
            if _read_committer_pid(attribute_map) != self._own_thread:
                yield from self._pending
            self._pending = []


def _is_initial_pid_namespace() -> bool:
    """Return whether this process is in the machine's initial PID namespace."""
    return os.stat("/proc/self/ns/pid").st_ino == _INITIAL_PID_NAMESPACE  # noqa: PTH116 - a magic link


def _read_committer_pid(attribute_map: dict[int, bytes]) -> int:
    """Return the pid that changed the ruleset, from a notification's attributes, or 0."""
    return int.from_bytes(attribute_map.get(_GEN_PROC_PID, b""))


def _split_notifications(data: bytes) -> Iterator[tuple[int, dict[int, bytes]]]:
    """Yield the type and the attributes of each nftables message in a netlink datagram."""
    for kind, _, _, body in split_messages(data):
        if kind >> 8 == nf.SUBSYSTEM:
            yield kind & 0xFF, dict(attributes(body, nf.NFGENMSG_BYTES))
