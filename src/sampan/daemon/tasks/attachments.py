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
from sampan.network.overlay.attacher import AddressPending, OverlayAddress
from sampan.network.service import NodeNetworking
from sampan.swarm.agent.executor import ObservedTask, TaskUsage
from sampan.swarm.attachments import AttachmentRequest
from sampan.swarm.model import BaselineRequest, ContainerStatus, Task, TaskBaseline
from sampan.swarm.peer.client import NoManager

ATTACH_TIMEOUT_S = 20.0  # for the attachment task to arrive on this node
JOIN_TIMEOUT_S = 60.0  # for the container to join once its address is available
POLL_INTERVAL_S = 10.0
RETRY_DELAY_S = 0.1

AttachCall = Callable[[AttachmentRequest], Awaitable[str]]


class SwarmNetworkAttacher:
    """Attaches standalone containers to swarm networks, and controls the attachment tasks."""

    def __init__(self, call_manager: AttachCall, sandboxes: NodeNetworking) -> None:
        self._call_manager = call_manager
        self._sandboxes = sandboxes
        self._addresses: dict[str, OverlayAddress] = {}  # by task id
        self._join_deadlines: dict[str, float] = {}  # event loop time, by task id
        self._completed: set[str] = set()  # completed tasks, which managers may still return
        self._changed = asyncio.Event()  # replaced whenever it is set

    # --- for networking ------------------------------------------------------------------

    async def attach(
        self, network: str, container_id: str, names: tuple[str, ...]
    ) -> OverlayAddress:
        """Request an address in the network from a manager, and wait for it.

        Raises NoSuchNetwork, or AddressPending on timeout or if no manager is reachable.
        """
        request = AttachmentRequest(network=network, container_id=container_id, names=names)
        try:
            async with asyncio.timeout(ATTACH_TIMEOUT_S):
                task_id = await self._request_task(request)
                while task_id not in self._addresses:
                    await self._changed.wait()
        except NotFound as error:
            raise NoSuchNetwork(network) from error
        except (TimeoutError, NoManager) as error:
            raise AddressPending from error
        return self._addresses[task_id]

    async def _request_task(self, request: AttachmentRequest) -> str:
        """Return the id of the attachment task, and set its join deadline.

        Retries while managers return a completed task.
        """
        while True:
            task_id = await self._call_manager(request)
            if task_id not in self._completed:
                self._set_join_deadline(task_id)
                return task_id
            await asyncio.sleep(RETRY_DELAY_S)

    def _set_join_deadline(self, task_id: str) -> None:
        """Set the deadline by which the attachment task's container must join its network."""
        self._join_deadlines[task_id] = asyncio.get_running_loop().time() + JOIN_TIMEOUT_S

    def notify_left(self, container_id: str) -> None:
        """Wake the waiting tasks, because the container has left one network or all."""
        self._wake_waiters()

    # --- for the agent -------------------------------------------------------------------

    def make_controller(self, task: Task) -> "AttachmentController":
        return AttachmentController(self, task)

    def record_address(self, task: Task) -> None:
        """Store the task's address in its first network, and wake the waiting `attach` calls."""
        attachment = task.networks[0]
        ips = [text.partition("/")[0] for text in attachment.addresses]
        ipv6 = next((text for text in ips if ":" in text), "")
        self._addresses[task.id] = OverlayAddress(attachment.network_id, ips[0], ipv6)
        self._wake_waiters()

    async def wait_for_departure(self, task: Task, container_id: str) -> None:
        """Wait until the container has left the network, or has failed to join in time.

        Then marks the task as completed, so that `attach` requests a new one.
        """
        network_id = task.networks[0].network_id
        loop = asyncio.get_running_loop()
        if task.id not in self._join_deadlines:
            self._set_join_deadline(task.id)  # the daemon has restarted
        while True:
            changed = self._changed
            if container_id in await self._sandboxes.list_endpoints(network_id):
                self._join_deadlines.pop(task.id, None)
            elif loop.time() > self._join_deadlines.get(task.id, 0.0):
                self._completed.add(task.id)
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_S):
                    await changed.wait()

    def forget(self, task: Task) -> None:
        """Drop the address and the joining deadline of an attachment task."""
        self._addresses.pop(task.id, None)
        self._join_deadlines.pop(task.id, None)

    def _wake_waiters(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()


class AttachmentController:
    """The agent's controller of an attachment task, which has no container of its own."""

    def __init__(self, attacher: SwarmNetworkAttacher, task: Task) -> None:
        self._attacher = attacher
        self._task = task
        spec = task.spec.NetworkAttachmentSpec
        self._container_id = spec.ContainerID if spec else ""

    async def prepare(self) -> None:
        """Do nothing: the network has been set up already."""

    async def start(self) -> None:
        """Make the task's address known to the container that is waiting to join."""
        self._attacher.record_address(self._task)

    async def wait(self) -> None:
        """Publish the address, wait until the container leaves or fails to join, then forget it."""
        self._attacher.record_address(self._task)  # also after a restart
        await self._attacher.wait_for_departure(self._task, self._container_id)
        self._attacher.forget(self._task)

    async def measure_usage(self) -> TaskUsage:
        """Return an empty usage, because an attachment task runs no process."""
        return TaskUsage()

    async def update_files(self) -> None:
        """Do nothing: an attachment has no secrets or configs."""

    async def measure_baseline(self, request: BaselineRequest) -> TaskBaseline:
        """Return an empty baseline, because an attachment task serves nothing."""
        return TaskBaseline(request_id=request.id)

    async def drain(self, task: Task) -> None:
        """Do nothing: the attached container keeps its connections."""

    async def shutdown(self) -> None:
        """Forget the attachment task; its container is left alone."""
        self._attacher.forget(self._task)

    remove = shutdown

    async def observe(self) -> ObservedTask:
        """Return a status with only the attached container's id."""
        return ObservedTask(ContainerStatus(container_id=self._container_id))
