"""Storage and state transitions of webhook deliveries.

    push_events --collect--> pending --claim--> (an attempt) --record--> delivered
                                ^                                   |--> pending, due later
                                `-----------------------------------'--> failed: given up

A delivery is created in the transaction that deletes its event, so each push yields exactly one
delivery per webhook. `claim` records the attempt and the next retry time before anything is sent,
so even after a crash a delivery is retried on schedule and never earlier. Only `pending` deliveries
are claimed or become `delivered`, so nothing is resent after a recorded success. A crash between
the response and its record causes another attempt with the same ID (at-least-once delivery).
"""

import time
import uuid
from collections.abc import Collection, Sequence
from urllib.parse import urlsplit

from msgspec import Struct
from sqlalchemy import Connection, Update, delete, func, insert, select, update

from sampan.errors import NotFound
from sampan.hub.accounts.repository_access import get_repository
from sampan.hub.automation.outgoing import PostOutcome
from sampan.hub.automation.rights import can_act
from sampan.hub.automation.schema import (
    build_sources,
    webhook_attempts,
    webhook_deliveries,
    webhooks,
)
from sampan.hub.automation.webhooks.fairness import (
    MAX_CONCURRENT,
    MAX_PER_HOST,
    DueDelivery,
    RetrySchedule,
)
from sampan.hub.automation.webhooks.hooks import Webhook, list_active
from sampan.hub.automation.webhooks.payload import PUSH, TEST, Push, make_payload
from sampan.hub.db.rows import get_record, has_rows, list_page, make_record
from sampan.hub.db.schema import push_events, repositories
from sampan.lib.concurrency.clock import is_in_future

PENDING = "pending"
DELIVERED = "delivered"
FAILED = "failed"
HISTORY_LIMIT = 200  # finished deliveries per webhook
EVENT_BATCH_SIZE = 200
MAX_DUE_PER_ROUND = 1000  # fetched per dispatch round
_INTERRUPTED_MESSAGE = "interrupted when the hub was stopped"


class Delivery(Struct, frozen=True):
    id: str
    webhook_id: int
    event: str
    tag: str
    payload: str
    state: str
    attempts: int
    created_ns: int
    next_try_ns: int | None
    finished_ns: int | None
    replay_of: str | None


class DeliveryAttempt(Struct, frozen=True):
    """A delivery attempt. `latency_ns` is None if it is in progress or was interrupted."""

    number: int
    started_ns: int
    latency_ns: int | None
    status: int | None
    error: str
    response: str


class ClaimedDelivery(Struct, frozen=True):
    """A claimed delivery with everything needed to send it. `secret` is encrypted."""

    id: str
    number: int
    event: str
    payload: str
    url: str
    secret: str


class DeliveryNotFound(NotFound):
    def __init__(self) -> None:
        super().__init__("no such delivery")


def has_events(connection: Connection) -> bool:
    """Return whether any push events wait to be turned into webhook deliveries."""
    return has_rows(connection, select(push_events.c.id).limit(1))


def collect_events(connection: Connection, base_url: str, now_ns: int) -> int:
    """Create deliveries for the oldest push events, delete the events and return their count.

    Handles at most EVENT_BATCH_SIZE events. Only active webhooks that existed at the time of the
    push get a delivery.
    """
    events = connection.execute(
        select(push_events).order_by(push_events.c.id).limit(EVENT_BATCH_SIZE)
    ).all()
    active = {
        repository_id: list_active(connection, repository_id)
        for repository_id in {e.repository_id for e in events}
    }
    for event in events:
        hooks = [
            webhook
            for webhook in active[event.repository_id]
            # Skip webhooks that were created after the push.
            if webhook.created_ns <= event.time_ns or is_in_future(webhook.created_ns, now_ns)
        ]
        if not hooks:
            continue
        push = Push(event.tag, event.pusher or "", event.time_ns)
        payload = build_push_payload(connection, event.repository_id, push, base_url)
        for hook in hooks:
            _enqueue(connection, hook.id, now_ns, event=PUSH, tag=event.tag, payload=payload)
    ids = [event.id for event in events]
    if ids:
        connection.execute(delete(push_events).where(push_events.c.id.in_(ids)))
    return len(ids)


def build_push_payload(
    connection: Connection, repository_id: int, push: Push, base_url: str
) -> str:
    """Return the JSON payload for a push to the repository. Raises RepositoryNotFound."""
    automated = has_rows(connection, select(build_sources).filter_by(repository_id=repository_id))
    repository = get_repository(connection, repository_id)
    return make_payload(repository, push, base_url=base_url, automated=automated)


def _enqueue(connection: Connection, webhook_id: int, now_ns: int, **message: str) -> str:
    """Queue a delivery that is due now, prune the webhook's history and return the new ID."""
    delivery_id = str(uuid.uuid4())
    due = {"state": PENDING, "created_ns": now_ns, "next_try_ns": now_ns}
    connection.execute(
        insert(webhook_deliveries).values(id=delivery_id, webhook_id=webhook_id, **due, **message)
    )
    _prune_finished_deliveries(connection, webhook_id)
    return delivery_id


def _prune_finished_deliveries(connection: Connection, webhook_id: int) -> None:
    """Delete the webhook's finished deliveries, except the newest HISTORY_LIMIT."""
    expired = (
        select(webhook_deliveries.c.id)
        .where(webhook_deliveries.c.webhook_id == webhook_id, webhook_deliveries.c.state != PENDING)
        .order_by(webhook_deliveries.c.created_ns.desc(), webhook_deliveries.c.id)
        .offset(HISTORY_LIMIT)
    )
    connection.execute(delete(webhook_deliveries).where(webhook_deliveries.c.id.in_(expired)))


def enqueue_test(connection: Connection, hook: Webhook, pusher: str, base_url: str) -> str:
    """Create a delivery as if `pusher` had pushed the tag `test`, and return its id."""
    now = time.time_ns()
    payload = build_push_payload(
        connection, hook.repository_id, Push("test", pusher, now), base_url
    )
    return _enqueue(connection, hook.id, now, event=TEST, tag="test", payload=payload)


def replay(connection: Connection, delivery: Delivery) -> str:
    """Create a delivery of the same payload and return its new id: receivers drop known ids.

    `replay_of` names the original delivery, even for a replay of a replay.
    """
    message = {"event": delivery.event, "tag": delivery.tag, "payload": delivery.payload}
    original_id = delivery.replay_of or delivery.id
    return _enqueue(
        connection, delivery.webhook_id, time.time_ns(), replay_of=original_id, **message
    )


def list_due(connection: Connection, now_ns: int, busy: Collection[str]) -> list[DueDelivery]:
    """Return the due deliveries that are not in `busy`, longest-waiting first.

    The result is capped per webhook and owner, so one large backlog cannot starve the others.
    """
    rank_in_hook = func.row_number().over(
        partition_by=webhook_deliveries.c.webhook_id,
        order_by=(webhook_deliveries.c.next_try_ns, webhook_deliveries.c.id),
    )
    inner = (
        select(
            webhook_deliveries.c.id,
            webhook_deliveries.c.next_try_ns,
            webhooks.c.url,
            repositories.c.namespace_id.label("owner_id"),
            rank_in_hook.label("place"),
        )
        .join(webhooks, webhooks.c.id == webhook_deliveries.c.webhook_id)
        .join(repositories, repositories.c.id == webhooks.c.repository_id)
        .where(webhook_deliveries.c.state == PENDING, webhook_deliveries.c.next_try_ns <= now_ns)
        .where(webhook_deliveries.c.id.not_in(busy))
        .subquery()
    )
    rank_in_owner = func.row_number().over(
        partition_by=inner.c.owner_id, order_by=(inner.c.place, inner.c.next_try_ns)
    )
    ranked = (
        select(inner, rank_in_owner.label("turn")).where(inner.c.place <= MAX_PER_HOST).subquery()
    )
    query = (
        select(ranked)
        .where(ranked.c.turn <= MAX_CONCURRENT)
        .order_by(ranked.c.turn, ranked.c.next_try_ns)
        .limit(MAX_DUE_PER_ROUND)
    )
    rows = connection.execute(query).all()
    due = sorted(rows, key=lambda row: row.next_try_ns)
    return [DueDelivery(row.id, urlsplit(row.url).netloc.lower(), row.owner_id) for row in due]


def find_next_due_ns(connection: Connection) -> int | None:
    """Return the time of the next attempt of any pending delivery, or None."""
    query = select(func.min(webhook_deliveries.c.next_try_ns)).where(
        webhook_deliveries.c.state == PENDING
    )
    due_ns: int | None = connection.execute(query).scalar_one()
    return due_ns


def reschedule_skewed(connection: Connection, latest_ns: int, now_ns: int) -> None:
    """Make deliveries due now if a wrong clock scheduled them for after `latest_ns`."""
    planned = update(webhook_deliveries).where(webhook_deliveries.c.next_try_ns > latest_ns)
    connection.execute(planned.values(next_try_ns=now_ns))


def claim(
    connection: Connection,
    delivery_id: str,
    now_ns: int,
    schedule: RetrySchedule,
    random_fraction: float,
) -> ClaimedDelivery | None:
    """Record the start of an attempt and schedule the next; return None if nothing is to be sent.

    Nothing is sent if the delivery is missing, finished or not yet due. The delivery is marked as
    failed if no attempts remain, the webhook is disabled or its holder lost permission. A test or
    replay on a disabled webhook gets one attempt.
    """
    row = connection.execute(
        select(
            webhook_deliveries,
            webhooks.c.url,
            webhooks.c.secret,
            webhooks.c.creator,
            webhooks.c.is_active,
            webhooks.c.repository_id,
        )
        .join(webhooks, webhooks.c.id == webhook_deliveries.c.webhook_id)
        .where(webhook_deliveries.c.id == delivery_id, webhook_deliveries.c.state == PENDING)
    ).first()
    if row is None or row.next_try_ns > now_ns:
        return None
    number = row.attempts + 1
    max_attempts = schedule.attempts
    if not row.is_active:
        max_attempts = 1 if row.event == TEST or row.replay_of else 0
    # Also drop retries that were queued before the holder lost access to the repository.
    if number > max_attempts or not can_act(connection, row.creator, row.repository_id):
        _finish(connection, delivery_id, FAILED, now_ns)
        return None
    next_try_ns = now_ns + schedule.compute_delay_ns(number, random_fraction)
    connection.execute(_make_update(delivery_id).values(attempts=number, next_try_ns=next_try_ns))
    connection.execute(
        insert(webhook_attempts).values(delivery_id=delivery_id, number=number, started_ns=now_ns)
    )
    return ClaimedDelivery(delivery_id, number, row.event, row.payload, row.url, row.secret)


def record_outcome(
    connection: Connection,
    claimed: ClaimedDelivery,
    outcome: PostOutcome,
    now_ns: int,
    schedule: RetrySchedule,
) -> None:
    """Record an attempt's outcome, and finish the delivery on success or after the last attempt.

    Does nothing if the webhook was removed in the meantime.
    """
    connection.execute(
        update(webhook_attempts)
        .filter_by(delivery_id=claimed.id, number=claimed.number)
        .values(
            latency_ns=outcome.latency_ns,
            status=outcome.status or None,
            error=outcome.error[:255],
            response=outcome.response,
        )
    )
    if outcome.succeeded:
        _finish(connection, claimed.id, DELIVERED, now_ns)
    elif claimed.number >= schedule.attempts:
        _finish(connection, claimed.id, FAILED, now_ns)


def _make_update(delivery_id: str) -> Update:
    """Return an UPDATE that affects the delivery only while it is pending."""
    return update(webhook_deliveries).filter_by(id=delivery_id, state=PENDING)


def _finish(connection: Connection, delivery_id: str, state: str, now_ns: int) -> None:
    """Set the delivery's final state and finish time and cancel its retry, if it is pending."""
    statement = _make_update(delivery_id).values(state=state, next_try_ns=None, finished_ns=now_ns)
    connection.execute(statement)


def mark_interrupted(connection: Connection) -> None:
    """Mark unfinished attempts as interrupted. Called when the hub starts."""
    connection.execute(
        update(webhook_attempts)
        .where(webhook_attempts.c.latency_ns.is_(None), webhook_attempts.c.error == "")
        .values(error=_INTERRUPTED_MESSAGE)
    )


def list_deliveries(
    connection: Connection, webhook_id: int, *, limit: int = 25, offset: int = 0
) -> tuple[list[Delivery], int]:
    """Return one page of deliveries, newest first, and the total count."""
    query = select(webhook_deliveries).filter_by(webhook_id=webhook_id)
    order = (webhook_deliveries.c.created_ns.desc(), webhook_deliveries.c.id)
    return list_page(connection, Delivery, query.order_by(*order), limit, offset)


def get(connection: Connection, webhook_id: int, delivery_id: str) -> Delivery:
    """Return the webhook's delivery. Raises DeliveryNotFound."""
    query = select(webhook_deliveries).filter_by(id=delivery_id, webhook_id=webhook_id)
    return get_record(connection, Delivery, query, DeliveryNotFound)


def list_attempts(
    connection: Connection, delivery_ids: Sequence[str]
) -> dict[str, list[DeliveryAttempt]]:
    """Return the attempts in order by delivery ID; every given ID has a list, possibly empty."""
    attempts: dict[str, list[DeliveryAttempt]] = {delivery_id: [] for delivery_id in delivery_ids}
    rows = connection.execute(
        select(webhook_attempts)
        .where(webhook_attempts.c.delivery_id.in_(delivery_ids))
        .order_by(webhook_attempts.c.number)
    )
    for row in rows:
        attempt = make_record(DeliveryAttempt, row)
        attempts[row.delivery_id].append(attempt)
    return attempts
