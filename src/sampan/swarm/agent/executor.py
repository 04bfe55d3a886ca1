"""The interfaces between an agent and the container engine, and their errors.

Each task has a controller, whose methods the task manager awaits one at a time. The methods must be
idempotent: they can be cancelled at any await, and are called again after a cancellation or a
daemon restart.

`DependencyNotReady` is transient and is retried. `TaskExited` reports how a container exited. Any
other SampanError is final; steps.py determines the resulting task state.
"""

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol

from msgspec import Struct

from sampan.errors import SampanError, Unavailable
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import (
    BaselineRequest,
    ContainerStatus,
    Node,
    NodeDescription,
    Task,
    TaskBaseline,
)
from sampan.swarm.networkstate import NodeNetworks
from sampan.wire.services import PortConfig


class DependencyNotReady(Unavailable):
    """Something that the task needs hasn't arrived: a network, a secret, a volume."""


class TaskExited(SampanError):
    """The container exited with a non-zero status. `cause` uses dockerd's wording."""

    def __init__(self, exit_code: int, cause: str = "") -> None:
        super().__init__(f"task: non-zero exit ({exit_code})" + (f": {cause}" if cause else ""))
        self.exit_code = exit_code


UNHEALTHY_MESSAGE = "dockerexec: unhealthy container"


class ObservedTask(Struct, frozen=True):
    """A task's container, if it has one, and its host-mode ports."""

    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()
    domain_port: int = 0


class TaskUsage(Struct, frozen=True):
    """CPU time and the number of accepted incoming connections."""

    cpu_ns: int = 0
    connections: int = 0


class TaskController(Protocol):
    async def prepare(self) -> None:
        """Fetch the image, check the networks, write the files and create the container."""

    async def start(self) -> None:
        """Start the container unless it was started, and wait until it is healthy and ready.

        Raises TaskExited if the container fails before that, and Conflict after a timeout.
        """

    async def wait(self) -> None:
        """Wait until the container exits with 0, or raise TaskExited.

        Stop it if it is unhealthy.
        """

    async def measure_usage(self) -> TaskUsage:
        """Return the running container's usage since its start. Raises SampanError."""

    async def update_files(self) -> None:
        """Update the running container's secrets and configs.

        May run concurrently with other methods. Raises SampanError.
        """

    async def measure_baseline(self, request: BaselineRequest) -> TaskBaseline:
        """Return what the running container serves. May run concurrently. Raises SampanError."""

    async def drain(self, task: Task) -> None:
        """Let the container finish its connections. `task` is the version that ends the task."""

    async def shutdown(self) -> None:
        """Stop the container with its grace period, if it runs."""

    async def remove(self) -> None:
        """Remove the task's container, anonymous volumes and files."""

    async def observe(self) -> ObservedTask:
        """Return the status and host-mode ports of the task's container, if it has one."""


class Executor(Protocol):
    async def describe(self) -> NodeDescription:
        """Return this node's description, which the agent sends when it opens a session."""

    async def configure(self, node: Node) -> None:
        """Apply this node's stored record. Called before any task and on each change."""

    async def apply_networks(self, networks: NodeNetworks) -> None:
        """Apply the network states. Failures are only logged."""

    def create_controller(self, task: Task, dependencies: Dependencies) -> TaskController:
        """Return a controller for the task, without touching any container."""

    async def remove_orphans(self, keep: frozenset[str]) -> None:
        """Remove the containers and files of all tasks except `keep`."""

    def stream_logs(
        self, task: Task, options: TaskLogOptions
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Stream the task's log in batches. Raises SampanError if it can't be read."""
