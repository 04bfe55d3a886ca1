"""Many tasks over many nodes: what they cost in time, memory and steps."""

import asyncio
import resource
import time
from dataclasses import dataclass

from sampan.swarm.reconciler import Reconciler
from sampan.swarm.scheduler.scheduler import Scheduler
from sampan.swarm.states import NodeState, TaskState
from simulation.swarm import Swarm
from simulation.virtual import until


@dataclass(frozen=True, slots=True)
class Phase:
    """`seconds` are the processor's; `steps`: keys planned and nodes looked at.

    `spread`: fewest and most tasks on a node.
    """

    name: str
    seconds: float
    virtual_s: float
    steps: int
    peak_mb: int
    spread: tuple[int, int]


def _read_meters(swarm):
    planned = sum(part.planned_count for part in swarm.parts if isinstance(part, Reconciler))
    checks = sum(part.check_count for part in swarm.parts if isinstance(part, Scheduler))
    return time.process_time(), asyncio.get_running_loop().time(), planned + checks


async def large(nodes: int, tasks: int, services: int = 1) -> list[Phase]:
    phases = []
    async with Swarm(lawful=False).running() as swarm:
        await swarm.add_nodes(nodes)
        await asyncio.sleep(1)
        before = _read_meters(swarm)
        async for name in _play(swarm, tasks // services, services):
            spent = [now - then for now, then in zip(_read_meters(swarm), before, strict=True)]
            loads = [
                sum(
                    task.desired_state <= TaskState.RUNNING
                    for task in swarm.tables.list_node_tasks(node)
                )
                for node in set(swarm.nodes) - swarm.agents.silent
            ]
            peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
            phases.append(Phase(name, *spent, peak_mb, (min(loads), max(loads))))
            before = _read_meters(swarm)
    return phases


async def _play(swarm, replicas, services):
    """Go through the phases, and yield the name of each at its end."""
    parts = {"replicas": replicas, "UpdateConfig": {"Parallelism": 100}}
    made = [await swarm.create(name=f"service-{number}", **parts) for number in range(services)]

    def count_running():
        return sum(
            t.node_id not in swarm.agents.silent for service in made for t in service.running
        )

    await until(lambda: count_running() == replicas * services, 600)
    yield "create"
    for node_id in swarm.nodes[: len(swarm.nodes) // 10]:
        await swarm.node_state(node_id, NodeState.DOWN)
    await asyncio.sleep(1)
    await until(lambda: count_running() == replicas * services, 600)
    yield "lose a tenth of the nodes"
    for service in made:
        await service.update(image="new")
    await until(lambda: all(service.status == "completed" for service in made), 6000)
    yield "update all, 100 at a time"
    for service in made:
        await service.update(replicas=replicas // 10)
    await until(lambda: count_running() == replicas // 10 * services, 600)
    yield "scale down to a tenth"
    for service in made:
        await service.remove()
    await asyncio.sleep(5)
    yield "remove"
