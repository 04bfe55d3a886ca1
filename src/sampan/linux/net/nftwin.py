"""Run nftables commands without letting libnftables see other programs' tables.

Before most commands libnftables reads the sets of all tables in its network namespace. That is slow
with thousands of foreign rules, and version 1.0 crashes on tables that 1.1 wrote. But it is the
only compiler from nft's language to netlink messages, and it has no call that returns them.

So the commands run twice:

    1. libnftables runs them in a private, empty network namespace, the "twin". Only our own tables
       exist there.
    2. The kernel reports each change in the twin with a notification, which has the format of the
       request that makes this change. These notifications are the compiled commands.
    3. We strip the twin's handles from them, and send them to the real namespace as one
       transaction.

The twin must have the same tables as the real namespace, so all changes go through one `NftTwin`,
from one thread at a time. Commands may add anything, but delete only elements and whole tables: a
rule is deleted by its handle, which differs between the namespaces.
"""

from collections.abc import Iterator
from typing import Self

from sampan.linux import namespaces
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nfmessages import NftMessage
from sampan.linux.net.nft import Nft, RulesetRejected
from sampan.linux.net.rtmessages import CREATE, NetlinkError, attr, attributes, split_messages

# The attributes (NFTA_*) to keep of each notification type; the others are the twin's own handles
_KEPT_ATTRIBUTES = {
    nf.NEW_TABLE: {1, 2, 6},  # name, flags, user data
    nf.DELETE_TABLE: {1},
    nf.NEW_CHAIN: {1, 3, 4, 5, 7, 10, 12},  # table, name, hook, policy, type, flags, user data
    nf.NEW_RULE: {1, 2, 4, 5, 7},  # table, chain, expressions, compat, user data
    # table, name, flags, key, data, policy, description, timeouts, user data, objects, statements
    nf.NEW_SET: {1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13, 15, 17, 18},
    nf.NEW_ELEMENTS: {1, 2, 3},
    nf.DELETE_ELEMENTS: {1, 2, 3},
    nf.NEW_OBJECT: {1, 2, 3, 4},  # table, name, type, data
}
_SET_ID = 10


class NftTwin:
    """A private namespace that compiles nftables commands; it must be closed."""

    def __init__(self) -> None:
        with namespaces.enter_new_netns():
            self._nft = Nft()
            self._notifications = nf.subscribe()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def close(self) -> None:
        self._nft.close()
        self._notifications.close()

    def run(self, commands: str) -> None:
        """Apply the commands to the twin, then to the real namespace, all or none.

        Raises RulesetRejected; the twin is not reverted if only the real namespace rejects them.
        """
        changes = self.translate(commands)
        try:
            nf.commit(changes)
        except NetlinkError as error:
            raise RulesetRejected(str(error.strerror)) from error

    def translate(self, commands: str) -> list[NftMessage]:
        """Apply the commands to the twin alone; return the messages. Raises RulesetRejected."""
        self._nft.run(commands)
        return [
            change
            for kind, body in self._read_notifications()
            for change in _make_requests(kind, body)
        ]

    def _read_notifications(self) -> Iterator[tuple[int, bytes]]:
        """Yield type and body of the notifications that the last commands caused in the twin.

        Raises RulesetRejected if notifications were lost.
        """
        while True:
            try:
                data = self._notifications.recv(1 << 20)
            except BlockingIOError:
                return
            except OSError as error:
                raise RulesetRejected(f"notices were lost: {error.strerror}") from error
            for kind, _, _, body in split_messages(data):
                yield kind & 0xFF, body


def _make_requests(kind: int, body: bytes) -> Iterator[NftMessage]:
    """Yield the messages that repeat a notification's change, without the twin's handles.

    Types outside `_KEPT_ATTRIBUTES` yield nothing. A table is added before it is deleted, so that
    deleting a missing table succeeds.
    """
    # Objects deleted with their table, and the end of the transaction.
    if kind not in _KEPT_ATTRIBUTES:
        return
    family = body[0]
    data = body[nf.NFGENMSG_BYTES :]
    attrs = b"".join(
        attr(*attribute) for attribute in attributes(data) if attribute[0] in _KEPT_ATTRIBUTES[kind]
    )
    if kind == nf.DELETE_TABLE:  # add it first, so that deleting a missing table succeeds
        yield NftMessage(nf.NEW_TABLE, family, attrs, CREATE)
        yield NftMessage(kind, family, attrs)
    elif kind == nf.DELETE_ELEMENTS:
        yield NftMessage(kind, family, attrs)
    elif kind == nf.NEW_SET:
        yield NftMessage(kind, family, attrs + nf.be32(_SET_ID, 1), CREATE)
    else:
        yield NftMessage(kind, family, attrs, CREATE | (nf.APPEND if kind == nf.NEW_RULE else 0))
