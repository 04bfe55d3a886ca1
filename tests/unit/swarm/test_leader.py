import asyncio

import pytest

from sampan.swarm.concurrency import cancel_all
from sampan.swarm.etcd.members import EtcdStatus, LastManager
from sampan.swarm.leader import STOP_S, STUCK_NS, Leadership, Routine
from sampan.swarm.model import Network, generate_id
from sampan.swarm.reconciler import Reconciler
from sampan.swarm.store.interface import Create, NoQuorum, Update
from simulation.store import MemoryStore
from simulation.virtual import NANOS, VirtualClock


class _Roster:
    """One manager's view of who leads."""

    period_s, grace_s = 0.1, 5.0

    def __init__(self):
        self.leader = "own"

    async def status(self):
        return EtcdStatus(member="own", leader=self.leader)


class _Deaf:
    """Takes no notice of its first cancellation."""

    def __init__(self, begun):
        self._begun = begun

    async def run(self):
        self._begun.append(self)
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            await asyncio.Event().wait()


async def test_a_component_that_does_not_end_is_named_and_the_manager_leads_again(caplog):
    roster, begun = _Roster(), []
    task = asyncio.create_task(Leadership(roster, lambda: [_Deaf(begun)], _refuse).run())
    for roster.leader in ("own", "other", "own"):
        await asyncio.sleep(1)
    await asyncio.sleep(STOP_S)
    assert len(begun) == 2
    await cancel_all([task])
    assert "swarm component doesn't end component=_Deaf" in caplog.text


@pytest.mark.parametrize(("leader", "seconds", "terms"), [("", 3, 1), ("", 7, 2), ("other", 1, 2)])
async def test_components_outlast_a_short_time_without_a_known_leader(leader, seconds, terms):
    roster, begun = _Roster(), []

    def begin():
        begun.append(Routine("idle", asyncio.Event().wait))
        return begun[-1:]

    task = asyncio.create_task(Leadership(roster, begin, _refuse).run())
    for roster.leader, pause_s in (("own", 1), (leader, seconds), ("own", 1)):
        await asyncio.sleep(pause_s)
    assert len(begun) == terms
    await cancel_all([task])


async def _refuse():
    raise LastManager


class _Store(MemoryStore):
    is_cut_off = False

    async def apply(self, *changes):
        if self.is_cut_off:
            raise NoQuorum
        return await super().apply(*changes)


class _Labelled(Reconciler[str]):
    """Every network shall have a label."""

    def seed(self):
        return [network.id for network in self.tables.all(Network)]

    def keys(self, event):
        return [event.item.id]

    def plan(self, key):
        network = self.tables.find(Network, key)
        if network is not None and not network.labels:
            yield [Update(Network(id=key, name="n", labels={"a": ""}, version=network.version))]


async def test_a_leader_that_can_write_nothing_gives_up_its_lead():
    roster, store = _Roster(), _Store(VirtualClock().now_ns)
    handed = []

    async def hand_over():
        handed.append(asyncio.get_running_loop().time())
        roster.leader = "other"

    leadership = Leadership(roster, lambda: [_Labelled(store, VirtualClock())], hand_over)
    task = asyncio.create_task(leadership.run())
    await store.apply(Create(Network(id=generate_id(), name="n")))
    await asyncio.sleep(2 * STUCK_NS / NANOS)
    assert not handed
    store.is_cut_off = True
    await MemoryStore.apply(store, Create(Network(id=generate_id(), name="m")))
    await asyncio.sleep(2 * STUCK_NS / NANOS)
    assert len(handed) == 1
    await cancel_all([task])
