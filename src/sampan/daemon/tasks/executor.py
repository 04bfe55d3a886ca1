"""Implements the swarm agent's executor (swarm/agent/executor.py) on this engine."""

import asyncio
import logging
import socket
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from msgspec.structs import replace

from sampan.daemon.tasks.attachments import SwarmNetworkAttacher
from sampan.daemon.tasks.controller import ContainerController, TaskEngine, get_task_id
from sampan.daemon.tasks.overlay_feed import OverlayFeed
from sampan.engine.containers.io.logs import LogSelection as EngineLogOptions
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.info import SystemInfo
from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.agent.executor import TaskController
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import Node, NodeDescription, NodePlugin, Task
from sampan.swarm.networkstate import NodeNetworks
from sampan.wire.extensions.features import FEATURES
from sampan.wire.services import ResourceAmounts
from sampan.wire.system import Info

log = logging.getLogger(__name__)

START_POLL_INTERVAL_S = 0.2


class EngineExecutor(BaseComponent):
    """Runs tasks on this engine. `feed` applies network states to the engine's networking."""

    engine: TaskEngine
    system: SystemInfo
    feed: OverlayFeed
    node: Node  # a placeholder until a manager sends the stored record
    attacher: SwarmNetworkAttacher

    async def describe(self) -> NodeDescription:
        """Describe this node to the managers, with its network encryption key."""
        key = await self.engine.network.ensure_encryption_key()
        return replace(describe_engine(self.system.info()), encryption_key=key, features=FEATURES)

    async def configure(self, node: Node) -> None:
        """Remember this node's record as the managers last sent it."""
        self.node = node

    async def apply_networks(self, networks: NodeNetworks) -> None:
        """Apply the swarm's network state to this engine's networking."""
        await self.feed.apply(networks)

    def create_controller(self, task: Task, dependencies: Dependencies) -> TaskController:
        """Return an attachment controller for an attachment task, else a container controller."""
        if task.spec.NetworkAttachmentSpec is not None:
            return self.attacher.make_controller(task)
        return ContainerController(self.engine, task, lambda: self.node, dependencies)

    async def remove_orphans(self, keep: frozenset[str]) -> None:
        """Remove the containers, anonymous volumes and files of the tasks that aren't in `keep`."""
        await sweep_tasks(self.engine, keep)

    async def stream_logs(
        self, task: Task, options: TaskLogOptions
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Yield log batches; with `follow`, wait for the start first. Raises NoSuchContainer."""
        container = self.engine.containers.find(task.name)
        if container is None:
            raise NoSuchContainer(task.name)
        while options.follow and not container.state.started_ns:
            await asyncio.sleep(START_POLL_INTERVAL_S)
            container = self.engine.containers.get(task.name)
        selection = EngineLogOptions(
            stdout=options.stdout,
            stderr=options.stderr,
            follow=options.follow,
            tail=options.tail,
            since_ns=options.since_ns,
            until_ns=options.until_ns,
        )
        async with aclosing(
            self.engine.lifecycle.logs.read_records(container, selection)
        ) as batches:
            async for batch in batches:
                yield [
                    TaskLogLine(
                        task_id=task.id,
                        stream=record.stream,
                        time_ns=record.time_ns,
                        data=record.line,
                        details=record.attrs or {},
                    )
                    for record in batch
                ]


async def sweep_tasks(engine: TaskEngine, keep: frozenset[str]) -> None:
    """Remove the containers and files of all tasks but those to keep.

    Anonymous volumes are removed too. A failed container removal is only logged.
    """
    for container in engine.containers.list():
        task_id = get_task_id(container)
        if not task_id or task_id in keep:
            continue
        log.info(fields("task.leftover", container=container.id, task=task_id))
        try:
            await engine.lifecycle.remover.remove(container.id, force=True, volumes=True)
        except SampanError as error:
            log.warning(fields("task.leftover_stays", task=task_id, why=error.message))
    await engine.workers.run(engine.files.sweep, keep)


def describe_engine(info: Info) -> NodeDescription:
    """Return the node's description from `/info`, with the current host name."""
    return NodeDescription(
        hostname=socket.gethostname(),
        os=info.OSType,
        architecture=info.Architecture,
        resources=ResourceAmounts(
            NanoCPUs=info.NCPU * 1_000_000_000,
            MemoryBytes=info.MemTotal,
            GenericResources=info.GenericResources,
        ),
        engine_version=info.ServerVersion,
        engine_labels=dict(label.partition("=")[::2] for label in info.Labels or ()),
        plugins=tuple(
            NodePlugin(type=kind, name=name)
            for kind in ("Log", "Network", "Volume")
            for name in getattr(info.Plugins, kind) or ()
        ),
    )
