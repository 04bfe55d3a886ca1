import asyncio

import pytest

from sampan.swarm.concurrency import cancel_all
from sampan.swarm.etcd.members import EtcdStatus, LastManager
from sampan.swarm.leader import STALL_TIMEOUT_NS, STOP_TIMEOUT_S, FunctionComponent, Leadership
from sampan.swarm.model import Network
from sampan.swarm.store.interface import Create, NoQuorum
from simulation.virtual import NANOS
from unit.swarm.test_reconciler import Labelled, Store, create_networks


class _Roster:
    """One manager's view of who leads."""

    period_s = 0.1
    grace_s = 5.0

    def __init__(self):
        self.leader = "own"

    async def fetch_status(self):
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


async def test_a_component_that_does_not_stop_is_reported_and_the_manager_leads_again(caplog):
    roster = _Roster()
    begun = []
    task = asyncio.create_task(Leadership(roster, lambda: [_Deaf(begun)], _refuse).run())
    for roster.leader in ("own", "other", "own"):
        await asyncio.sleep(1)
    await asyncio.sleep(STOP_TIMEOUT_S)
    assert len(begun) == 2
    await cancel_all([task])
    assert "swarm component doesn't end component=_Deaf" in caplog.text


@pytest.mark.parametrize(("leader", "seconds", "terms"), [("", 3, 1), ("", 7, 2), ("other", 1, 2)])
async def test_components_outlast_a_short_time_without_a_known_leader(leader, seconds, terms):
    roster = _Roster()
    begun = []

    def begin():
        begun.append(FunctionComponent("idle", asyncio.Event().wait))
        return begun[-1:]

    task = asyncio.create_task(Leadership(roster, begin, _refuse).run())
    for roster.leader, pause_s in (("own", 1), (leader, seconds), ("own", 1)):
        await asyncio.sleep(pause_s)
    assert len(begun) == terms
    await cancel_all([task])


async def _refuse():
    raise LastManager


async def test_a_leader_that_cannot_write_steps_down():
    roster = _Roster()
    store = Store()
    handed = []

    async def hand_over():
        handed.append(asyncio.get_running_loop().time())
        roster.leader = "other"

    leadership = Leadership(roster, lambda: [Labelled(store)], hand_over)
    task = asyncio.create_task(leadership.run())
    await create_networks(store, 1)
    await asyncio.sleep(2 * STALL_TIMEOUT_NS / NANOS)
    assert not handed
    await store.apply(Create(Network(id="m", name="m")))
    store.refusals = [NoQuorum()] * 1000
    await asyncio.sleep(2 * STALL_TIMEOUT_NS / NANOS)
    assert len(handed) == 1
    await cancel_all([task])


async def test_polling_slows_down_only_while_a_leader_is_known():
    roster = _Roster()
    news = asyncio.Event()
    leadership = Leadership(roster, list, _refuse, news.wait)
    task = asyncio.create_task(leadership.run())
    await asyncio.sleep(1)
    roster.leader = ""
    await asyncio.sleep(60)
    assert leadership.is_leader
    news.set()
    news.clear()
    await asyncio.sleep(1)
    roster.leader = "other"
    await asyncio.sleep(0.2)
    assert leadership.leader_id == "other"
    await cancel_all([task])
