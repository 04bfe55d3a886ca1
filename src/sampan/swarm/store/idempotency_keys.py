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

from sampan.swarm.etcd.client import Answer, EtcdClient, EtcdSilent, decode_base64, encode_base64
from sampan.swarm.store.replica import PREFIX

LANES = 16
PATIENCE_S = 4.0  # after this, quorum is considered lost
FIRST_ATTEMPT_S = 0.6
LONGEST_ATTEMPT_S = 2.0
PAUSE_S = 0.05
SLOWEST_BYTES_PER_S = 100_000  # etcd's JSON gateway on an overloaded machine


class Transaction(Struct):
    """Comparisons and operations, in the form of etcd's JSON gateway."""

    compare: list[Answer] = field(default_factory=list)
    success: list[Answer] = field(default_factory=list)

    @property
    def size_bytes(self) -> int:
        """The size of the values that the transaction writes."""
        puts = [step["request_put"] for step in self.success if "request_put" in step]
        return sum(len(put["value"]) for put in puts)


class Done(Struct, frozen=True):
    revision: int


class Lost(Struct, frozen=True):
    """A comparison failed; nothing was written."""


class _Lane(Struct):
    key: str
    revision: int | None = None  # None: must be read first


class Lanes:
    """The keys of one writer; only one process at a time may use the name `writer`."""

    def __init__(self, client: EtcdClient, writer: str, prefix: str = PREFIX) -> None:
        self._client = client
        self._free: asyncio.LifoQueue[_Lane] = asyncio.LifoQueue()
        for number in range(LANES):
            self._free.put_nowait(_Lane(f"{prefix}lane/{writer}/{number}"))

    async def commit(self, transaction: Transaction, patience_s: float = PATIENCE_S) -> Done | Lost:
        """Write a transaction exactly once, retrying until the deadline.

        Raises EtcdSilent if the outcome is unknown, and EtcdRefused if nothing was written.
        """
        # Without this allowance, a slow etcd would never finish a large secret or config.
        transfer_s = transaction.size_bytes / SLOWEST_BYTES_PER_S
        deadline = asyncio.get_running_loop().time() + patience_s + transfer_s
        async with self._take() as lane:
            number = secrets.token_hex(12)
            attempt_s = FIRST_ATTEMPT_S
            while True:
                left_s = deadline - asyncio.get_running_loop().time()
                limit_s = max(min(attempt_s, left_s), 0.01)
                try:
                    outcome = await self._attempt(lane, number, transaction, limit_s)
                    if outcome is not None:
                        return outcome
                except EtcdSilent:
                    if asyncio.get_running_loop().time() >= deadline:
                        raise
                    attempt_s = min(2 * attempt_s, LONGEST_ATTEMPT_S) + transfer_s
                await asyncio.sleep(PAUSE_S)

    async def commit_removals(self, transaction: Transaction) -> Done | Lost:
        """Send removals once, without an idempotency key: a full etcd accepts only deletes.

        Raises EtcdSilent or EtcdRefused.
        """
        body = {"compare": transaction.compare, "success": transaction.success}
        answer = await self._client.call("/v3/kv/txn", body, timeout_s=PATIENCE_S)
        return Done(int(answer["header"]["revision"])) if answer.get("succeeded") else Lost()

    @asynccontextmanager
    async def _take(self) -> AsyncIterator[_Lane]:
        """Borrow a free key for one write; after a failure its revision counts as unknown."""
        lane = await self._free.get()
        try:
            yield lane
        except BaseException:
            lane.revision = None  # the request may still take effect
            raise
        finally:
            self._free.put_nowait(lane)

    async def _attempt(
        self, lane: _Lane, number: str, transaction: Transaction, limit_s: float
    ) -> Done | Lost | None:
        """Send the transaction once. Return None if the key changed and it must be resent."""
        if lane.revision is None:
            read = await self._client.call("/v3/kv/range", _make_key(lane), timeout_s=limit_s)
            lane.revision = _read_lane(read)[0]
        answer = await self._client.call(
            "/v3/kv/txn", _make_request(lane, number, transaction), timeout_s=limit_s
        )
        if answer.get("succeeded"):
            lane.revision = int(answer["header"]["revision"])
            return Done(lane.revision)
        revision, holder = _read_lane(answer["responses"][0]["response_range"])
        # An earlier attempt succeeded, but its response was lost.
        if holder == number:
            lane.revision = revision
            return Done(revision)
        if revision != lane.revision:
            lane.revision = revision
            return None
        return Lost()


def _make_key(lane: _Lane) -> Answer:
    return {"key": encode_base64(lane.key)}


def _read_lane(read: Answer) -> tuple[int, str]:
    """Return a key's revision and last transaction id from etcd's response, or (0, "")."""
    for value in read.get("kvs", []):
        return int(value["mod_revision"]), decode_base64(value["value"]).decode()
    return 0, ""


def _make_request(lane: _Lane, number: str, transaction: Transaction) -> Answer:
    """Wrap the transaction so that it runs only if the key is unchanged, and writes `txn_id`."""
    unchanged = {**_make_key(lane), "target": "MOD", "mod_revision": str(lane.revision)}
    mark = {"request_put": {**_make_key(lane), "value": encode_base64(number)}}
    return {
        "compare": [unchanged, *transaction.compare],
        "success": [mark, *transaction.success],
        "failure": [{"request_range": _make_key(lane)}],
    }
