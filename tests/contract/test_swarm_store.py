"""What every store of a swarm must do; etcd's is a member of its own on loopback."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import pytest
from msgspec.structs import replace

from sampan.lib.concurrency.clock import SystemClock
from sampan.lib.concurrency.tasks import background_tasks
from sampan.swarm import model
from sampan.swarm.etcd.client import EtcdClient, EtcdUnavailable, encode_base64
from sampan.swarm.etcd.process import EtcdProcess, MemberSettings
from sampan.swarm.orchestrator.jobs import Jobs
from sampan.swarm.store.encryption import ObjectCipher, generate_data_key
from sampan.swarm.store.etcd import EtcdStore
from sampan.swarm.store.interface import (
    Create,
    ObjectMissing,
    ObjectNameTaken,
    OutOfDate,
    Remove,
    StoreAction,
    Update,
)
from sampan.wire.services import ReplicatedJobMode, ServiceMode, ServiceSpec, TaskSpec
from sampan.wire.swarm import ConfigSpec, SecretSpec
from simulation.store import MemoryStore
from support.ports import find_free_port
from support.programs import program


@asynccontextmanager
async def in_memory(folder):
    store = MemoryStore()
    yield store
    store.close()


@asynccontextmanager
async def etcd_member(folder, *names):
    """Yield a store for each of these managers."""
    program("etcd")
    peer = f"127.0.0.1:{find_free_port()}"
    settings = MemberSettings("one", folder / "etcd", find_free_port(), peer, peer)
    client = EtcdClient([settings.endpoint])
    async with background_tasks() as beside, AsyncExitStack() as stack:
        stack.push_async_callback(client.close)
        beside.create_task(EtcdProcess(settings).run())
        for _ in range(200):
            with suppress(EtcdUnavailable):
                await client.call("/v3/kv/range", {"key": encode_base64("x")})
                break
            await asyncio.sleep(0.02)
        keys = [generate_data_key()]
        stores = (EtcdStore(client, ObjectCipher(keys), name).opened() for name in names)
        yield [await stack.enter_async_context(store) for store in stores]


@asynccontextmanager
async def on_etcd(folder):
    async with etcd_member(folder, "writer") as (store,):
        yield store


async def test_a_confirmed_write_is_visible_on_another_manager_after_a_refresh(tmp_path):
    async with etcd_member(tmp_path, "one", "two") as (first, two):
        for number in range(50):
            item = await add(first, f"n{number}")
            await two.refresh()
            assert find_stored(two, item) is not None


async def test_two_simultaneous_leaders_create_each_job_task_once(tmp_path):
    mode = ServiceMode(ReplicatedJob=ReplicatedJobMode(MaxConcurrent=4, TotalCompletions=4))
    async with etcd_member(tmp_path, "one", "two") as (first, two), background_tasks() as leading:
        for store in (first, two):
            leading.create_task(Jobs(store, SystemClock()).run())
        for number in range(20):
            spec = ServiceSpec(Name=f"job{number}", TaskTemplate=TaskSpec(), Mode=mode)
            service = model.Service(id=model.generate_id(), spec=spec)
            with two.watch() as commits:
                await first.apply(Create(service))
                async for _ in commits:
                    if len(two.tables.list_service_tasks(service.id)) >= 4:
                        break
        await asyncio.sleep(0.1)
        await two.refresh()
        assert two.tables.count(model.Task) == 80


@pytest.fixture(params=[in_memory, on_etcd])
def store(request, tmp_path):
    return request.param(tmp_path)


def config(name, text=""):
    return model.Config(id=model.generate_id(), spec=ConfigSpec(Name=name, Data=text))


def find_stored(store, item):
    return store.tables.find(type(item), item.id)


async def add(store, name):
    """Create a config, and return it as it is stored."""
    item = config(name)
    await store.apply(Create(item))
    return find_stored(store, item)


def update(item, **spec):
    return Update(replace(item, spec=replace(item.spec, **spec)))


async def test_a_created_object_is_in_the_replica_with_its_version(store):
    item = config("one", "text")
    revision = await store.apply(Create(item))
    stored = find_stored(store, item)
    assert stored.version == revision == store.tables.revision
    assert stored.spec == item.spec
    assert stored.created_ns == stored.updated_ns > 0
    assert store.tables.find_named(model.Config, "one") == stored


async def test_an_update_needs_the_version_that_was_read(store):
    first = await add(store, "one")
    revision = await store.apply(update(first, Data="new"))
    second = find_stored(store, first)
    assert (second.spec.Data, second.version) == ("new", revision)
    assert (second.created_ns, second.first_version) == (first.created_ns, first.version)
    with pytest.raises(OutOfDate, match="update out of sequence"):
        await store.apply(update(first, Data="late"))
    with pytest.raises(OutOfDate):
        await store.apply(Remove(first))
    assert find_stored(store, first) == second


async def test_removal_deletes_the_object_and_frees_its_name(store):
    item = await add(store, "one")
    await store.apply(Remove(item))
    assert find_stored(store, item) is None
    with pytest.raises(ObjectMissing):
        await store.apply(Update(item))
    again = await add(store, "one")
    assert store.tables.find_named(model.Config, "one").id == again.id


async def test_names_are_unique_within_a_kind(store):
    await store.apply(Create(config("one")))
    with pytest.raises(ObjectNameTaken):
        await store.apply(Create(config("one")))
    secret = model.Secret(id=model.generate_id(), spec=SecretSpec(Name="one"))
    await store.apply(Create(secret))
    assert store.tables.count(model.Config) == 1


async def test_one_transaction_cannot_take_a_name_twice(store):
    with pytest.raises(ObjectNameTaken):
        await store.apply(Create(config("one")), Create(config("one")))
    assert store.tables.count(model.Config) == 0


async def test_an_object_is_in_a_transaction_once(store):
    item = config("one")
    with pytest.raises(OutOfDate):
        await store.apply(Create(item), Create(replace(item, spec=ConfigSpec(Name="two"))))
    there = await add(store, "one")
    with pytest.raises(OutOfDate):
        await store.apply(update(there, Data="a"), Remove(there))


async def test_a_new_name_is_taken_and_the_old_one_freed(store):
    item = config("old")
    await store.apply(Create(item), Create(config("other")))
    with pytest.raises(ObjectNameTaken):
        await store.apply(update(find_stored(store, item), Name="other"))
    await store.apply(update(find_stored(store, item), Name="new"))
    assert store.tables.find_named(model.Config, "old") is None
    assert store.tables.find_named(model.Config, "new").id == item.id
    await store.apply(Create(config("old")))


async def test_a_transaction_is_all_or_nothing(store):
    stale = await add(store, "one")
    await store.apply(update(stale, Data="newer"))
    with pytest.raises(OutOfDate):
        await store.apply(Create(config("two")), update(stale, Data="late"))
    assert store.tables.find_named(model.Config, "two") is None


async def test_watchers_see_each_transaction_once_and_in_order(store):
    await store.apply(Create(config("before")))
    first = config("one")
    two = config("two")
    with store.watch() as commits:
        await store.apply(Create(first), Create(two))
        await store.apply(update(find_stored(store, first), Data="new"))
        await store.apply(Remove(find_stored(store, two)))
        seen = [await anext(commits) for _ in range(3)]
    actions = [[event.action for event in commit.events] for commit in seen]
    assert actions == [[StoreAction.CREATED] * 2, [StoreAction.UPDATED], [StoreAction.REMOVED]]
    assert {event.item.id for event in seen[0].events} == {first.id, two.id}
    updated = seen[1].events[0]
    assert (updated.old.spec.Data, updated.item.spec.Data) == ("", "new")
    assert seen[2].events[0].item.id == two.id
    revisions = [commit.revision for commit in seen]
    assert revisions == sorted(set(revisions))
    assert store.tables.revision == revisions[-1]


async def test_only_one_of_two_writers_of_the_same_version_succeeds(store):
    there = await add(store, "one")
    outcomes = await asyncio.gather(
        *(store.apply(update(there, Data=str(number))) for number in range(8)),
        return_exceptions=True,
    )
    won = [number for number, outcome in enumerate(outcomes) if isinstance(outcome, int)]
    assert len(won) == 1
    assert all(isinstance(outcome, int | OutOfDate) for outcome in outcomes)
    assert find_stored(store, there).spec.Data == str(won[0])


async def test_only_one_of_two_writers_of_the_same_name_succeeds(store):
    outcomes = await asyncio.gather(
        *(store.apply(Create(config("one"))) for _ in range(8)), return_exceptions=True
    )
    assert sum(isinstance(outcome, int) for outcome in outcomes) == 1
    assert all(isinstance(outcome, int | ObjectNameTaken) for outcome in outcomes)


async def test_a_large_transaction_and_its_lookups(store):
    task = partial(model.Task, spec=TaskSpec(), service_id="service")
    tasks = [task(id=model.generate_id(), node_id=f"node{number % 3}") for number in range(300)]
    await store.apply(*map(Create, tasks))
    assert len(store.tables.list_service_tasks("service")) == 300
    assert len(store.tables.list_node_tasks("node1")) == 100
    await store.apply(*map(Remove, store.tables.list_node_tasks("node1")))
    assert store.tables.count(model.Task) == 200
    assert store.max_changes >= 300


async def test_an_empty_change_list_creates_no_transaction(store):
    before = store.tables.revision
    assert await store.apply() == before


async def test_objects_round_trip_unchanged(store):
    address = model.VirtualIP(network_id="n", addr="10.0.0.2/24")
    spec = ServiceSpec(Name="web", Labels={"a": "b/ü"})
    endpoint = model.ServiceEndpoint(virtual_ips=(address,))
    service = model.Service(id=model.generate_id(), spec=spec, endpoint=endpoint)
    await store.apply(Create(service))
    stamps = {"version": 0, "first_version": 0, "created_ns": 0, "updated_ns": 0}
    assert replace(find_stored(store, service), **stamps) == service
