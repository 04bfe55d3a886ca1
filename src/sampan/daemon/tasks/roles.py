"""Wires agent, dispatcher and orchestration for this node's roles in a swarm.

    agent     runs tasks on this engine; its own manager is reached without a network
    manager   dispatcher with its routes; logs of tasks for the API (`logs`); the recorder's view
    leader    liveness of nodes, and orchestration (swarm/components)

`factories` builds what the node starts and stops with its role; see swarm/node/role_factories.py.
"""

import logging
import shutil
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct

from sampan.daemon.tasks.attachments import SwarmNetworkAttacher
from sampan.daemon.tasks.controller import TaskEngine
from sampan.daemon.tasks.domains import SwarmDomainReports
from sampan.daemon.tasks.executor import EngineExecutor, describe_engine, sweep_tasks
from sampan.daemon.tasks.image_copies import COPY_IMAGE, ImageCopies, await_second_copies
from sampan.daemon.tasks.node_data import NodeData
from sampan.daemon.tasks.overlay_feed import OverlayFeed
from sampan.engine.causes import SWARM, caused_by
from sampan.engine.events import EventLog
from sampan.engine.info import SystemInfo
from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.clock import SystemClock
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.log import fields
from sampan.recorder.swarm.alerts import READ_TOPIC, QueryManager, SharedAlerts
from sampan.recorder.swarm.health import report_failed_updates
from sampan.recorder.swarm.view import ReplicaView
from sampan.swarm.agent.agent import Agent
from sampan.swarm.agent.link import LocalLink, ManagerLink, ManagerPicker
from sampan.swarm.agent.task_records import TaskRecords
from sampan.swarm.agent.worker import Worker
from sampan.swarm.attachments import ATTACH, AttachmentTasks
from sampan.swarm.components import make_components
from sampan.swarm.control.events import make_client_event
from sampan.swarm.dispatcher.dispatcher import NodeDispatcher
from sampan.swarm.dispatcher.liveness import LivenessMonitor, SessionSource
from sampan.swarm.dispatcher.logs import LogBroker, TaskLogs
from sampan.swarm.dispatcher.routes import RemoteDispatcher, make_dispatcher_routes
from sampan.swarm.etcd.external import ExternalEtcd
from sampan.swarm.image_sources import ImageSources
from sampan.swarm.leader import FunctionComponent, SwarmComponent
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import Node, Task
from sampan.swarm.node.role_factories import (
    AgentContext,
    ManagerContext,
    ManagerServices,
    RoleFactories,
)
from sampan.swarm.releases.deployer import StackDeployer
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Store
from sampan.swarm.volume_locations import VolumeLocator
from sampan.wire.swarm import NodeSpec

log = logging.getLogger(__name__)


class _ManagerServices(Struct, frozen=True):
    dispatcher: NodeDispatcher
    broker: LogBroker
    logs: TaskLogs
    view: ReplicaView


class SwarmRoles:
    """Builds this daemon's components for each swarm role. `directory` is the agent's directory.

    `system` provides the engine's description.
    """

    def __init__(
        self,
        engine: TaskEngine,
        directory: Path,
        external: ExternalEtcd | None,
        system: SystemInfo,
        data: NodeData,
        *,
        domains: SwarmDomainReports,
    ) -> None:
        self._data = data
        self._system = system
        self._engine = engine
        self._directory = directory
        self._feed = OverlayFeed(engine.network, domains.domains.switching_to)
        self._clock = SystemClock()
        self._manager_services: _ManagerServices | None = None
        self.factories = RoleFactories(
            manager=self._make_manager,
            leader=self._make_leader,
            agent=self._make_agent,
            leave=self._leave,
            exchange_routes=[
                *engine.moving.routes(),
                *engine.shared_images.routes(),
                *data.routes(),
                *domains.routes(),
            ],
            external_etcd=external,
        )

    def read(
        self,
        tasks: Sequence[Task],
        options: TaskLogOptions,
        *,
        select_new: Callable[[Task], bool] | None = None,
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Stream the logs of tasks on any node. Raises Unavailable unless this is a manager."""
        if self._manager_services is None:
            raise Unavailable("this manager isn't ready")
        return self._manager_services.logs.read(
            tasks, options, select_new=select_new or (lambda _: False)
        )

    def find_view(self) -> ReplicaView | None:
        """Return the recorder's view of the swarm, if this is a manager."""
        return self._manager_services.view if self._manager_services else None

    async def _leave(self) -> None:
        """Remove the swarm's containers, networks and files.

        The agent must have stopped. Standalone containers are only disconnected, and moving volumes
        remain as local volumes.
        """
        await sweep_tasks(self._engine, frozenset())
        await self._disconnect_containers()
        self._engine.network.attacher = None
        self._engine.shared_images.managers = None
        await self._engine.moving.leave()
        await self._feed.leave()
        await self._engine.workers.run(partial(shutil.rmtree, self._directory, ignore_errors=True))
        await self._engine.workers.run(self._engine.files.close)

    async def _disconnect_containers(self) -> None:
        """Disconnect running standalone containers from swarm networks, logging failures."""
        for network in await self._engine.network.list():
            if network.scope != "swarm":
                continue
            for container in self._engine.containers.list_all():
                if container.state.pid and network.name in container.networks:
                    try:
                        await self._engine.connections.disconnect(network.id, container.id)
                    except SampanError as error:
                        log.warning(fields("overlay.not_left", id=container.id, why=error.message))

    # --- role factories ---------------------------------------------------------------------------

    def _make_manager(self, context: ManagerContext) -> ManagerServices:
        """Build a manager's dispatcher, log broker, peer routes and event publisher."""
        store = context.store
        dispatcher = NodeDispatcher(
            store,
            self._clock,
            lambda: _list_other_managers(context, up=True),
            context.is_store_unresponsive,
        )
        broker = LogBroker(dispatcher.find_session)
        logs = TaskLogs(store, lambda: [broker, *_list_other_managers(context)])
        alerts = SharedAlerts(partial(_list_alert_peers, context), self._clock)
        routes = [
            READ_TOPIC.route(lambda _node_id, topic: alerts.describe(topic)),
            *make_dispatcher_routes(dispatcher, broker),
            *AttachmentTasks(store).routes(),
            *ImageSources(store).routes(),
            *VolumeLocator(store).list_routes(),
            self._engine.shared_images.make_archive_route(store),
            *self._engine.shared_images.layers.make_routes(store),
            COPY_IMAGE.route(lambda _, query: self._engine.shared_images.fetch_by_id(query, "")),
        ]
        services = _ManagerServices(dispatcher, broker, logs, ReplicaView(store, alerts))
        components = [
            FunctionComponent("dispatcher", partial(self._run_dispatcher, services)),
            FunctionComponent("node data", partial(self._data.run_as_manager, context)),
            FunctionComponent("image copies", ImageCopies(store, self._engine.shared_images).run),
            FunctionComponent("events", partial(_publish_events, store, self._engine.events)),
            FunctionComponent(
                "failed updates", partial(report_failed_updates, store, self._engine.events)
            ),
        ]
        return ManagerServices(routes, components)

    async def _run_dispatcher(self, services: _ManagerServices) -> None:
        """Run the dispatcher as the current one, and close its sessions when it stops."""
        self._manager_services = services
        try:
            await services.dispatcher.run()
        finally:
            if self._manager_services is services:
                self._manager_services = None
            await run_shielded(services.dispatcher.close, what="sessions of nodes")

    def _make_leader(self, context: ManagerContext) -> Sequence[SwarmComponent]:
        """Build the components that only the leader runs: liveness and orchestration."""

        def list_claimants() -> list[SessionSource]:
            return [
                *_list_other_managers(context),
                *([self._manager_services.dispatcher] if self._manager_services else []),
            ]

        liveness = LivenessMonitor(context.store, self._clock, list_claimants)
        await_copies = partial(await_second_copies, context)
        deployer = StackDeployer(context.store, self._clock, self, await_copies)
        return [liveness, deployer, *make_components(context.store, self._clock)]

    def _make_agent(self, context: AgentContext) -> SwarmComponent:
        """Build the agent that runs the swarm's tasks on this engine.

        Also connects the engine's networking, image sharing and moving volumes to the managers.
        """
        network = self._engine.network
        caller = self._engine.shared_images.managers = self._engine.moving.managers = context.caller
        attacher = network.attacher = SwarmNetworkAttacher(partial(caller.call, ATTACH), network)
        description = describe_engine(self._system.info())
        node = Node(id=context.node_id, spec=NodeSpec(), description=description)
        executor = EngineExecutor(self._engine, self._system, self._feed, node, attacher)
        records = TaskRecords(context.directory / "tasks", self._engine.workers)

        def find_local_link() -> ManagerLink | None:
            services = self._manager_services
            if services is None:
                return None
            return LocalLink(services.dispatcher, services.broker, context.node_id, context.address)

        agent = Agent(
            executor=executor,
            worker=Worker(executor, records, self._clock),
            managers=ManagerPicker(caller.client, caller.managers, find_local_link),
            clock=self._clock,
            data_path_addr=context.data_path_addr,
            exchange_addr=context.exchange_addr,
        )
        return FunctionComponent("agent", partial(self._run_agent, agent))

    async def _run_agent(self, agent: Agent) -> None:
        """Run the agent together with the maintenance of networks and moving volumes.

        Unmounts the tmpfs of secrets and configs when it stops.
        """
        network = self._engine.network
        moving = self._engine.moving
        try:
            async with TaskGroup() as group:
                for routine in (
                    self._feed.run,
                    network.watch_nodes,
                    network.run_deferred,
                    moving.run,
                ):
                    group.create_task(routine())
                with caused_by(SWARM):
                    await agent.run()
        finally:
            self._engine.files.close()


def _list_other_managers(context: ManagerContext, *, up: bool = False) -> list[RemoteDispatcher]:
    """Return the other managers; with `up`, only those that aren't known to be down."""
    return [
        RemoteDispatcher(context.client, node.manager.addr)
        for node in context.store.tables.all(Node)
        if node.manager is not None
        and node.id != context.node_id
        and not (up and node.status.state == NodeState.DOWN)
    ]


def _list_alert_peers(context: ManagerContext) -> list[QueryManager]:
    """Return a call to each other manager that isn't known to be down."""
    return [
        partial(context.client.call, node.manager.addr, READ_TOPIC)
        for node in context.store.tables.all(Node)
        if node.manager and node.id != context.node_id and node.status.state != NodeState.DOWN
    ]


async def _publish_events(store: Store, events: EventLog) -> None:
    """Publish the store's changes as events with scope `swarm`, until cancelled."""
    with store.watch() as commits:
        async for commit in commits:
            for client_event in filter(None, map(make_client_event, commit.events)):
                event_args = (
                    client_event.type,
                    client_event.action,
                    client_event.actor_id,
                    client_event.attributes,
                )
                events.publish(*event_args, scope="swarm", time_ns=client_event.time_ns)
