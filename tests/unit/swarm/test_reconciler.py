import asyncio

from msgspec.structs import replace

from sampan.swarm.concurrency import cancel_all
from sampan.swarm.model import Network
from sampan.swarm.reconciler import MAX_BATCH_CHANGES, Reconciler
from sampan.swarm.store.interface import Create, NoQuorum, OutOfDate, StoreAction, Update
from simulation.store import MemoryStore
from simulation.virtual import VirtualClock


class Labelled(Reconciler[str]):
    """Every network shall have the label `seen`."""

    broken: str = ""

    def __init__(self, store):
        super().__init__(store, VirtualClock())
        self.given_back: list[str] = []

    def list_initial_keys(self):
        return [network.id for network in self.tables.all(Network)]

    def list_affected_keys(self, event):
        return () if event.action == StoreAction.REMOVED else (event.item.id,)

    def plan(self, key):
        network = self.tables.find(Network, key)
        if network is None or "seen" in network.labels:
            return []
        if network.name == self.broken:
            raise ValueError(self.broken)
        return [[Update(replace(network, labels={"seen": ""}))]]

    def release_reservations(self, group):
        self.given_back += [change.item.name for change in group]


class Store(MemoryStore):
    """Counts its transactions; refuses some."""

    def __init__(self):
        super().__init__(VirtualClock().now_ns)
        self.sizes = []
        self.refusals = []
        self.stale = set()

    async def apply(self, *changes):
        if self.refusals:
            raise self.refusals.pop()
        if any(change.item.name in self.stale and change.item.labels for change in changes):
            if len(changes) == 1:
                self.stale.clear()
            raise OutOfDate
        self.sizes.append(len(changes))
        return await super().apply(*changes)


async def create_networks(store, count):
    await store.apply(*(Create(Network(id=f"n{n}", name=f"n{n}")) for n in range(count)))
    return store


async def _settled(store, part, seconds):
    """How many networks were labelled after so long."""
    task = asyncio.create_task(part.run())
    await asyncio.sleep(seconds)
    await cancel_all([task])
    return sum("seen" in network.labels for network in store.tables.all(Network))


async def test_many_keys_share_transactions_and_none_is_too_large():
    store = await create_networks(Store(), 2 * MAX_BATCH_CHANGES + 10)
    assert await _settled(store, Labelled(store), 0.1) == 2 * MAX_BATCH_CHANGES + 10
    assert store.sizes[1:] == [MAX_BATCH_CHANGES, MAX_BATCH_CHANGES, 10]


async def test_one_write_conflict_does_not_affect_other_objects():
    store = await create_networks(Store(), 5)
    store.stale.add("n3")
    part = Labelled(store)
    assert await _settled(store, part, 0.01) == 4
    assert part.given_back == ["n3"]
    assert await _settled(store, part, 0.1) == 5


async def test_without_quorum_the_reconciler_retries_each_second():
    store = await create_networks(Store(), 2)
    store.refusals = [NoQuorum(), NoQuorum()]
    part = Labelled(store)
    assert await _settled(store, part, 1.9) == 0
    store.refusals = [NoQuorum()]
    assert await _settled(store, part, 1.1) == 2


async def test_one_object_that_cannot_be_planned_stops_no_other():
    store = await create_networks(Store(), 3)
    part = Labelled(store)
    part.broken = "n1"
    assert await _settled(store, part, 1) == 2
    part.broken = ""
    assert await _settled(store, part, 11) == 3
