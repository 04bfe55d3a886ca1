"""The store on etcd's 3.4 JSON gateway. See interface.Store for the contract.

    /sampan/v1/<kind>/<id>          the object, encrypted (encryption.py)
    /sampan/v1/name/<kind>/<name>   the id that holds the name
    /sampan/v1/lane/<writer>/<n>    an idempotency key

A transaction compares the revision of each object that it changes and each name that it claims, so
only one of two conflicting writes succeeds. Reads use the replica; call `refresh` first to see
other managers' confirmed writes. Without an etcd leader, a write is retried for a few seconds and
then fails. It is never applied twice (idempotency_keys.py), but an in-flight write may still take
effect after the failure, and then appears in the replica.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, suppress

from sampan.errors import Internal
from sampan.lib.go import gotime
from sampan.swarm.concurrency import cancel_all
from sampan.swarm.etcd.client import (
    RESOURCE_EXHAUSTED,
    EtcdClient,
    EtcdJson,
    EtcdRejected,
    EtcdUnavailable,
    encode_base64,
    read_value,
)
from sampan.swarm.store.checks import check_changes, stamp_object
from sampan.swarm.store.encryption import ObjectCipher
from sampan.swarm.store.freshness import RevisionReader
from sampan.swarm.store.idempotency_keys import (
    COMMIT_TIMEOUT_S,
    IdempotencyKeys,
    Transaction,
    TxnCommitted,
    TxnConflict,
)
from sampan.swarm.store.interface import (
    Change,
    Create,
    NoQuorum,
    ObjectMissing,
    ObjectNameTaken,
    OutOfDate,
    Remove,
    StoreCommit,
)
from sampan.swarm.store.replica import PREFIX, Replica, make_key
from sampan.swarm.store.tables import Tables
from sampan.swarm.store.watch import Watchers

MAX_CHANGES = 1000  # three operations each, plus the idempotency key's, in --max-txn-ops 4096
DEFAULT_MAX_TXN_OPS = 128  # etcd's default
ABSENT_KEY = "none"  # a key that never exists
CATCH_UP_TIMEOUT_S = 2.0  # maximum wait for the replica to see other managers' writes


class WriteRefused(Internal):
    """etcd rejected a write because it is too large or the quota is exhausted."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"the swarm's store refused a change: {reason}")


class EtcdStore:
    """The etcd-backed store; use it within `opened`.

    `is_local_member` is false for an external etcd. `describe_outage` returns why the local etcd is
    not running.
    """

    def __init__(
        self,
        client: EtcdClient,
        cipher: ObjectCipher,
        writer: str,
        prefix: str = PREFIX,
        *,
        is_local_member: bool = True,
        describe_outage: Callable[[], str] = lambda: "",
    ) -> None:
        self.max_changes = MAX_CHANGES if is_local_member else (DEFAULT_MAX_TXN_OPS - 1) // 3
        self._cipher = cipher
        self._prefix = prefix
        self._watchers = Watchers()
        self._replica = Replica(
            client, cipher, self._watchers, prefix, is_local_member=is_local_member
        )
        self._idempotency_keys = IdempotencyKeys(client, writer, prefix)
        self._revision_reader = RevisionReader(client, prefix)
        self._client = client
        self._describe_outage = describe_outage

    @asynccontextmanager
    async def opened(self) -> AsyncIterator["EtcdStore"]:
        """Load the replica and keep it current while entered; end all watches on exit.

        Raises EtcdUnavailable, EtcdRejected.
        """
        await self._catch_up()
        replica_task = asyncio.ensure_future(self._replica.run())
        try:
            yield self
        finally:
            await cancel_all([replica_task])
            self._watchers.close()

    @property
    def tables(self) -> Tables:
        return self._replica.tables

    async def refresh(self) -> None:
        """Wait up to 2 s until the replica has all confirmed changes; give up silently."""
        with suppress(NoQuorum):
            await self._wait_for_revision(
                await self._revision_reader.fetch_revision(), CATCH_UP_TIMEOUT_S
            )

    def watch(self) -> AbstractContextManager[AsyncIterator[StoreCommit]]:
        return self._watchers.watch()

    async def apply(self, *changes: Change) -> int:
        """Commit the changes atomically, and return the revision once the replica has it.

        Without changes, returns the current revision. Raises OutOfDate, ObjectMissing or
        ObjectNameTaken on a conflict, and WriteRefused if etcd rejects the write. After NoQuorum,
        the write may still have taken effect.
        """
        check_changes(self.tables, changes)
        if not changes:
            return self.tables.revision
        try:
            outcome = await self._commit(changes)
        except EtcdUnavailable as error:
            raise NoQuorum(self._describe_outage()) from error
        except EtcdRejected as error:
            raise WriteRefused(error.message) from error
        if isinstance(outcome, TxnCommitted):
            await self._wait_for_revision(outcome.revision, COMMIT_TIMEOUT_S)
            return outcome.revision
        responses = await self._read_conflict_keys(changes)
        with suppress(NoQuorum):  # so that a retry sees the conflicting write
            await self._wait_for_revision(max(map(_read_revision, responses)), CATCH_UP_TIMEOUT_S)
        raise _make_conflict_error(changes, responses)

    async def _commit(self, changes: Sequence[Change]) -> TxnCommitted | TxnConflict:
        """Write the changes once; removals work even in a full etcd.

        Raises EtcdUnavailable or EtcdRejected.
        """
        transaction = self._make_transaction(changes)
        try:
            return await self._idempotency_keys.commit(transaction)
        except EtcdRejected as error:
            if error.code != RESOURCE_EXHAUSTED or not all(
                isinstance(change, Remove) for change in changes
            ):
                raise
        return await self._idempotency_keys.commit_removals(transaction)

    async def _read_conflict_keys(self, changes: Sequence[Change]) -> list[EtcdJson]:
        """Read the object's key and the name's key of each change in a refused transaction.

        Returns two range responses per change, in that order. Raises NoQuorum.
        """
        reads = []
        for change in changes:
            item = change.item
            has_name = item.unique_name is not None and not isinstance(change, Remove)
            absent_key = self._prefix + ABSENT_KEY
            name_key = (
                self._make_name_key(item.KIND, item.unique_name or "") if has_name else absent_key
            )
            reads.append({"key": encode_base64(make_key(item, self._prefix)), "keys_only": True})
            reads.append({"key": encode_base64(name_key)})
        body = {"success": [{"request_range": read} for read in reads]}
        try:
            result = await self._client.call("/v3/kv/txn", body)
        except EtcdUnavailable as error:
            raise NoQuorum(self._describe_outage()) from error
        return [response["response_range"] for response in result["responses"]]

    async def _wait_for_revision(self, revision: int, timeout_s: float) -> None:
        """Wait until the replica has `revision`. Raises NoQuorum on timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._replica.wait_for_revision(revision)
        except TimeoutError:
            raise NoQuorum(self._describe_outage()) from None

    async def _catch_up(self) -> None:
        """Let the local member catch up with the quorum if possible, then load the replica."""
        with suppress(EtcdUnavailable):
            query = {"key": encode_base64(self._prefix), "count_only": True}
            await self._client.call("/v3/kv/range", query, timeout_s=COMMIT_TIMEOUT_S)
        await self._replica.load()

    def _make_transaction(self, changes: Sequence[Change]) -> Transaction:
        """Build the etcd transaction: revision checks, timestamped encrypted values and names."""
        transaction = Transaction()
        now_ns = gotime.now_ns()
        for change in changes:
            item = change.item
            key = make_key(item, self._prefix)
            version = 0 if isinstance(change, Create) else item.version
            transaction.compare.append(_compare_revision(key, version))
            if isinstance(change, Remove):
                transaction.success.append(_make_delete_request(key))
            else:
                stored = stamp_object(item, 0, now_ns, is_new=isinstance(change, Create))
                transaction.success.append(
                    _make_put_request(key, self._cipher.encrypt(key, stored))
                )
            self._add_name_operations(transaction, change)
        return transaction

    def _add_name_operations(self, transaction: Transaction, change: Change) -> None:
        """Add operations to `transaction` that release the old name and claim the new name."""
        item = change.item
        old = self.tables.find(type(item), item.id)
        old_name = None if old is None else old.unique_name
        new_name = None if isinstance(change, Remove) else item.unique_name
        if old_name is not None and old_name != new_name:
            transaction.success.append(
                _make_delete_request(self._make_name_key(item.KIND, old_name))
            )
        if new_name is not None and old_name != new_name:
            key = self._make_name_key(item.KIND, new_name)
            transaction.compare.append(_compare_revision(key, 0))
            transaction.success.append(_make_put_request(key, item.id.encode()))

    def _make_name_key(self, kind: str, name: str) -> str:
        return f"{self._prefix}name/{kind}/{name}"


def _make_conflict_error(changes: Sequence[Change], responses: Sequence[EtcdJson]) -> Exception:
    """Return the error for a failed transaction; `responses` alternate object and name."""
    for change, object_range, name_range in zip(
        changes, responses[::2], responses[1::2], strict=True
    ):
        item = change.item
        stored_revision = _read_revision(object_range)
        if isinstance(change, Create):
            if stored_revision:
                return OutOfDate()
        elif not stored_revision:
            return ObjectMissing(item.KIND, item.id)
        elif stored_revision != item.version:
            return OutOfDate()
        if read_value(name_range) not in {"", item.id}:
            return ObjectNameTaken(item.KIND, item.unique_name or "")
    return OutOfDate()


def _read_revision(response: EtcdJson) -> int:
    """Return the latest modification revision among the keys of an etcd range response, or 0."""
    return max((int(value["mod_revision"]) for value in response.get("kvs", [])), default=0)


def _compare_revision(key: str, revision: int) -> EtcdJson:
    """Build etcd's condition that the key was last modified at `revision` (0: absent)."""
    return {"key": encode_base64(key), "target": "MOD", "mod_revision": str(revision)}


def _make_put_request(key: str, value: bytes) -> EtcdJson:
    return {"request_put": {"key": encode_base64(key), "value": encode_base64(value)}}


def _make_delete_request(key: str) -> EtcdJson:
    return {"request_delete_range": {"key": encode_base64(key)}}
