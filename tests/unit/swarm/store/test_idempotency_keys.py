"""Exactly once, whatever of the conversation with etcd gets lost."""

import asyncio

import pytest

from sampan.swarm.etcd.client import EtcdUnavailable
from sampan.swarm.store.idempotency_keys import (
    IdempotencyKeys,
    Transaction,
    TxnCommitted,
    TxnConflict,
)
from simulation.virtual import run


class Etcd:
    """One key space, and answers that get lost on the way back (or requests on the way there)."""

    def __init__(self, *, lost=()):
        self.values = {}
        self.revision = 1
        self.writes = 0
        self.lost = list(lost)

    async def call(self, path, body=None, *, timeout_s=5):
        fate = self.lost.pop(0) if self.lost else ""
        if fate == "request":
            raise EtcdUnavailable("lost")
        answer = self.range(body) if path.endswith("range") else self.txn(body)
        if fate == "answer":
            raise EtcdUnavailable("lost")
        return answer

    def range(self, body):
        value = self.values.get(body["key"])
        return {"kvs": [{"mod_revision": str(value[0]), "value": value[1]}] if value else []}

    def txn(self, body):
        for compare in body["compare"]:
            if self.values.get(compare["key"], (0, ""))[0] != int(compare["mod_revision"]):
                reads = [self.range(operation["request_range"]) for operation in body["failure"]]
                return {"responses": [{"response_range": read} for read in reads]}
        self.revision += 1
        self.writes += 1
        for operation in body["success"]:
            put = operation["request_put"]
            self.values[put["key"]] = (self.revision, put["value"])
        return {"succeeded": True, "header": {"revision": str(self.revision)}}


@pytest.mark.parametrize(
    "lost", [(), ("request",), ("", "request"), ("", "answer"), ("answer", "", "answer", "request")]
)
async def test_a_transaction_happens_once(lost):
    etcd = Etcd(lost=lost)
    assert await IdempotencyKeys(etcd, "w").commit(Transaction()) == TxnCommitted(2)
    assert etcd.writes == 1


async def test_a_failed_comparison_writes_nothing():
    etcd = Etcd()
    etcd.values["eA=="] = (5, "djE=")
    compare = [{"key": "eA==", "target": "MOD", "mod_revision": "4"}]
    assert await IdempotencyKeys(etcd, "w").commit(Transaction(compare)) == TxnConflict()
    assert etcd.writes == 0


async def test_an_unresponsive_etcd_eventually_times_out():
    with pytest.raises(EtcdUnavailable):
        await IdempotencyKeys(Etcd(lost=["request"] * 1000), "w").commit(Transaction(), 0.2)


async def test_a_late_write_of_an_earlier_attempt_is_detected():
    lanes = IdempotencyKeys(etcd := Etcd(), "w")
    assert await lanes.commit(Transaction()) == TxnCommitted(2)
    etcd.values = dict.fromkeys(etcd.values, (3, "b3RoZXI="))  # what nobody waited for comes true
    etcd.revision = 3
    assert await lanes.commit(Transaction()) == TxnCommitted(4)
    assert etcd.writes == 2


def test_a_slow_etcd_gets_more_time_for_a_large_transaction():
    class SlowEtcd(Etcd):
        async def call(self, path, body=None, *, timeout_s=5):
            needed_s = 5 if path.endswith("txn") else 0
            await asyncio.sleep(min(needed_s, timeout_s))
            if needed_s > timeout_s:
                raise EtcdUnavailable("timeout")
            return await super().call(path, body)

    large = Transaction(success=[{"request_put": {"key": "eA==", "value": "A" * 600_000}}])
    assert run(IdempotencyKeys(SlowEtcd(), "w").commit(large)) == TxnCommitted(2)
    with pytest.raises(EtcdUnavailable):
        run(IdempotencyKeys(SlowEtcd(), "w").commit(Transaction()))
