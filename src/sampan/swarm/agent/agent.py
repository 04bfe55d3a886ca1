"""The agent of a node: keeps one session with some manager, and lives on without.

    pick a manager --> session: Welcome ... Assigned ...      --lost--> pause, another manager
                         beats, reports, log lines upwards

Between sessions, and before the first after a start, tasks go on as they were assigned last. The
pause grows from nothing to 2 s while no manager can be reached, with jitter, and is short after a
session that worked. A manager that says goodbye is left without a pause.
"""

import asyncio
import logging
import random
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.clock import NANOS, Clock
from sampan.lib.log import fields
from sampan.swarm.agent.executor import Executor
from sampan.swarm.agent.link import ManagerLink, ManagerPicker
from sampan.swarm.agent.log_publisher import LogPublisher
from sampan.swarm.agent.reports import Reports
from sampan.swarm.agent.worker import Worker
from sampan.swarm.concurrency import cancel_all, run_until_first
from sampan.swarm.messages import (
    Assigned,
    Barrier,
    Down,
    Goodbye,
    Hello,
    LogsUnwanted,
    LogsWanted,
    Myself,
    Welcome,
)
from sampan.swarm.messages import ManagerAddresses as ManagersTold

log = logging.getLogger(__name__)

SHORTEST_PAUSE_NS = NANOS // 10
LONGEST_PAUSE_NS = 2 * NANOS  # what a node misses at most of a partition that has healed


class SessionEnded(Unavailable):
    def __init__(self) -> None:
        super().__init__("the manager ended the session")


class Agent:
    """Keeps a session with some manager and passes its assignments to the worker."""

    def __init__(
        self,
        *,
        executor: Executor,
        worker: Worker,
        reports: Reports,
        managers: ManagerPicker,
        clock: Clock,
        data_path_addr: str = "",
        exchange_addr: str = "",
    ) -> None:
        self._executor = executor
        self._worker = worker
        self._reports = reports
        self._managers = managers
        self._clock = clock
        self._data_path_addr = data_path_addr
        self._exchange_addr = exchange_addr
        self._revision = 0
        self._pause_ns = 0
        self.connected_to = ""  # the address of the manager; "" while there is no session

    async def run(self) -> None:
        await self._worker.start()
        try:
            while True:
                await self._try_session()
                await self._clock.sleep(int(self._pause_ns * random.uniform(0.5, 1)))  # noqa: S311 - no secret
                grown = max(SHORTEST_PAUSE_NS, self._pause_ns * 2)
                self._pause_ns = min(grown, LONGEST_PAUSE_NS)
        finally:
            await self._worker.close()

    async def _try_session(self) -> None:
        """Pick a manager and hold a session with it until that ends; log any failure."""
        try:
            link = self._managers.pick()
        except SampanError as error:
            log.warning(fields("agent.no_manager", why=error.message))
            return
        try:
            await self._hold(link)
        except SampanError as error:
            self._managers.failed(link)
            # at a boot no manager may be up yet, not even this node's own
            is_news = self.connected_to or self._pause_ns == LONGEST_PAUSE_NS
            event = "agent.session_lost" if self.connected_to else "agent.no_session"
            level = logging.WARNING if is_news else logging.INFO
            log.log(level, fields(event, manager=link.address, why=error.message))
        except Exception:
            self._managers.failed(link)
            log.exception(fields("agent.session_broke", manager=link.address))
        finally:
            self.connected_to = ""

    async def _hold(self, link: ManagerLink) -> None:
        """Run one session. Return when the manager says goodbye; raise whatever else ends it."""
        hello = Hello(
            description=await self._executor.describe(),
            revision=self._revision,
            data_path_addr=self._data_path_addr,
            barriers=True,
            exchange_addr=self._exchange_addr,
        )
        async with link.session(hello) as messages:
            welcome = await anext(messages, None)
            if not isinstance(welcome, Welcome):
                raise SessionEnded
            self._managers.answered(link)
            self.connected_to = link.address
            log.info(fields("agent.session", manager=link.address, id=welcome.session))
            logs = LogPublisher(self._executor, self._worker, link, welcome.session)
            self._worker.farewells.begin_session(link, welcome.session)
            try:
                await run_until_first(
                    self._listen(messages, logs, partial(link.passed, welcome.session)),
                    self._beat(link, welcome),
                    self._report(link, welcome.session),
                )
            finally:
                self._worker.farewells.end_session()
                await logs.close()
        self._managers.failed(link)  # it goes: another one first
        self._pause_ns = 0

    async def _listen(
        self,
        messages: AsyncIterator[Down],
        logs: LogPublisher,
        passed: Callable[[int], Awaitable[None]],
    ) -> None:
        """Act on the manager's messages until it says goodbye; `passed` confirms a barrier."""
        async with aclosing(coalesce_messages(messages)) as news:
            async for message in news:
                match message:
                    case Assigned():
                        await self._worker.apply(message)
                        self._revision = max(self._revision, message.revision)
                        self._pause_ns = 0
                    case Myself():
                        await self._executor.configure(message.node)
                    case ManagersTold():
                        self._managers.learn(message.addresses)
                    case LogsWanted():
                        logs.begin(message)
                    case LogsUnwanted():
                        logs.end(message.subscription)
                    case Barrier():
                        await passed(message.number)
                    case Goodbye():
                        return
                    case _:
                        continue
        raise SessionEnded

    async def _beat(self, link: ManagerLink, welcome: Welcome) -> None:
        """Send heartbeats at the period that the manager asks for, until cancelled."""
        period_ns = welcome.period_ns
        while True:
            await self._clock.sleep(int(period_ns * random.uniform(0.8, 1)))  # noqa: S311 - no secret
            period_ns = await link.beat(welcome.session)

    async def _report(self, link: ManagerLink, session: str) -> None:
        """Send batches of task statuses to the manager, until cancelled."""
        while True:
            batch = await self._reports.wait_for_batch()
            await link.report(session, batch)
            self._reports.confirm(batch)


def add_message(waiting: list[Down], message: Down) -> None:
    """Append a message; its networks replace those of the first waiting assignment."""
    if isinstance(message, Assigned) and message.networks is not None:
        for index, earlier in enumerate(waiting):
            if isinstance(earlier, Assigned):
                networks, message = message.networks, replace(message, networks=None)
                waiting[index] = replace(earlier, networks=networks)
                break
    waiting.append(message)


async def coalesce_messages(messages: AsyncIterator[Down]) -> AsyncGenerator[Down, None]:
    """Read messages ahead and yield them in order, dropping network states that are outdated.
    Applying networks is most of an assignment's work, and only the newest state counts.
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
