"""An atomic stack in a simulated swarm. An image's name says how its tasks behave."""

import asyncio
from contextlib import asynccontextmanager

from sampan.errors import Conflict
from sampan.swarm.control.nodes import ManagerState
from sampan.swarm.control.services import SwarmServices
from sampan.swarm.control.stacks import SwarmStacks
from sampan.swarm.messages import TaskLogLine
from sampan.swarm.model import Service, generate_id
from sampan.swarm.releases.deployer import StackDeployer
from sampan.swarm.states import TaskState
from sampan.wire.projects.deploys import TargetDependency
from sampan.wire.projects.stacks import StackDeployRequest, StackRollbackRequest, StackService
from simulation.agents import Behaviour
from simulation.objects import job, spec
from simulation.swarm import Deployed, Swarm
from simulation.virtual import NANOS, until

NAME = "shop"


def service(name, image="v1", replicas=1, *, needs=(), order="start-first", **parts):
    policy = {"Parallelism": 1, "Order": order, "Monitor": NANOS}
    return StackService(
        Name=name,
        Spec=spec(f"{NAME}_{name}", replicas, image, **{"UpdateConfig": policy} | parts),
        DependsOn=[TargetDependency(Service=other) for other in needs],
        IsMigration=name == "migrate",
    )


def migration(image="v1", **parts):
    return service("migrate", image, Mode=job(), UpdateConfig=None, **parts)


def database(node_id, image="v1", name="db", volumes=("data",), constraints=()):
    mounts = [{"Type": "volume", "Source": volume, "Target": f"/{volume}"} for volume in volumes]
    placement = {"Constraints": [*constraints, f"node.id=={node_id}"]}
    return service(name, image, order="stop-first", Mounts=mounts, Placement=placement)


class Stack:
    """Also stands in for the managers' states, their images and the source of logs."""

    def __init__(self):
        self.swarm = swarm = Swarm()
        self.tables = swarm.tables
        self.api = SwarmStacks(swarm.store, swarm.clock, self, self._find_image)
        self.services = SwarmServices(swarm.store, generate_id, self._find_image)
        self.started = {}  # every task that has started, by ID, in order
        self.has_leader = True
        self._deployers = []
        swarm.agents.behave = self._behave

    @asynccontextmanager
    async def running(self):
        async with self.swarm.running():
            self.nodes = await self.swarm.add_nodes(3)
            self.add_deployer()
            try:
                yield self
            finally:
                await self._stop_deployers()

    def add_deployer(self):
        deployer = StackDeployer(self.swarm.store, self.swarm.clock, self, self._await_copies)
        self._deployers.append(asyncio.create_task(deployer.run()))

    async def _stop_deployers(self):
        while self._deployers:
            task = self._deployers.pop()
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled(), task.result()

    async def new_leader(self):
        await self._stop_deployers()
        await self.swarm.new_leader()
        self.add_deployer()

    def _behave(self, task):
        image = task.spec.ContainerSpec.Image
        if task.status.state is TaskState.STARTING:
            self.started.setdefault(task.id, task)
        if "missing" in image:
            return Behaviour(rejected=True)
        if task.job_iteration is not None:
            ends = TaskState.FAILED if "broken" in image else TaskState.COMPLETE
            return Behaviour(runs_for_s=None if "hangs" in image else 2, ends=ends)
        return Behaviour(is_ready="broken" not in image, starts_s=9999 if "hangs" in image else 1)

    async def _find_image(self, _name):
        return None

    async def _await_copies(self, _images):
        return True

    def get_manager_states(self):
        return {"manager": ManagerState(is_leader=self.has_leader, is_reachable=True)}

    async def read(self, tasks, _options):
        yield [TaskLogLine(task_id=tasks[0].id, time_ns=0, stream="stdout", data=b"last words\n")]

    def _identify(self):
        return {"Id": generate_id(), "Last": self.api.describe_head(NAME).Last}

    async def begin(self, *services, **fields):
        request = StackDeployRequest(Services=list(services), **self._identify() | fields)
        await self.api.deploy(NAME, request, "ann")
        return request.Id

    async def await_result(self, change):
        """Return the change's error, or "" for a success."""
        try:
            async with asyncio.timeout(400):
                if self.api.find_change(NAME, change):
                    self.events = [event async for event in self.api.follow(NAME, change)]
        except Conflict as error:
            return error.message
        return ""

    async def deploy(self, *services, **fields):
        assert await self.await_result(await self.begin(*services, **fields)) == ""

    async def fail(self, *services, **fields):
        error = await self.await_result(await self.begin(*services, **fields))
        assert error
        return error

    async def roll_back(self, **fields):
        request = StackRollbackRequest(**self._identify(), **fields)
        await self.api.roll_back(NAME, request, "ann")
        assert await self.await_result(request.Id) == ""
        return request.Id

    async def update(self, name, change, **options):
        """Change a service's spec as another client does."""
        stored = self[name].record
        await self.services.update(stored.id, stored.version, change(stored.spec), **options)

    def __getitem__(self, name):
        return Deployed(self.swarm.store, self.tables.find_named(Service, f"{NAME}_{name}").id, {})

    def list_starts(self, name):
        """Return the image of each task of the service that has ever started."""
        tasks = (task for task in self.started.values() if task.service_name == f"{NAME}_{name}")
        return [task.spec.ContainerSpec.Image for task in tasks]

    async def until_started(self, name, image):
        await until(lambda: image in self.list_starts(name))

    @property
    def images(self):
        """Return the image in each service's spec."""
        return {
            stored.spec.Name.removeprefix(f"{NAME}_"): stored.spec.TaskTemplate.ContainerSpec.Image
            for stored in self.tables.all(Service)
        }

    @property
    def view(self):
        return self.api.inspect(NAME)

    @property
    def states(self):
        return ["active" if row.IsActive else row.State for row in self.api.list_releases(NAME)]
