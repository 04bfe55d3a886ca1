"""The loop that turns pushes into deliveries and sends what is due.

Each round converts outbox events to deliveries, then selects (fairness.py) and claims the due
deliveries. Each is sent and recorded in its own task, so a slow receiver delays no others. When
nothing is due, the loop sleeps for a second or until woken (test, replay, finished attempt). Pushes
are detected by polling, which costs one indexed query on an empty table.

State is only in the database; the process may be killed anywhere (see deliveries.py).
"""

import asyncio
import logging
import random
import time
from collections.abc import Callable
from contextlib import suppress

from msgspec import field
from sqlalchemy import Connection

from sampan.hub.automation.outgoing import Poster, PostOutcome
from sampan.hub.automation.sealing import SealBroken, SecretSealer
from sampan.hub.automation.webhooks import deliveries
from sampan.hub.automation.webhooks.deliveries import Claimed
from sampan.hub.automation.webhooks.fairness import AT_ONCE, DueDelivery, RetrySchedule, choose
from sampan.hub.automation.webhooks.payload import make_headers
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.clock import is_ahead
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0


class WebhookDispatcher(Collaborator, kw_only=True):
    """Sends due deliveries. `clock_ns` is Unix time, `random_fraction` is from 0 to 1."""

    database: HubDatabase
    sealer: SecretSealer
    sender: Poster
    base_url: str
    schedule: RetrySchedule = field(default_factory=RetrySchedule)
    clock_ns: Callable[[], int] = time.time_ns
    chance: Callable[[], float] = random.random
    _wake: asyncio.Event = field(default_factory=asyncio.Event)
    _busy: dict[str, DueDelivery] = field(default_factory=dict)  # deliveries being sent
    _next_ns: int | None = 0  # when something is due; None if nothing is pending

    def wake(self) -> None:
        """Look for due deliveries now. Call it on the event loop."""
        self._next_ns = 0
        self._wake.set()

    async def run(self) -> None:
        """Send deliveries until cancelled. Interrupted attempts are retried later."""
        await self.database.write(deliveries.note_interrupted)
        async with TaskGroup() as sending:
            while True:
                try:
                    while await self.round(sending):
                        continue
                except Exception:  # keep the task alive: the next iteration may succeed
                    log.exception("webhooks not dispatched")
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_EVERY_S):
                        await self._wake.wait()
                self._wake = asyncio.Event()

    async def round(self, sending: TaskGroup) -> bool:
        """Start the due deliveries in `sending`, and return whether there was anything to do."""
        collected = await self._collect()
        now = self.clock_ns()
        latest_ns = now + self.schedule.pause_ns(self.schedule.attempts, 1)
        if self._next_ns and is_ahead(self._next_ns, latest_ns):
            await self.database.write(deliveries.bring_forward, latest_ns, now)
        elif not collected and (self._next_ns is None or now < self._next_ns):
            return False
        claimed = await self._claim(now)
        for delivery in claimed:
            sending.create_task(self._send(delivery))
        self._next_ns = await self.database.read(deliveries.find_next_due_ns)
        return bool(collected or claimed)

    async def _collect(self) -> int:
        """Turn the waiting push events into deliveries, and return the number of events."""
        if not await self.database.read(deliveries.has_events):
            return 0
        now = self.clock_ns()
        return await self.database.write(deliveries.collect, self.base_url, now)

    async def _claim(self, now: int) -> list[Claimed]:
        """Claim as many due deliveries as may be sent now, and mark them as busy."""

        def begin(connection: Connection) -> list[tuple[DueDelivery, Claimed]]:
            # A delivery to a slow receiver may become due again while it is being sent.
            waiting = deliveries.list_due(connection, now, busy.keys())
            claims = (
                (
                    delivery,
                    deliveries.claim(connection, delivery.id, now, self.schedule, self.chance()),
                )
                for delivery in choose(waiting, busy.values())
            )
            return [(delivery, claimed) for delivery, claimed in claims if claimed is not None]

        busy = dict(self._busy)
        if len(busy) >= AT_ONCE:
            return []
        begun = await self.database.write(begin)
        self._busy |= {delivery.id: delivery for delivery, _ in begun}
        return [claimed for _, claimed in begun]

    async def _send(self, claimed: Claimed) -> None:
        """Send a claimed delivery, record the outcome, and free its slot."""
        try:
            outcome = await self._post(claimed)
            ended = self.clock_ns()
            await self.database.write(deliveries.record, claimed, outcome, ended, self.schedule)
        except Exception:  # the delivery is retried after its backoff
            log.exception("webhook delivery not recorded delivery=%s", claimed.id)
        else:
            log.info(
                fields(
                    "webhook sent" if outcome.succeeded else "webhook failed",
                    delivery=claimed.id,
                    attempt=claimed.number,
                    status=outcome.status,
                    reason=outcome.error,
                )
            )
        finally:
            self._busy.pop(claimed.id, None)
            self.wake()

    async def _post(self, claimed: Claimed) -> PostOutcome:
        body = claimed.payload.encode()
        try:
            secret = self.sealer.open(claimed.secret)
        except SealBroken as error:
            return PostOutcome(error=error.message)
        headers = make_headers(claimed.id, claimed.event, secret, body)
        return await self.sender.post(claimed.url, body, headers)
