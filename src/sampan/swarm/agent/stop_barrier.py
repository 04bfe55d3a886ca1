"""Delays a task's stop until no node routes traffic to it, so that no request is lost.

The manager determines when that is (dispatcher/barriers.py). Concurrent stops share a request.
Without a session or a response, the task stops anyway.
"""

import asyncio
from contextlib import suppress

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.agent.link import ManagerLink
from sampan.swarm.dispatcher.routes import WAIT_FOR_WITHDRAWAL, WithdrawalRequest
from sampan.swarm.model import Task

WITHDRAWAL_TIMEOUT_S = 5.0
IN_FLIGHT_DELAY_NS = NANOS // 5  # time for the application to accept in-flight connections


class StopBarrier:
    """Delays the stop of tasks until no node routes requests to them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._session: tuple[ManagerLink, str] | None = None
        self._lock = asyncio.Lock()
        self._request_count = 0  # number of requests sent
        self._revision = 0  # the revision for the next request

    def begin_session(self, link: ManagerLink, session: str) -> None:
        self._session = (link, session)

    def end_session(self) -> None:
        self._session = None

    async def wait_for_withdrawal(self, task: Task) -> None:
        """Wait until no node routes to the task, then briefly for in-flight connections.

        Errors and the timeout `WITHDRAWAL_TIMEOUT_S` are ignored. Returns immediately without a
        session, or if the task has no service or no networks.
        """
        if self._session is None or not task.service_id or not task.networks:
            return
        with suppress(SampanError, TimeoutError):
            async with asyncio.timeout(WITHDRAWAL_TIMEOUT_S):
                await self._request_barrier(task.version)
        await self._clock.sleep(IN_FLIGHT_DELAY_NS)

    async def _request_barrier(self, revision: int) -> None:
        """Wait until no node routes to tasks withdrawn at `revision`; callers share a request."""
        self._revision = max(self._revision, revision)
        count_before = self._request_count
        async with self._lock:
            # A request sent while waiting for the lock covers this revision too.
            if self._request_count > count_before or self._session is None:
                return
            self._request_count += 1
            link, session = self._session
            await link.call(WAIT_FOR_WITHDRAWAL, WithdrawalRequest(session, self._revision))
