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
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.swarm.agent.executor import Executor
from sampan.swarm.agent.link import ManagerLink, ManagerPicker
from sampan.swarm.agent.log_publisher import LogPublisher
from sampan.swarm.agent.worker import Worker
from sampan.swarm.concurrency import cancel_all, run_until_first
from sampan.swarm.dispatcher.routes import (
    ACK_BARRIER,
    HEARTBEAT,
    REPORT,
    BarrierAck,
    HeartbeatRequest,
    ReportRequest,
)
from sampan.swarm.messages import (
    Assigned,
    Barrier,
    Hello,
    ManagerAddresses,
    ManagerMessage,
    ManagerShutdown,
    NodeUpdate,
    SubscribeLogs,
    UnsubscribeLogs,
    Welcome,
)

log = logging.getLogger(__name__)

MIN_BACKOFF_NS = NANOS // 10
MAX_BACKOFF_NS = 2 * NANOS  # bounds the reconnection delay after a partition heals


class SessionEnded(Unavailable):
    def __init__(self) -> None:
        super().__init__("the manager ended the session")


class Agent(BaseComponent, kw_only=True):
    """Keeps a session with some manager and passes its assignments to the worker."""

    executor: Executor
    worker: Worker
    managers: ManagerPicker
    clock: Clock
    data_path_addr: str = ""
    exchange_addr: str = ""
    _connected: bool = False
    _revision: int = 0
    _backoff_ns: int = 0

    async def run(self) -> None:
        """Start the worker and keep reconnecting until cancelled, then close the worker."""
        await self.worker.start()
        try:
            while True:
                await self._try_session()
                await self.clock.sleep(int(self._backoff_ns * random.uniform(0.5, 1)))  # noqa: S311 - no secret
                doubled = max(MIN_BACKOFF_NS, self._backoff_ns * 2)
                self._backoff_ns = min(doubled, MAX_BACKOFF_NS)
        finally:
            await self.worker.close()

    async def _try_session(self) -> None:
        """Pick a manager and run one session; a failure is logged and recorded, not raised."""
        try:
            link = self.managers.pick()
        except SampanError as error:
            log.warning(fields("agent.no_manager", why=error.message))
            return
        try:
            await self._run_session(link)
        except SampanError as error:
            self.managers.record_failure(link)
            # During boot, no manager may be up yet, including this node's own.
            should_warn = self._connected or self._backoff_ns == MAX_BACKOFF_NS
            event = "agent.session_lost" if self._connected else "agent.no_session"
            level = logging.WARNING if should_warn else logging.INFO
            log.log(level, fields(event, manager=link.address, why=error.message))
        except Exception:
            self.managers.record_failure(link)
            log.exception(fields("agent.session_broke", manager=link.address))
        finally:
            self._connected = False

    async def _run_session(self, link: ManagerLink) -> None:
        """Run one session, which handles messages and sends heartbeats and reports.

        If the manager announces its shutdown, deprioritizes it, resets the backoff and returns.
        Otherwise raises, SessionEnded if the stream ends or doesn't begin with `Welcome`.
        """
        hello = Hello(
            description=await self.executor.describe(),
            revision=self._revision,
            data_path_addr=self.data_path_addr,
            barriers=True,
            exchange_addr=self.exchange_addr,
        )
        async with link.open_session(hello) as messages:
            welcome = await anext(messages, None)
            if not isinstance(welcome, Welcome):
                raise SessionEnded
            self.managers.record_success(link)
            self._connected = True
            log.info(fields("agent.session", manager=link.address, id=welcome.session))
            logs = LogPublisher(self.executor, self.worker, link, welcome.session)
            self.worker.stop_barrier.begin_session(link, welcome.session)
            try:
                await run_until_first(
                    self._handle_messages(messages, logs, link, welcome.session),
                    self._send_heartbeats(link, welcome),
                    self._send_reports(link, welcome.session),
                )
            finally:
                self.worker.stop_barrier.end_session()
                await logs.close()
        self.managers.record_failure(link)  # the manager is shutting down, so prefer another
        self._backoff_ns = 0

    async def _handle_messages(
        self,
        messages: AsyncIterator[ManagerMessage],
        logs: LogPublisher,
        link: ManagerLink,
        session: str,
    ) -> None:
        """Handle messages until `ManagerShutdown`.

        Raises SessionEnded if the stream ends first. Applies assignments, node updates, manager
        addresses and log subscriptions, and acknowledges barriers. An assignment also advances the
        revision and resets the backoff. Other messages are ignored.
        """
        async with aclosing(coalesce_messages(messages)) as coalesced:
            async for message in coalesced:
                match message:
                    case Assigned():
                        await self.worker.apply(message)
                        self._revision = max(self._revision, message.revision)
                        self._backoff_ns = 0
                    case NodeUpdate():
                        await self.executor.configure(message.node)
                    case ManagerAddresses():
                        self.managers.set_addresses(message.addresses)
                    case SubscribeLogs():
                        logs.subscribe(message)
                    case UnsubscribeLogs():
                        logs.unsubscribe(message.subscription)
                    case Barrier():
                        await link.call(ACK_BARRIER, BarrierAck(session, message.number))
                    case ManagerShutdown():
                        return
                    case _:
                        continue
        raise SessionEnded

    async def _send_heartbeats(self, link: ManagerLink, welcome: Welcome) -> None:
        """Send heartbeats at 80-100% of the period that the manager last asked for.

        Runs until cancelled, or until a call raises.
        """
        period_ns = welcome.period_ns
        while True:
            await self.clock.sleep(int(period_ns * random.uniform(0.8, 1)))  # noqa: S311 - no secret
            period_ns = await link.call(
                HEARTBEAT, HeartbeatRequest(welcome.session), max(1.0, period_ns / NANOS)
            )

    async def _send_reports(self, link: ManagerLink, session: str) -> None:
        """Send batches of task statuses, acknowledging each, until cancelled or a call raises."""
        while True:
            batch = await self.worker.reports.wait_for_batch()
            await link.call(REPORT, ReportRequest(session, batch))
            self.worker.reports.acknowledge(batch)


def enqueue_message(pending: list[ManagerMessage], message: ManagerMessage) -> None:
    """Append a message; an assignment's networks move to the first waiting assignment, if any."""
    if isinstance(message, Assigned) and message.networks is not None:
        for index, earlier in enumerate(pending):
            if isinstance(earlier, Assigned):
                networks = message.networks
                message = replace(message, networks=None)
                pending[index] = replace(earlier, networks=networks)
                break
    pending.append(message)


async def coalesce_messages(
    messages: AsyncIterator[ManagerMessage],
) -> AsyncGenerator[ManagerMessage, None]:
    """Read messages ahead and yield them in order, dropping outdated network states.

    Applying networks is most of an assignment's work, and only the newest state matters.
    """
    pending: list[ManagerMessage] = []
    wakeup = asyncio.Event()

    async def read() -> None:
        try:
            async for message in messages:
                enqueue_message(pending, message)
                wakeup.set()
        finally:
            wakeup.set()

    reader = asyncio.create_task(read(), name="messages of the manager")
    try:
        while True:
            await wakeup.wait()
            if pending:
                yield pending.pop(0)
            elif reader.done():
                reader.result()
                return
            else:
                wakeup.clear()
    finally:
        await cancel_all([reader])
