"""Tasks go to nodes that came back, the new ones first."""

from asyncio import sleep

from sampan.swarm.orchestrator.balance import choose_moves
from sampan.swarm.orchestrator.rebalance import list_target_nodes, plan_move
from sampan.swarm.states import NodeState
from simulation.agents import Behaviour


def spread(web):
    return sorted(web.loads.values())


def list_moves(swarm, web):
    return list(choose_moves(web.record, swarm.tables, list_target_nodes(swarm.tables)))


async def lose_and_regain_a_node(swarm):
    await swarm.node_state(swarm.nodes[0], NodeState.DOWN)
    await sleep(30)
    await swarm.node_state(swarm.nodes[0], NodeState.READY)
    await sleep(1)


async def test_a_recovered_node_gets_its_share_at_the_configured_rate(swarm):
    web = await swarm.start(nodes=3, replicas=6, Labels={"org.sampan.rebalance": "5m"})
    await lose_and_regain_a_node(swarm)
    await sleep(4 * 60)
    assert spread(web) == [3, 3]
    for _ in range(300):
        await sleep(1)
        assert len(web.running) >= 6
    assert spread(web) == [1, 2, 3]
    await swarm.new_leader()
    await sleep(6 * 60)
    assert spread(web) == [2, 2, 2]
    settled = web.running
    await sleep(3600)
    assert web.running == settled


async def test_a_manual_rebalance_moves_all_tasks_at_once(swarm):
    web = await swarm.start(nodes=3, replicas=6)
    await lose_and_regain_a_node(swarm)
    first, two = map(plan_move, list_moves(swarm, web))
    await swarm.store.apply(first, two)
    await sleep(60)
    assert (spread(web), web.status) == ([2, 2, 2], "completed")


async def test_a_failed_move_does_not_roll_back_to_an_older_spec(swarm):
    web = await swarm.start(nodes=2, replicas=4, UpdateConfig={"FailureAction": "rollback"})
    await web.roll(image="second")
    await lose_and_regain_a_node(swarm)
    there = {task.id for task in web.tasks()}
    swarm.agents.behave = lambda task: Behaviour(rejected=task.id not in there)
    await swarm.store.apply(*map(plan_move, list_moves(swarm, web)))
    await sleep(60)
    assert (web.status, web.images) == ("paused", {"second": 4})


async def test_preferences_outrank_per_node_spread_and_a_full_node_gets_no_tasks(swarm):
    await swarm.add_nodes(3, rack="a")
    over = {"Spread": {"SpreadDescriptor": "node.labels.rack"}}
    web = await swarm.start(replicas=6, Placement={"Preferences": [over]})
    (new,) = await swarm.add_nodes(1, rack="b")
    assert len(list_moves(swarm, web)) == 3  # half of them to the other rack
    await swarm.change_node(new, Availability="pause")
    assert not list_moves(swarm, web)
