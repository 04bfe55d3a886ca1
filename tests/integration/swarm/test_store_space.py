"""An etcd with little room: kept small in time, and found a way out of when it is full."""

import asyncio

import pytest

from integration.swarm.external import ask_for_passwords, connect, etcdctl, plain_etcd
from integration.swarm.membership import config, leads
from sampan.swarm.etcd import process, quota
from sampan.swarm.etcd.client import EtcdCredentials, EtcdRejected, encode_base64
from sampan.swarm.etcd.external import ExternalEtcd
from sampan.swarm.etcd.quota import RETENTION_S, SHARED_RETENTION_S, EtcdMaintenance
from sampan.swarm.model import Config
from sampan.swarm.store.etcd import WriteRefused
from sampan.swarm.store.interface import Create, NoQuorum, Remove
from simulation.virtual import until

QUOTA_BYTES = 4 << 20


@pytest.fixture
def endpoint(tmp_path):
    options = ("--quota-backend-bytes", str(QUOTA_BYTES))
    with plain_etcd(tmp_path / "etcd", scheme="http", options=options) as endpoint:
        yield endpoint


def big(name):
    return config(name, encode_base64(name.encode() * (400_000 // len(name))))


async def apply_in_time(store, change):
    """With the refusals until the keeper has looked again."""
    for _ in range(100):
        try:
            return await store.apply(change)
        except WriteRefused:
            await asyncio.sleep(0.1)
    raise AssertionError("still refused")


def is_full(node):
    return any("store is full" in line for line in node.get_info().Warnings or ())


async def fill(node):
    """Until it stays full: what is merely history, the keeper makes room of."""
    for number in range(60):
        try:
            await node.get_store().apply(Create(big(f"big{number:02}")))
        except (WriteRefused, NoQuorum):  # etcd is silent while the keeper defragments it
            if is_full(node):
                return
            await asyncio.sleep(0.1)
    raise AssertionError("never full")


@pytest.mark.parametrize("whose", ["external", "own"])
async def test_a_full_etcd_accepts_removals_and_then_writes_again(
    nodes, endpoint, monkeypatch, whose
):
    monkeypatch.setattr(quota, "CHECK_INTERVAL_S", 0.2)
    monkeypatch.setattr(quota, "ALARM_CHECK_INTERVAL_S", 0.2)
    monkeypatch.setattr(process, "QUOTA_BYTES", QUOTA_BYTES)
    nodes.etcd = ExternalEtcd((endpoint,), "/full/") if whose == "external" else None
    first = await nodes.init("one")
    await until(lambda: leads(first))
    await fill(first)
    assert leads(first), "the leader goes on"
    for table in first.get_store().tables.all(Config):
        await first.get_store().apply(Remove(table))
    await apply_in_time(first.get_store(), Create(big("again")))
    await until(lambda: not is_full(first))


class Clock:
    now = 0.0

    def __call__(self):
        return self.now


@pytest.fixture
def client(endpoint):
    return connect(endpoint)


async def put(client, key, count=1, size=10):
    """The revision of the first one."""
    first = 0
    for _ in range(count):
        body = {"key": encode_base64(key), "value": encode_base64(b"x" * size)}
        answer = await client.call("/v3/kv/put", body)
        first = first or int(answer["header"]["revision"])
    return first


async def fill_to(client, share):
    """With old revisions of one key. etcd counts ten times a second."""
    used = 0.0
    while used <= share:
        await put(client, "/own/x", 5, size=40_000)
        await asyncio.sleep(0.15)
        status = await client.call("/v3/maintenance/status")
        used = int(status["dbSizeInUse"]) / QUOTA_BYTES


async def is_kept(client, revision):
    try:
        await client.call(
            "/v3/kv/range", {"key": encode_base64("/own/x"), "revision": str(revision)}
        )
    except EtcdRejected as error:
        if "compacted" in error.message:
            return False
        raise
    return True


async def test_a_dedicated_etcd_is_compacted_to_the_last_minutes(client):
    keeper = EtcdMaintenance([client], "/own/", clock := Clock())
    first = await put(client, "/own/x", 3)
    await keeper.maintain()
    assert await is_kept(client, first)
    clock.now += RETENTION_S
    last = await put(client, "/own/x")
    await keeper.maintain()
    assert not await is_kept(client, first)
    assert await is_kept(client, last - 1)
    await keeper.maintain()  # and again: it was done already
    assert not keeper.warnings


async def test_a_shared_etcd_is_not_compacted_while_it_has_free_space(client):
    keeper = EtcdMaintenance([client], "/own/", clock := Clock())
    first = await put(client, "/others/y")
    await keeper.maintain()
    clock.now += 9 * SHARED_RETENTION_S
    await keeper.maintain()
    assert await is_kept(client, first)
    assert not keeper.warnings
    await fill_to(client, quota.EARLY_WARNING_RATIO)
    await keeper.maintain()
    assert await is_kept(client, first)
    assert "shared with other applications" in keeper.warnings[0]
    await fill_to(client, quota.LOW_SPACE_RATIO)
    clock.now += SHARED_RETENTION_S
    await keeper.maintain()
    assert not await is_kept(client, first), "before nobody can write any more"


async def test_a_denied_defragmentation_reports_who_must_run_it(endpoint):
    ask_for_passwords(endpoint, "/own/")
    async with connect(endpoint, credentials=EtcdCredentials("sampan", lambda: "ahoy")) as client:
        keeper = EtcdMaintenance([client], "/own/", Clock())
        await put(client, "/own/x")
        assert not await keeper.maintain()
        with pytest.raises(EtcdRejected, match="space exceeded"):
            await put(client, "/own/x", 20, 400_000)
        assert await keeper.maintain()
        assert "`etcdctl defrag` and `etcdctl alarm disarm`" in keeper.warnings[0]
        etcdctl(endpoint, "defrag", user="root:r")
        assert not await keeper.maintain()
        await put(client, "/own/x")
