"""A node without a kernel: containers that outlive agents, and links that can be cut."""

import asyncio
import errno
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from sampan.errors import NotFound, Unavailable
from sampan.swarm.agent.agent import Agent
from sampan.swarm.agent.executor import ObservedTask, TaskExited
from sampan.swarm.agent.link import LocalLink
from sampan.swarm.agent.worker import Worker
from sampan.swarm.concurrency import cancel_all
from sampan.swarm.dispatcher.dispatcher import NodeDispatcher
from sampan.swarm.dispatcher.logs import LogBroker
from sampan.swarm.dispatcher.routes import REPORT
from sampan.swarm.model import Cluster, ContainerStatus, Node, NodeDescription, Task
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Create
from sampan.wire.swarm import SwarmSpec
from simulation.objects import change, node, task
from simulation.store import MemoryStore
from simulation.virtual import VirtualClock, until


@dataclass
class Container:
    running: bool = False
    exit_code: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def end(self, exit_code: int) -> None:
        self.running = False
        self.exit_code = exit_code
        self.changed.set()


class Machine:
    """What survives the agent: containers and files. An Executor too."""

    def __init__(self) -> None:
        # by task id
        self.containers = {}
        self.documents = {}
        self.log = {}
        self.starts = Counter()
        self.failures = {}  # of preparing, by image
        self.disk_full = False
        self.networks_seen = None
        self.networks_take_s = 0

    async def load(self):
        return list(self.documents.values())

    async def save(self, record) -> None:
        await asyncio.sleep(0.001)
        if self.disk_full:
            raise OSError(errno.ENOSPC, "no room")
        self.documents[record.task.id] = record

    async def delete(self, task_id: str) -> None:
        await asyncio.sleep(0.001)
        self.documents.pop(task_id, None)

    async def describe(self) -> NodeDescription:
        return NodeDescription(hostname="fake")

    async def configure(self, node: Node) -> None: ...

    async def apply_networks(self, networks) -> None:
        await asyncio.sleep(self.networks_take_s)
        self.networks_seen = networks

    def create_controller(self, task: Task, dependencies) -> "FakeController":
        return FakeController(self, task)

    async def remove_orphans(self, keep: frozenset[str]) -> None:
        for task_id in self.containers.keys() - keep:
            self.remove(task_id)

    async def stream_logs(self, task: Task, options):
        lines = self.log.get(task.id, [])
        if lines is None:
            raise NotFound(f"No such container: {task.id}")
        for start in range(0, len(lines), 100):
            yield lines[start : start + 100]
        if options.follow:
            await asyncio.sleep(3600)

    def remove(self, task_id: str) -> None:
        self.containers.pop(task_id, Container()).end(137)


@dataclass
class FakeController:
    machine: Machine
    task: Task

    def _get(self) -> Container:
        container = self.machine.containers.get(self.task.id)
        if container is None:
            raise NotFound(f"No such container: {self.task.name}")
        return container

    async def prepare(self) -> None:
        await asyncio.sleep(0.5)
        if failure := self.machine.failures.get(self.task.spec.ContainerSpec.Image):
            raise failure
        self.machine.containers.setdefault(self.task.id, Container())

    async def start(self) -> None:
        container = self._get()
        await asyncio.sleep(0.2)
        if not container.running and not container.changed.is_set():
            self.machine.starts[self.task.id] += 1
            container.running = True

    async def wait(self) -> None:
        container = self._get()
        await container.changed.wait()
        self._get()  # it may have been removed
        if container.exit_code:
            raise TaskExited(container.exit_code)

    async def update_files(self) -> None: ...

    async def shutdown(self) -> None:
        container = self.machine.containers.get(self.task.id)
        if container is not None and container.running:
            await asyncio.sleep(0.3)
            container.end(143)

    async def remove(self) -> None:
        self.machine.remove(self.task.id)

    async def observe(self) -> ObservedTask:
        if self.task.id not in self.machine.containers:
            return ObservedTask()
        return ObservedTask(ContainerStatus(container_id=f"c-{self.task.id}"))


class CutLink:
    """A link over a net that can be cut: then nothing comes, and calls fail after a while."""

    def __init__(self, link, net: "Net") -> None:
        self._link = link
        self._net = net
        self.address = link.address

    @asynccontextmanager
    async def open_session(self, hello):
        await self._net.pass_through()
        async with self._link.open_session(hello) as messages:
            yield self._passed(messages)

    async def _passed(self, messages):
        async for message in messages:
            if self._net.cut:
                await asyncio.sleep(3600)
            yield message

    async def call(self, method, question, timeout_s=0):
        await self._net.pass_through()
        answer = await self._link.call(method, question)
        if method is REPORT:  # the answer gets lost: it is done all the same
            await self._net.pass_through()
        return answer


class Net:
    cut = False

    async def pass_through(self) -> None:
        await asyncio.sleep(0.001)
        if self.cut:
            await asyncio.sleep(3)
            raise Unavailable("no answer")


class Manager:
    """One manager's dispatcher, running."""

    def __init__(self, store) -> None:
        self.store = store
        self.others = []
        self.is_store_silent = False
        self.dispatcher = NodeDispatcher(
            store, VirtualClock(), lambda: self.others, lambda: self.is_store_silent
        )
        self.broker = LogBroker(self.dispatcher.find_session)
        self.running = asyncio.ensure_future(self.dispatcher.run())

    def link(self, node_id: str, net: Net) -> CutLink:
        return CutLink(LocalLink(self.dispatcher, self.broker, node_id, "10.0.0.9"), net)

    async def die(self) -> None:
        for session in list(self.dispatcher._sessions.values()):
            session.end()
        await cancel_all([self.running])


class Managers:
    """Tries one after the other."""

    def __init__(self, links) -> None:
        self.links = list(links)

    def pick(self):
        return self.links[0]

    def record_success(self, link) -> None: ...

    def record_failure(self, link) -> None:
        self.links.append(self.links.pop(0))

    def set_addresses(self, addresses) -> None: ...


class RunningAgent:
    """An agent process: killing it leaves the machine as it is."""

    def __init__(self, machine: Machine, links) -> None:
        clock = VirtualClock()
        self.worker = Worker(machine, machine, clock)
        self.agent = Agent(
            executor=machine, worker=self.worker, managers=Managers(links), clock=clock
        )
        self.running = asyncio.ensure_future(self.agent.run())

    async def kill(self) -> None:
        await cancel_all([self.running])


class World:
    """One manager, one node."""

    def __init__(self) -> None:
        self.store = MemoryStore(VirtualClock().now_ns)
        self.managers = [Manager(self.store)]
        self.machine = Machine()
        self.net = Net()
        self.agent: RunningAgent | None = None

    def start(self) -> None:
        links = [manager.link("node1", self.net) for manager in self.managers]
        self.agent = RunningAgent(self.machine, links)

    async def begin(self, *items) -> None:
        await begin(self.store, *items)
        self.start()

    async def run(self, *task_ids: str) -> None:
        """Create the tasks, start the agent, and wait until they run."""
        await self.begin(*map(task, task_ids))
        for task_id in task_ids:
            await self.until(task_id, TaskState.RUNNING)

    async def until(self, task_id: str, state: TaskState, within_s: float = 30):
        """Wait until the store has the task in this state, and return its status."""
        await until(lambda: self.task(task_id).status.state == state, within_s)
        return self.task(task_id).status

    async def wish(self, task_id: str, desired: TaskState) -> None:
        """Do what an orchestrator does."""
        there = self.task(task_id)
        await change(self.store, there, desired_state=max(desired, there.desired_state))

    def task(self, task_id: str) -> Task:
        return self.store.tables.find(Task, task_id)

    def state(self, task_id: str) -> TaskState:
        return self.task(task_id).status.state

    @property
    def node(self) -> Node:
        return self.store.tables.find(Node, "node1")


async def begin(store, *items) -> None:
    cluster = Cluster(id="cluster1", spec=SwarmSpec(Name="default"))
    await store.apply(*map(Create, (cluster, node(), *items)))
