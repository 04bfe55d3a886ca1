"""What this node does as a member of a swarm: joins agent, dispatcher and orchestration.

    agent     runs tasks on this engine; its own manager is reached without a network
    manager   dispatcher with its routes; logs of tasks for the API (`logs`)
    leader    liveness of nodes, and orchestration (swarm/components)

`duties` is what the node starts and stops with its role; see swarm/node/duties.py.
"""

import logging
import shutil
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial
from pathlib import Path

from sampan.daemon.attaching import Attaching
from sampan.daemon.executor import EngineExecutor, described, sweep
from sampan.daemon.overlay_feed import OverlayFeed
from sampan.daemon.task_controller import TaskEngine
from sampan.engine.events import EventLog
from sampan.engine.info import SystemInfo
from sampan.errors import Unavailable
from sampan.lib import gotime
from sampan.lib.cleanup import shielded
from sampan.lib.clock import SystemClock
from sampan.lib.dataclass import dataclass
from sampan.lib.tasks import TaskGroup
from sampan.swarm.agent.agent import Agent
from sampan.swarm.agent.link import Link
from sampan.swarm.agent.local import TaskFolder, TaskRecords
from sampan.swarm.agent.peer_link import LocalLink, PeerManagers
from sampan.swarm.agent.reports import Reports
from sampan.swarm.agent.worker import Worker
from sampan.swarm.attachments import ATTACH, Attachments
from sampan.swarm.components import components
from sampan.swarm.control.happenings import happening
from sampan.swarm.dispatcher.dispatcher import Dispatcher
from sampan.swarm.dispatcher.liveness import Claimant, Liveness
from sampan.swarm.dispatcher.logs import LogBroker, TaskLogs
from sampan.swarm.dispatcher.routes import OtherManager, make_dispatcher_routes
from sampan.swarm.etcd.external import ExternalEtcd
from sampan.swarm.image_sources import ImageSources
from sampan.swarm.leader import Component, Routine
from sampan.swarm.messages import LogLine, LogOptions
from sampan.swarm.model import Node, Task
from sampan.swarm.node.duties import (
    AgentContext,
    Duties,
    ManagerContext,
    ManagerSide,
)
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Store
from sampan.swarm.volume_places import VolumePlaces
from sampan.wire.swarm import NodeSpec

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Managing:
    dispatcher: Dispatcher
    broker: LogBroker
    logs: TaskLogs


class SwarmWork:
    """Of one daemon. `folder` is the agent's (AgentContext.folder, known beforehand).

    `system` is what the engine says of itself: set before the node starts. It can't come earlier,
    since the node's standing is a part of it.
    """

    system: SystemInfo

    def __init__(self, engine: TaskEngine, folder: Path, external: ExternalEtcd | None) -> None:
        self._engine = engine
        self._folder = folder
        self._feed = OverlayFeed(engine.network)
        self._clock = SystemClock()
        self._managing: _Managing | None = None
        self.duties = Duties(
            manager=self._manager,
            leader=self._leader,
            agent=self._agent,
            leave=self._leave,
            exchange=[*engine.moving.routes(), *engine.shared.routes()],
            external=external,
        )

    def read(
        self,
        tasks: Sequence[Task],
        options: LogOptions,
        *,
        later: Callable[[Task], bool] | None = None,
    ) -> AsyncGenerator[Sequence[LogLine], None]:
        """See control.logs.LogSource. Raises Unavailable unless this node is a manager."""
        if self._managing is None:
            raise Unavailable("this manager isn't ready")
        return self._managing.logs.read(tasks, options, later=later or (lambda _: False))

    async def _leave(self) -> None:
        """After the agent has ended: nothing of the swarm stays on this node."""
        await sweep(self._engine, frozenset())
        self._engine.network.attacher = None
        self._engine.shared.managers = None
        await self._engine.moving.leave()
        await self._feed.leave()
        await self._engine.workers.run(partial(shutil.rmtree, self._folder, ignore_errors=True))
        await self._engine.workers.run(self._engine.files.close)

    # --- the duties -------------------------------------------------------------------------------

    def _manager(self, context: ManagerContext) -> ManagerSide:
        store = context.store
        dispatcher = Dispatcher(
            store, self._clock, lambda: _others(context, up=True), context.is_store_silent
        )
        broker = LogBroker(dispatcher.find_session)
        logs = TaskLogs(store, lambda: [broker, *_others(context)])
        routes = [
            *make_dispatcher_routes(dispatcher, broker),
            *Attachments(store).routes(),
            *ImageSources(store).routes(),
            *VolumePlaces(store).routes(),
            self._engine.shared.route_archives(store),
        ]
        dispatch = partial(self._dispatch, _Managing(dispatcher, broker, logs))
        publish = partial(_publish_events, store, self._engine.events)
        return ManagerSide(routes, [Routine("dispatcher", dispatch), Routine("events", publish)])

    async def _dispatch(self, managing: _Managing) -> None:
        self._managing = managing
        try:
            await managing.dispatcher.run()
        finally:
            if self._managing is managing:
                self._managing = None
            await shielded(managing.dispatcher.close, what="sessions of nodes")

    def _leader(self, context: ManagerContext) -> Sequence[Component]:
        def claimants() -> list[Claimant]:
            return [*_others(context), *([self._managing.dispatcher] if self._managing else [])]

        liveness = Liveness(context.store, self._clock, claimants)
        return [liveness, *components(context.store, self._clock)]

    def _agent(self, context: AgentContext) -> Component:
        reports = Reports()
        network = self._engine.network
        caller = self._engine.shared.managers = self._engine.moving.member = context.caller
        attaching = network.attacher = Attaching(partial(caller.ask, ATTACH), network)
        description = described(self.system.info())
        node = Node(id=context.node_id, spec=NodeSpec(), description=description)
        executor = EngineExecutor(self._engine, self.system, self._feed.apply, node, attaching)
        folder = TaskFolder(context.folder / "tasks")

        def own() -> Link | None:
            managing = self._managing
            if managing is None:
                return None
            return LocalLink(managing.dispatcher, managing.broker, context.node_id, context.address)

        agent = Agent(
            executor=executor,
            worker=Worker(
                executor=executor,
                records=TaskRecords(folder, self._engine.workers),
                reports=reports,
                clock=self._clock,
            ),
            reports=reports,
            managers=PeerManagers(caller.client, caller.managers, own=own),
            clock=self._clock,
            data_path_addr=context.data_path_addr,
            exchange_addr=context.exchange_addr,
        )
        return Routine("agent", partial(self._run_agent, agent))

    async def _run_agent(self, agent: Agent) -> None:
        """Run the agent together with the upkeep of networks and moving volumes."""
        network, moving = self._engine.network, self._engine.moving
        try:
            async with TaskGroup() as group:
                for work in (self._feed.run, network.watch_nodes, network.catch_up, moving.run):
                    group.create_task(work())
                await agent.run()
        finally:
            self._engine.files.close()


def _others(context: ManagerContext, *, up: bool = False) -> list[OtherManager]:
    """`up`: only those that aren't known to be down."""
    return [
        OtherManager(context.client, node.manager.addr)
        for node in context.store.tables.all(Node)
        if node.manager is not None
        and node.id != context.node_id
        and not (up and node.status.state == NodeState.DOWN)
    ]


async def _publish_events(store: Store, events: EventLog) -> None:
    """Publish the store's changes to this manager's clients (`docker events`, scope swarm)."""
    with store.watch() as commits:
        async for commit in commits:
            for found in filter(None, map(happening, commit.events)):
                time_ns = found.time_ns or gotime.now_ns()
                events.publish(
                    found.type,
                    found.action,
                    found.actor_id,
                    found.attributes,
                    scope="swarm",
                    time_ns=time_ns,
                )
