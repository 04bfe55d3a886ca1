"""The node side of attaching standalone containers to swarm networks (swarm/attachments.py).

`attach` asks a manager for a task and waits until that task starts, which provides the address. The
task completes when the container leaves the network or fails to join in time. Nothing is persisted
here: after a restart, the task resumes and completes if its container is not attached.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from sampan.errors import NotFound
from sampan.network.model import NoSuchNetwork
from sampan.network.overlay.attacher import NoPlace, OverlayAddress
from sampan.network.service import NodeNetworking
from sampan.swarm.agent.executor import ObservedTask, TaskUsage
from sampan.swarm.attachments import AttachmentWanted
from sampan.swarm.model import ContainerStatus, Task
from sampan.swarm.peer.client import NoManager

PATIENCE_S = 20.0  # for the attachment task to arrive on this node
JOINING_S = 60.0  # for the container to join once its address is available
LOOK_S = 10.0
AGAIN_S = 0.1

Ask = Callable[[AttachmentWanted], Awaitable[str]]


class SwarmNetworkAttacher:
    """Attaches standalone containers to swarm networks, and controls the attachment tasks."""

    def __init__(self, ask: Ask, sandboxes: NodeNetworking) -> None:
        self._ask = ask
        self._sandboxes = sandboxes
        self._places: dict[str, OverlayAddress] = {}  # by task id
        self._expected: dict[str, float] = {}  # event loop time, by task id
        self._over: set[str] = set()  # completed tasks, which managers may still return
        self._news = asyncio.Event()  # replaced whenever it is set

    # --- for networking ------------------------------------------------------------------

    async def attach(
        self, network: str, container_id: str, names: tuple[str, ...]
    ) -> OverlayAddress:
        """Request an address in the network from a manager, and wait for it.

        Raises NoSuchNetwork, or NoPlace on timeout or if no manager is reachable.
        """
        wanted = AttachmentWanted(network=network, container_id=container_id, names=names)
        try:
            async with asyncio.timeout(PATIENCE_S):
                task_id = await self._request_task(wanted)
                while task_id not in self._places:
                    await self._news.wait()
        except NotFound as error:
            raise NoSuchNetwork(network) from error
        except (TimeoutError, NoManager) as error:
            raise NoPlace from error
        return self._places[task_id]

    async def _request_task(self, wanted: AttachmentWanted) -> str:
        """Return the id of the attachment task; retry while managers return a completed one."""
        while True:
            task_id = await self._ask(wanted)
            if task_id not in self._over:
                self._expect(task_id)
                return task_id
            await asyncio.sleep(AGAIN_S)

    def _expect(self, task_id: str) -> None:
        """Set the deadline by which the attachment task's container must join its network."""
        self._expected[task_id] = asyncio.get_running_loop().time() + JOINING_S

    def left(self, container_id: str) -> None:
        """Wake the waiting tasks, because the container has left one network or all."""
        self._wake_waiters()

    # --- for the agent -------------------------------------------------------------------

    def controller(self, task: Task) -> "AttachmentController":
        return AttachmentController(self, task)

    def note_address(self, task: Task) -> None:
        """Hand the task's address to the `attach` call that waits for it."""
        place = task.networks[0]
        bare = [text.partition("/")[0] for text in place.addresses]
        six = next((text for text in bare if ":" in text), "")
        self._places[task.id] = OverlayAddress(place.network_id, bare[0], six)
        self._wake_waiters()

    async def wait_for_departure(self, task: Task, container_id: str) -> None:
        """Wait until the container has left the network, or has failed to join in time."""
        network_id = task.networks[0].network_id
        loop = asyncio.get_running_loop()
        if task.id not in self._expected:
            self._expect(task.id)  # the daemon has restarted
        while True:
            news = self._news
            if container_id in await self._sandboxes.containers_on(network_id):
                self._expected.pop(task.id, None)
            elif loop.time() > self._expected.get(task.id, 0.0):
                self._over.add(task.id)
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_S):
                    await news.wait()

    def forget(self, task: Task) -> None:
        """Drop the address and the joining deadline of an attachment task."""
        self._places.pop(task.id, None)
        self._expected.pop(task.id, None)

    def _wake_waiters(self) -> None:
        news, self._news = self._news, asyncio.Event()
        news.set()


class AttachmentController:
    """The agent's controller of an attachment task, which has no container of its own."""

    def __init__(self, attaching: SwarmNetworkAttacher, task: Task) -> None:
        self._attaching = attaching
        self._task = task
        attached = task.spec.NetworkAttachmentSpec
        self._container_id = attached.ContainerID if attached else ""

    async def prepare(self) -> None:
        """Do nothing: the network has been set up already."""

    async def start(self) -> None:
        """Make the task's address known to the container that is waiting to join."""
        self._attaching.note_address(self._task)

    async def wait(self) -> None:
        """Wait until the container has left the network, then forget the task."""
        self._attaching.note_address(self._task)  # also after a restart
        await self._attaching.wait_for_departure(self._task, self._container_id)
        self._attaching.forget(self._task)

    async def measure_usage(self) -> TaskUsage:
        """Return an empty usage, because an attachment task runs no process."""
        return TaskUsage()

    async def renew(self) -> None:
        """Do nothing: an attachment has no secrets or configs."""

    async def shutdown(self) -> None:
        """Forget the attachment task; its container is left alone."""
        self._attaching.forget(self._task)

    remove = shutdown

    async def observe(self) -> ObservedTask:
        """Return a status with only the attached container's id."""
        return ObservedTask(ContainerStatus(container_id=self._container_id))
