"""The node agent: keeps a session with one manager, and reconnects when the session is lost.

The manager sends `Welcome` and then assignments. The agent sends heartbeats, status reports and log
lines. Without a session, tasks continue as last assigned.

While no manager is reachable, the retry delay grows from 0 to 2 s, with jitter. An assignment
resets the delay. If a manager announces its shutdown, the agent reconnects immediately.
"""

import asyncio
import logging
import random
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from msgspec.structs import replace

from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.lib.units import NANOS
from sampan.swarm.agent.executor import Executor
from sampan.swarm.agent.link import ManagerLink, PeerManagers
from sampan.swarm.agent.log_publisher import LogPublisher
from sampan.swarm.agent.worker import Worker
from sampan.swarm.concurrency import cancel_all, run_until_first
from sampan.swarm.dispatcher.routes import BEAT, PASSED, REPORT, HeartbeatRequest, Passed, Reported
from sampan.swarm.messages import (
    Assigned,
    Barrier,
    Down,
    Hello,
    LogsUnwanted,
    LogsWanted,
    ManagerShutdown,
    NodeUpdate,
    Welcome,
)
from sampan.swarm.messages import ManagerAddresses as ManagersTold

log = logging.getLogger(__name__)

SHORTEST_PAUSE_NS = NANOS // 10
LONGEST_PAUSE_NS = 2 * NANOS  # bounds the reconnection delay after a partition heals


class SessionEnded(Unavailable):
    def __init__(self) -> None:
        super().__init__("the manager ended the session")


class Agent(Collaborator, kw_only=True):
    """Keeps a session with some manager and passes its assignments to the worker."""

    executor: Executor
    worker: Worker
    managers: PeerManagers
    clock: Clock
    data_path_addr: str = ""
    exchange_addr: str = ""
    _connected: bool = False
    _revision: int = 0
    _pause_ns: int = 0

    async def run(self) -> None:
        """Start the worker and keep reconnecting until cancelled, then close the worker."""
        await self.worker.start()
        try:
            while True:
                await self._try_session()
                await self.clock.sleep(int(self._pause_ns * random.uniform(0.5, 1)))  # noqa: S311 - no secret
                grown = max(SHORTEST_PAUSE_NS, self._pause_ns * 2)
                self._pause_ns = min(grown, LONGEST_PAUSE_NS)
        finally:
            await self.worker.close()

    async def _try_session(self) -> None:
        """Pick a manager and run one session with it; log any failure."""
        try:
            link = self.managers.pick()
        except SampanError as error:
            log.warning(fields("agent.no_manager", why=error.message))
            return
        try:
            await self._hold(link)
        except SampanError as error:
            self.managers.failed(link)
            # During boot, no manager may be up yet, including this node's own.
            is_news = self._connected or self._pause_ns == LONGEST_PAUSE_NS
            event = "agent.session_lost" if self._connected else "agent.no_session"
            level = logging.WARNING if is_news else logging.INFO
            log.log(level, fields(event, manager=link.address, why=error.message))
        except Exception:
            self.managers.failed(link)
            log.exception(fields("agent.session_broke", manager=link.address))
        finally:
            self._connected = False

    async def _hold(self, link: ManagerLink) -> None:
        """Run one session. Return if the manager announces its shutdown; otherwise raise."""
        hello = Hello(
            description=await self.executor.describe(),
            revision=self._revision,
            data_path_addr=self.data_path_addr,
            barriers=True,
            exchange_addr=self.exchange_addr,
        )
        async with link.session(hello) as messages:
            welcome = await anext(messages, None)
            if not isinstance(welcome, Welcome):
                raise SessionEnded
            self.managers.answered(link)
            self._connected = True
            log.info(fields("agent.session", manager=link.address, id=welcome.session))
            logs = LogPublisher(self.executor, self.worker, link, welcome.session)
            self.worker.farewells.begin_session(link, welcome.session)
            try:
                await run_until_first(
                    self._listen(messages, logs, link, welcome.session),
                    self._beat(link, welcome),
                    self._report(link, welcome.session),
                )
            finally:
                self.worker.farewells.end_session()
                await logs.close()
        self.managers.failed(link)  # the manager is shutting down, so prefer another
        self._pause_ns = 0

    async def _listen(
        self, messages: AsyncIterator[Down], logs: LogPublisher, link: ManagerLink, session: str
    ) -> None:
        """Handle messages until `ManagerShutdown`. Raises SessionEnded if the stream ends first."""
        async with aclosing(coalesce_messages(messages)) as news:
            async for message in news:
                match message:
                    case Assigned():
                        await self.worker.apply(message)
                        self._revision = max(self._revision, message.revision)
                        self._pause_ns = 0
                    case NodeUpdate():
                        await self.executor.configure(message.node)
                    case ManagersTold():
                        self.managers.learn(message.addresses)
                    case LogsWanted():
                        logs.begin(message)
                    case LogsUnwanted():
                        logs.end(message.subscription)
                    case Barrier():
                        await link.ask(PASSED, Passed(session, message.number))
                    case ManagerShutdown():
                        return
                    case _:
                        continue
        raise SessionEnded

    async def _beat(self, link: ManagerLink, welcome: Welcome) -> None:
        """Send heartbeats at the period that the manager asks for, until cancelled."""
        period_ns = welcome.period_ns
        while True:
            await self.clock.sleep(int(period_ns * random.uniform(0.8, 1)))  # noqa: S311 - no secret
            period_ns = await link.ask(
                BEAT, HeartbeatRequest(welcome.session), max(1.0, period_ns / NANOS)
            )

    async def _report(self, link: ManagerLink, session: str) -> None:
        """Send batches of task statuses to the manager, until cancelled."""
        while True:
            batch = await self.worker.reports.wait_for_batch()
            await link.ask(REPORT, Reported(session, batch))
            self.worker.reports.confirm(batch)


def add_message(waiting: list[Down], message: Down) -> None:
    """Append a message; its networks replace those of the first waiting assignment."""
    if isinstance(message, Assigned) and message.networks is not None:
        for index, earlier in enumerate(waiting):
            if isinstance(earlier, Assigned):
                networks = message.networks
                message = replace(message, networks=None)
                waiting[index] = replace(earlier, networks=networks)
                break
    waiting.append(message)


async def coalesce_messages(messages: AsyncIterator[Down]) -> AsyncGenerator[Down, None]:
    """Read messages ahead and yield them in order, dropping outdated network states.

    Applying networks is most of an assignment's work, and only the newest state matters.
    """
    waiting: list[Down] = []
    news = asyncio.Event()

    async def read() -> None:
        try:
            async for message in messages:
                add_message(waiting, message)
                news.set()
        finally:
            news.set()

    reader = asyncio.create_task(read(), name="messages of the manager")
    try:
        while True:
            await news.wait()
            if waiting:
                yield waiting.pop(0)
            elif reader.done():
                reader.result()
                return
            else:
                news.clear()
    finally:
        await cancel_all([reader])
