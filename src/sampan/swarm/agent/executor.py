"""The interfaces between an agent and the engine that runs its containers, and their errors.

Each task has a controller. The task's manager awaits its methods one at a time. They may be
cancelled at any await, and are called again after that or after a restart of the daemon: each looks
at what is there and goes on from it.

Failures: `NotYet` passes by itself and is tried again; `TaskExited` tells how a container ended;
any other SampanError is final (see steps.py for what it makes of the task).
"""

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol

from msgspec import Struct

from sampan.errors import SampanError, Unavailable
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import ContainerStatus, Node, NodeDescription, Task
from sampan.swarm.networkstate import NodeNetworks
from sampan.wire.services import PortConfig


class NotYet(Unavailable):
    """Something that the task needs hasn't arrived: a network, a secret, a volume."""


class TaskExited(SampanError):
    """The container ended with another status than 0; `cause` as dockerd words it."""

    def __init__(self, exit_code: int, cause: str = "") -> None:
        super().__init__(f"task: non-zero exit ({exit_code})" + (f": {cause}" if cause else ""))
        self.exit_code = exit_code


UNHEALTHY = "dockerexec: unhealthy container"


class ObservedTask(Struct, frozen=True):
    """A task's container, if it has one, and its host-mode ports."""

    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()


class TaskUsage(Struct, frozen=True):
    """Processor time, and the connections that were accepted from others."""

    cpu_ns: int = 0
    connections: int = 0


class TaskController(Protocol):
    async def prepare(self) -> None:
        """Fetch the image, check the networks, write the files and create the container."""

    async def start(self) -> None:
        """Start the container unless it was started; wait until it is healthy, if it has a check.
        Raises TaskExited if it fails before that.
        """

    async def wait(self) -> None:
        """Wait until the container ends with 0, or raise TaskExited. Stop it if it is unhealthy."""

    async def measure_usage(self) -> TaskUsage:
        """Return the running container's usage since its start. Raises SampanError."""

    async def renew(self) -> None:
        """Show the running container its changed secrets and configs. May be called while another
        method runs. Raises SampanError.
        """

    async def shutdown(self) -> None:
        """Stop the container with its grace period, if it runs."""

    async def remove(self) -> None:
        """Remove the task's container, anonymous volumes and files."""

    async def observe(self) -> ObservedTask: ...


class Executor(Protocol):
    async def describe(self) -> NodeDescription: ...

    async def configure(self, node: Node) -> None:
        """Take note of this node as the store has it; called before any task and on each change."""

    async def networks(self, networks: NodeNetworks) -> None:
        """Apply the network states. Failures are only logged."""

    def controller(self, task: Task, dependencies: Dependencies) -> TaskController:
        """Return a controller for the task, without touching any container."""

    async def sweep(self, keep: frozenset[str]) -> None:
        """Remove the containers and files of all tasks except `keep`."""

    def logs(
        self, task: Task, options: TaskLogOptions
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Stream the task's log in batches. Raises SampanError if it can't be read."""
