"""Idempotency keys that make transactions safe to resend after a lost response.

An idempotency key belongs to one writer and holds the id of its last transaction. Every transaction
compares the key's revision and writes its own id there. A duplicate finds the key changed, reads
its own id, and knows that the first attempt succeeded. A delayed, abandoned attempt cannot take
effect after a later transaction on the same key.

    txn: if the key is unchanged, and <the caller's comparisons> then key := id, <changes>
         else read the key

Several keys allow a writer to have several transactions in flight. In etcd they are under `lane/`.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from msgspec import Struct, field

from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdJson,
    EtcdUnavailable,
    decode_base64,
    encode_base64,
)
from sampan.swarm.store.replica import PREFIX

KEYS_PER_WRITER = 16
COMMIT_TIMEOUT_S = 4.0  # after this, quorum is considered lost
FIRST_ATTEMPT_TIMEOUT_S = 0.6
MAX_ATTEMPT_TIMEOUT_S = 2.0
RETRY_DELAY_S = 0.05
MIN_BYTES_PER_S = 100_000  # etcd's JSON gateway on an overloaded machine


class Transaction(Struct):
    """Comparisons and operations, in the form of etcd's JSON gateway."""

    compare: list[EtcdJson] = field(default_factory=list)
    success: list[EtcdJson] = field(default_factory=list)

    @property
    def size_bytes(self) -> int:
        """Return the total base64 length of the values that the transaction writes."""
        puts = [step["request_put"] for step in self.success if "request_put" in step]
        return sum(len(put["value"]) for put in puts)


class TxnCommitted(Struct, frozen=True):
    revision: int


class TxnConflict(Struct, frozen=True):
    """A comparison failed; nothing was written."""


class _IdempotencyKey(Struct):
    key: str
    revision: int | None = None  # None: must be read first


class IdempotencyKeys:
    """The keys of one writer; only one process at a time may use the name `writer`."""

    def __init__(self, client: EtcdClient, writer: str, prefix: str = PREFIX) -> None:
        self._client = client
        self._free: asyncio.LifoQueue[_IdempotencyKey] = asyncio.LifoQueue()
        for number in range(KEYS_PER_WRITER):
            self._free.put_nowait(_IdempotencyKey(f"{prefix}lane/{writer}/{number}"))

    async def commit(
        self, transaction: Transaction, timeout_s: float = COMMIT_TIMEOUT_S
    ) -> TxnCommitted | TxnConflict:
        """Write a transaction exactly once, retrying until the deadline.

        Waits for a free key, and extends the timeout by the transfer time of the values. Raises
        EtcdUnavailable if the outcome is unknown, and EtcdRejected if nothing was written.
        """
        # Without this allowance, a slow etcd would never finish a large secret or config.
        transfer_s = transaction.size_bytes / MIN_BYTES_PER_S
        deadline = asyncio.get_running_loop().time() + timeout_s + transfer_s
        async with self._acquire_key() as key:
            txn_id = secrets.token_hex(12)
            attempt_s = FIRST_ATTEMPT_TIMEOUT_S
            while True:
                remaining_s = deadline - asyncio.get_running_loop().time()
                limit_s = max(min(attempt_s, remaining_s), 0.01)
                try:
                    outcome = await self._attempt(key, txn_id, transaction, limit_s)
                    if outcome is not None:
                        return outcome
                except EtcdUnavailable:
                    if asyncio.get_running_loop().time() >= deadline:
                        raise
                    attempt_s = min(2 * attempt_s, MAX_ATTEMPT_TIMEOUT_S) + transfer_s
                await asyncio.sleep(RETRY_DELAY_S)

    async def commit_removals(self, transaction: Transaction) -> TxnCommitted | TxnConflict:
        """Send removals once, without an idempotency key: a full etcd accepts only deletes.

        Raises EtcdUnavailable or EtcdRejected.
        """
        body = {"compare": transaction.compare, "success": transaction.success}
        response = await self._client.call("/v3/kv/txn", body, timeout_s=COMMIT_TIMEOUT_S)
        return (
            TxnCommitted(int(response["header"]["revision"]))
            if response.get("succeeded")
            else TxnConflict()
        )

    @asynccontextmanager
    async def _acquire_key(self) -> AsyncIterator[_IdempotencyKey]:
        """Borrow a free key for one write; after a failure its revision counts as unknown."""
        key = await self._free.get()
        try:
            yield key
        except BaseException:
            key.revision = None  # the request may still take effect
            raise
        finally:
            self._free.put_nowait(key)

    async def _attempt(
        self, key: _IdempotencyKey, txn_id: str, transaction: Transaction, timeout_s: float
    ) -> TxnCommitted | TxnConflict | None:
        """Send the transaction once, and update `key.revision`.

        Returns TxnCommitted also if an earlier attempt with `txn_id` succeeded. Returns None if the
        key changed for another reason and the transaction must be resent.
        """
        if key.revision is None:
            key_range = await self._client.call(
                "/v3/kv/range", _make_key_selector(key), timeout_s=timeout_s
            )
            key.revision = _parse_key_state(key_range)[0]
        response = await self._client.call(
            "/v3/kv/txn", _make_request(key, txn_id, transaction), timeout_s=timeout_s
        )
        if response.get("succeeded"):
            key.revision = int(response["header"]["revision"])
            return TxnCommitted(key.revision)
        revision, last_txn_id = _parse_key_state(response["responses"][0]["response_range"])
        # An earlier attempt succeeded, but its response was lost.
        if last_txn_id == txn_id:
            key.revision = revision
            return TxnCommitted(revision)
        if revision != key.revision:
            key.revision = revision
            return None
        return TxnConflict()


def _make_key_selector(key: _IdempotencyKey) -> EtcdJson:
    return {"key": encode_base64(key.key)}


def _parse_key_state(response: EtcdJson) -> tuple[int, str]:
    """Return a key's revision and last transaction id from etcd's response, or (0, "")."""
    for value in response.get("kvs", []):
        return int(value["mod_revision"]), decode_base64(value["value"]).decode()
    return 0, ""


def _make_request(key: _IdempotencyKey, txn_id: str, transaction: Transaction) -> EtcdJson:
    """Wrap the transaction so that it runs only if the key is unchanged, and writes `txn_id`.

    If a comparison fails, the request reads the key instead.
    """
    unchanged = {**_make_key_selector(key), "target": "MOD", "mod_revision": str(key.revision)}
    put_txn_id = {"request_put": {**_make_key_selector(key), "value": encode_base64(txn_id)}}
    return {
        "compare": [unchanged, *transaction.compare],
        "success": [put_txn_id, *transaction.success],
        "failure": [{"request_range": _make_key_selector(key)}],
    }
