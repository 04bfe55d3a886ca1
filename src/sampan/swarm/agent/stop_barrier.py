"""A task that shall stop runs on until no node leads anybody to it: its end costs no request.

The manager knows when that is (see dispatcher/barriers.py). Tasks that stop together ask
together. Without a session, or when a manager doesn't answer, the task stops all the same.
"""

import asyncio
from contextlib import suppress

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.agent.link import ManagerLink
from sampan.swarm.dispatcher.routes import SETTLED, Settled
from sampan.swarm.model import Task

PATIENCE_S = 5.0
ON_THE_WAY_NS = NANOS // 5  # connections that were begun before, until the program has taken them


class StopBarrier:
    """Delays the stop of tasks until no node routes requests to them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._session: tuple[ManagerLink, str] | None = None
        self._lock = asyncio.Lock()
        self._asked = 0  # questions so far
        self._revision = 0  # that the next one is for

    def begin_session(self, link: ManagerLink, session: str) -> None:
        self._session = (link, session)

    def end_session(self) -> None:
        self._session = None

    async def wait_for_withdrawal(self, task: Task) -> None:
        """Wait until no node routes to the task, at most PATIENCE_S and a moment."""
        if self._session is None or not task.service_id or not task.networks:
            return
        with suppress(SampanError, TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                await self._ask(task.version)
        await self._clock.sleep(ON_THE_WAY_NS)

    async def _ask(self, revision: int) -> None:
        """Wait until no node routes to tasks withdrawn at `revision`; callers share a request."""
        self._revision = max(self._revision, revision)
        asked = self._asked
        async with self._lock:
            if self._asked > asked or self._session is None:  # asked since, for this one too
                return
            self._asked += 1
            link, session = self._session
            await link.ask(SETTLED, Settled(session, self._revision))
