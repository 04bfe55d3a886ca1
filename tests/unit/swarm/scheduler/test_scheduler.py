from asyncio import sleep

import msgspec
import pytest
from msgspec.structs import replace

from sampan.swarm.model import NodePlugin, Task
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import OutOfDate
from sampan.wire.services import ResourceAmounts
from simulation.agents import Behaviour
from simulation.objects import change, port
from simulation.virtual import NANOS


def reserving(**amounts):
    return {"Resources": {"Reservations": amounts}}


async def describe(swarm, node_id, **parts):
    node = swarm.node(node_id)
    await change(swarm.store, node, description=replace(node.description, **parts))


async def explain(web):
    """Return the error of the one task that finds no node."""
    await sleep(1)
    [task] = web.tasks(TaskState.PENDING)
    return task.status.err


async def test_reasons_are_counted_and_the_most_frequent_comes_first(swarm):
    nodes = await swarm.add_nodes(6)
    await swarm.change_node(nodes[0], Availability="pause")
    await describe(swarm, nodes[1], resources=ResourceAmounts(MemoryBytes=1))
    rules = {"Constraints": ["node.labels.zone==a"]}
    assert await explain(await swarm.create(Placement=rules, **reserving(MemoryBytes=1 << 30))) == (
        "no suitable node (scheduling constraints not satisfied on 4 nodes; "
        "1 node not available for new tasks; insufficient resources on 1 node)"
    )


@pytest.mark.parametrize(
    ("parts", "reason"),
    [
        (reserving(NanoCPUs=9 * NANOS), "insufficient resources"),
        ({"LogDriver": {"Name": "gelf"}}, "missing plugin"),
        ({"Placement": {"Platforms": [{"Architecture": "arm64"}]}}, "unsupported platform"),
        ({"Mounts": [{"Type": "cluster"}]}, "cannot fulfill requested CSI volume mounts"),
    ],
)
async def test_each_filter_reports_its_reason(swarm, parts, reason):
    for node_id in await swarm.add_nodes(2):
        await describe(swarm, node_id, plugins=(NodePlugin(type="Log", name="json-file"),))
    assert await explain(await swarm.create(**parts)) == f"no suitable node ({reason} on 2 nodes)"


async def test_a_task_waits_for_a_node_and_takes_the_first_that_comes(swarm):
    web = await swarm.create()
    assert await explain(web) == "no suitable node"
    down, drained = await swarm.add_nodes(2)
    await swarm.node_state(down, NodeState.DOWN)
    await swarm.change_node(drained, Availability="drain")
    assert await explain(web) == "no suitable node (2 nodes not available for new tasks)"
    before = web.tasks()
    await swarm.change_node(drained, Availability="pause")
    await sleep(1)
    assert web.tasks() == before, "the same reason isn't written again"
    await swarm.node_state(down, NodeState.READY)
    await web.until_running(1)
    assert [(task.node_id, task.status.err) for task in web.tasks()] == [(down, "")]


async def test_host_ports_allow_one_task_on_a_node(swarm):
    web = await swarm.start(nodes=2, running=2, replicas=3, ports=[port(80, 80, "host")])
    assert set(web.loads.values()) == {1}
    assert await explain(web) == "no suitable node (host-mode port already in use on 2 nodes)"
    await web.roll(replicas=2, image="new")
    await web.until_running(2)


async def test_replicas_on_a_node_have_a_limit(swarm):
    web = await swarm.start(nodes=2, running=4, replicas=5, Placement={"MaxReplicas": 2})
    assert await explain(web) == "no suitable node (max replicas per node limit exceed)"
    await swarm.add_nodes(1)
    await web.until_running(5)
    assert not any(task.status.err for task in web.running)


async def test_reservations_fill_nodes_and_exited_tasks_free_resources(swarm):
    asked = reserving(NanoCPUs=3 * NANOS, MemoryBytes=1 << 30)
    first = await swarm.start(nodes=2, replicas=4, **asked)
    second = await swarm.create(name="second", **asked)
    assert "insufficient resources on 2 nodes" in await explain(second)
    await first.scale(0)
    await second.until_running(1)


async def test_generic_resources_are_counted_and_named_resources_are_assigned(swarm):
    [node_id] = await swarm.add_nodes(1)
    has = [{"NamedResourceSpec": {"Kind": "gpu", "Value": name}} for name in "abc"]
    has.append({"DiscreteResourceSpec": {"Kind": "ssd", "Value": 3}})
    resources = msgspec.convert({"GenericResources": has}, ResourceAmounts)
    await describe(swarm, node_id, resources=resources)
    asked = [{"DiscreteResourceSpec": {"Kind": kind, "Value": 1}} for kind in ("gpu", "ssd")]
    web = await swarm.start(running=3, replicas=4, **reserving(GenericResources=asked))
    given = [task.generic_resources for task in web.running]
    assert sorted(gpu.NamedResourceSpec.Value for gpu, _ in given) == ["a", "b", "c"]
    assert {ssd.DiscreteResourceSpec.Value for _, ssd in given} == {1}
    assert "insufficient resources on 1 node" in await explain(web)


async def test_nodes_are_ranked_by_service_task_count_then_by_total_task_count(swarm):
    busy, *others = await swarm.add_nodes(3)
    await swarm.start(name="busy", replicas=5, Placement={"Constraints": [f"node.id=={busy}"]})
    web = await swarm.start(replicas=2)
    assert set(web.loads) == set(others)
    await web.scale(6)
    assert set(web.loads.values()) == {2}


async def test_preferences_spread_over_values_before_nodes(swarm):
    [east] = await swarm.add_nodes(1, zone="east")
    west = await swarm.add_nodes(3, zone="west")
    over = {"Spread": {"SpreadDescriptor": "node.labels.zone"}}
    web = await swarm.start(1, replicas=12, Placement={"Preferences": [over], "MaxReplicas": 5})
    assert (web.loads[east], sorted(web.loads[node] for node in west)) == (4, [1, 1, 2])
    await web.scale(18)  # five at most: the others take what is left
    assert web.loads[east] == 5


async def test_a_node_where_the_service_often_failed_is_ranked_last(swarm):
    bad, good = await swarm.add_nodes(2)
    swarm.agents.behave = lambda task: Behaviour(rejected=task.node_id == bad)
    web = await swarm.start(replicas=2, RestartPolicy={"Delay": NANOS // 10})
    assert web.loads == {good: 2}
    await sleep(301)
    swarm.behave()
    await web.scale(3)  # a new version, and forgotten besides
    assert web.loads[bad] == 1


async def test_description_without_plugins_refuses_nothing(swarm):
    await describe(swarm, *await swarm.add_nodes(1), plugins=())
    await swarm.start(LogDriver={"Name": "x"})


async def test_an_uncommitted_placement_reserves_nothing(swarm):
    apply = swarm.store.apply
    lost = []

    async def losing(*changes):
        tasks = [change.item for change in changes if isinstance(change.item, Task)]
        if len(lost) < 3 and any(task.status.state == TaskState.ASSIGNED for task in tasks):
            lost.append(tasks)
            raise OutOfDate
        return await apply(*changes)

    swarm.store.apply = losing
    await swarm.start(nodes=1, **reserving(NanoCPUs=5 * NANOS))
    assert len(lost) == 3
