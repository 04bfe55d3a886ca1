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

from sampan.hub.automation.encryption import DecryptionFailed, SecretCipher
from sampan.hub.automation.outgoing import PostOutcome, WebhookSender
from sampan.hub.automation.webhooks import deliveries
from sampan.hub.automation.webhooks.deliveries import ClaimedDelivery
from sampan.hub.automation.webhooks.fairness import (
    MAX_CONCURRENT,
    DueDelivery,
    RetrySchedule,
    select_next,
)
from sampan.hub.automation.webhooks.payload import make_headers
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.clock import is_in_future
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent

log = logging.getLogger(__name__)

POLL_INTERVAL_S = 1.0


class WebhookDispatcher(BaseComponent, kw_only=True):
    """Sends due deliveries. `clock_ns` is Unix time, `random_fraction` is from 0 to 1."""

    database: HubDatabase
    cipher: SecretCipher
    sender: WebhookSender
    base_url: str
    schedule: RetrySchedule = field(default_factory=RetrySchedule)
    clock_ns: Callable[[], int] = time.time_ns
    random_fraction: Callable[[], float] = random.random
    _wake: asyncio.Event = field(default_factory=asyncio.Event)
    _in_flight: dict[str, DueDelivery] = field(default_factory=dict)  # deliveries being sent
    _next_due_ns: int | None = 0  # when something is due; None if nothing is pending

    def wake(self) -> None:
        """Look for due deliveries now. Call it on the event loop."""
        self._next_due_ns = 0
        self._wake.set()

    async def run(self) -> None:
        """Mark the previous process's open attempts as interrupted, then send until cancelled.

        Interrupted attempts are retried later. A failed round is logged, and the loop continues.
        """
        await self.database.write(deliveries.mark_interrupted)
        async with TaskGroup() as tasks:
            while True:
                try:
                    while await self.run_round(tasks):
                        continue
                except Exception:  # keep the task alive: the next iteration may succeed
                    log.exception("webhooks not dispatched")
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await self._wake.wait()
                self._wake = asyncio.Event()

    async def run_round(self, tasks: TaskGroup) -> bool:
        """Turn push events into deliveries, and start the due deliveries in `tasks`.

        Returns whether anything was collected or claimed. Deliveries that a wrong clock scheduled
        too far ahead become due now.
        """
        collected = await self._collect()
        now = self.clock_ns()
        latest_ns = now + self.schedule.compute_delay_ns(self.schedule.attempts, 1)
        if self._next_due_ns and is_in_future(self._next_due_ns, latest_ns):
            await self.database.write(deliveries.reschedule_skewed, latest_ns, now)
        elif not collected and (self._next_due_ns is None or now < self._next_due_ns):
            return False
        claimed = await self._claim(now)
        for delivery in claimed:
            tasks.create_task(self._send(delivery))
        self._next_due_ns = await self.database.read(deliveries.find_next_due_ns)
        return bool(collected or claimed)

    async def _collect(self) -> int:
        """Turn the waiting push events into deliveries, and return the number of events."""
        if not await self.database.read(deliveries.has_events):
            return 0
        now = self.clock_ns()
        return await self.database.write(deliveries.collect_events, self.base_url, now)

    async def _claim(self, now: int) -> list[ClaimedDelivery]:
        """Claim as many due deliveries as may be sent now, and mark them as busy."""

        def claim_due(connection: Connection) -> list[tuple[DueDelivery, ClaimedDelivery]]:
            # A delivery to a slow receiver may become due again while it is being sent.
            due = deliveries.list_due(connection, now, in_flight.keys())
            claims = (
                (
                    delivery,
                    deliveries.claim(
                        connection, delivery.id, now, self.schedule, self.random_fraction()
                    ),
                )
                for delivery in select_next(due, in_flight.values())
            )
            return [(delivery, claimed) for delivery, claimed in claims if claimed is not None]

        in_flight = dict(self._in_flight)
        if len(in_flight) >= MAX_CONCURRENT:
            return []
        started = await self.database.write(claim_due)
        self._in_flight |= {delivery.id: delivery for delivery, _ in started}
        return [claimed for _, claimed in started]

    async def _send(self, claimed: ClaimedDelivery) -> None:
        """Send a claimed delivery, record and log the outcome, free its slot, and wake the loop.

        An unexpected error is only logged; the delivery is retried after its backoff.
        """
        try:
            outcome = await self._post(claimed)
            finished_ns = self.clock_ns()
            await self.database.write(
                deliveries.record_outcome, claimed, outcome, finished_ns, self.schedule
            )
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
            self._in_flight.pop(claimed.id, None)
            self.wake()

    async def _post(self, claimed: ClaimedDelivery) -> PostOutcome:
        """Sign and POST the payload; if the secret cannot be decrypted, return a failed outcome."""
        body = claimed.payload.encode()
        try:
            secret = self.cipher.decrypt(claimed.secret)
        except DecryptionFailed as error:
            return PostOutcome(error=error.message)
        headers = make_headers(claimed.id, claimed.event, secret, body)
        return await self.sender.post(claimed.url, body, headers)
