"""A swarm in virtual time: the leader's components, a store in memory, agents of all nodes."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

from msgspec.structs import replace

from sampan.lib.concurrency.tasks import background_tasks
from sampan.swarm.allocator.subnets import make_ingress_network
from sampan.swarm.components import make_components
from sampan.swarm.model import (
    Cluster,
    JobStatus,
    Node,
    NodeDescription,
    NodePlugin,
    NodeStatus,
    Service,
    generate_id,
)
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, Remove
from sampan.wire.extensions.features import FEATURES
from sampan.wire.services import ResourceAmounts
from sampan.wire.swarm import NodeSpec, OrchestrationConfig, SwarmSpec
from simulation.agents import Agents, Behaviour
from simulation.laws import breaches
from simulation.objects import change, spec
from simulation.store import MemoryStore
from simulation.virtual import NANOS, VirtualClock, until


class Swarm:
    """`lawful` False: without the laws checked at each commit (large simulations)."""

    def __init__(self, *, lawful=True):
        self.clock = VirtualClock()
        self.store = MemoryStore(self.clock.now_ns)
        self.tables = self.store.tables
        self.agents = Agents(self.store, self.clock)
        self.breaches = []
        self.nodes = []  # their ids
        self.parts = make_components(self.store, self.clock)
        self._lawful = lawful
        self._leader = self._group = None

    @asynccontextmanager
    async def running(self):
        await self.store.apply(
            Create(Cluster(id=generate_id(), spec=SwarmSpec(Name="default"))),
            Create(make_ingress_network()),
        )
        async with background_tasks() as group:
            self._group = group
            if self._lawful:
                group.create_task(self._watch_laws())
            group.create_task(self.agents.run())
            group.create_task(self._lead())
            await asyncio.sleep(0.01)
            yield self
        assert self.breaches == []

    async def _lead(self):
        self._leader = asyncio.current_task()
        async with asyncio.TaskGroup() as group:
            for part in self.parts:
                group.create_task(part.run())

    async def _watch_laws(self):
        lost = set()
        with self.store.watch() as commits:
            async for commit in commits:
                self.breaches += breaches(self.tables, commit, lost)

    async def new_leader(self):
        """The old one is gone at once, and with it all that it remembered."""
        self.end_leader()
        self.parts = make_components(self.store, self.clock)
        self._group.create_task(self._lead())
        await asyncio.sleep(0.01)

    def end_leader(self):
        self._leader.cancel()

    def behave(self, **how):
        """Let the containers of all tasks fare alike."""
        self.agents.behave = lambda _: Behaviour(**how)

    async def keep_history(self, limit):
        cluster = self.tables.cluster
        config = OrchestrationConfig(TaskHistoryRetentionLimit=limit)
        await change(self.store, cluster, spec=replace(cluster.spec, Orchestration=config))

    async def add_nodes(self, count, **labels):
        description = NodeDescription(
            os="linux",
            architecture="x86_64",
            resources=ResourceAmounts(NanoCPUs=8 * NANOS, MemoryBytes=16 << 30),
            plugins=(NodePlugin(type="Network", name="overlay"),),
            features=FEATURES,
        )
        nodes = [
            Node(
                id=generate_id(),
                spec=NodeSpec(Role="worker", Availability="active", Labels=labels),
                status=NodeStatus(state=NodeState.READY, addr="192.0.2.1"),
                description=replace(description, hostname=f"node-{len(self.nodes) + number}"),
            )
            for number in range(count)
        ]
        await self.store.apply(*map(Create, nodes))
        self.nodes += (added := [node.id for node in nodes])
        return added

    def node(self, node_id):
        return self.tables.find(Node, node_id)

    async def change_node(self, node_id, **parts):
        node = self.node(node_id)
        await change(self.store, node, spec=replace(node.spec, **parts))

    async def node_state(self, node_id, state):
        (self.agents.silent.add if state == NodeState.DOWN else self.agents.silent.discard)(node_id)
        status = NodeStatus(state=state, addr="192.0.2.1", since_ns=self.clock.now_ns())
        await change(self.store, self.node(node_id), status=status)

    async def create(self, nodes=0, **parts):
        """Add so many nodes, and a service whose `parts` are those of `objects.spec`."""
        await self.add_nodes(nodes)
        made = Service(id=generate_id(), spec=spec(**parts), spec_version=1)
        await self.store.apply(Create(made))
        return Deployed(self.store, made.id, parts)

    async def start(self, nodes=0, running=0, **parts):
        """Create a service, and wait until all its replicas run, or as many as `running`."""
        made = await self.create(nodes, **parts)
        await made.until_running(running or parts.get("replicas", 1))
        return made


class Deployed:
    """A service, changed as the API does it. Waits return the seconds that they took."""

    def __init__(self, store, identifier, parts):
        self._store = store
        self.id = identifier
        self._parts = parts

    @property
    def record(self):
        return self._store.tables.find(Service, self.id)

    @property
    def status(self):
        return self.record.update_state

    def tasks(self, state=None):
        tasks = self._store.tables.list_service_tasks(self.id)
        chosen = (task for task in tasks if state in {None, task.status.state})
        return sorted(chosen, key=lambda task: (task.slot, task.created_ns, task.id))

    @property
    def wanted(self):
        return [task for task in self.tasks() if task.desired_state <= TaskState.COMPLETE]

    @property
    def running(self):
        """The tasks that run and shall go on."""
        return [task for task in self.wanted if task.status.state == TaskState.RUNNING]

    @property
    def loads(self):
        return Counter(task.node_id for task in self.running)

    @property
    def images(self):
        return Counter(task.spec.ContainerSpec.Image for task in self.running)

    async def update(self, **parts):
        """Change some parts of the spec, and keep the others."""
        self._parts |= parts
        old = self.record
        new = spec(**self._parts)
        is_job = new.Mode.ReplicatedJob or new.Mode.GlobalJob is not None
        await change(
            self._store,
            old,
            spec=new,
            spec_version=max(old.spec_version, old.previous_spec_version) + 1,
            previous_spec=old.spec,
            previous_spec_version=old.spec_version,
            update_status=None,
            job=JobStatus(iteration=(old.job.iteration if old.job else 0) + 1) if is_job else None,
        )

    async def roll(self, **parts):
        await self.update(**parts)
        return await self.until_status("completed", 100)

    async def scale(self, replicas):
        await self.update(replicas=replicas)
        return await self.until_running(replicas)

    async def remove(self):
        await self._store.apply(Remove(self.record))

    async def until_running(self, count):
        return await until(lambda: len(self.running) == count)

    async def until_status(self, status, within_s=60):
        return await until(lambda: self.status == status, within_s)
