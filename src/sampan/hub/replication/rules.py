"""Storage and scheduling of replication rules, which administrators create in the UI or CLI."""

import time
from collections.abc import Sequence

from msgspec import Struct
from sqlalchemy import (
    ColumnElement,
    Connection,
    Row,
    case,
    delete,
    insert,
    null,
    or_,
    select,
    update,
)

from sampan.errors import AlreadyExists, InvalidArgument, NotFound
from sampan.hub.accounts.schema import accounts
from sampan.hub.db.rows import has_rows, make_record
from sampan.hub.db.schema import namespaces
from sampan.hub.replication.names import ReplicationSide, check_pair, parse_side
from sampan.hub.replication.schema import copies
from sampan.hub.retention.retention import check_patterns
from sampan.lib.concurrency.clock import CLOCK_CHECK_NS

CLAIM_TTL_NS = 300 * 10**9  # a hub that does not renew its claim for this long is presumed dead
MAX_LOG_LENGTH = 64 << 10  # characters
MIN_INTERVAL_S = 60


class NewReplicationRule(Struct, frozen=True, kw_only=True):
    """A rule to create; `secret` is the encrypted password for the other registry."""

    name: str
    source: str
    target: str
    tags: Sequence[str] = ()
    every_s: int = 0
    at_push: bool = False
    username: str = ""
    secret: str = ""


class ReplicationRule(Struct, frozen=True, kw_only=True):
    id: int
    name: str
    source: ReplicationSide
    target: ReplicationSide
    source_text: str
    target_text: str
    tags: tuple[str, ...]
    every_s: int
    at_push: bool
    username: str
    secret: str
    creator: str
    is_running: bool
    # The start and end of the last run (0: none yet), its number of copied tags, and its error.
    begun_ns: int
    ended_ns: int
    copied: int
    problem: str
    log: str

    @property
    def state(self) -> str:
        """One of "copying", "waiting" (no run has ended yet), "failed" or "done"."""
        if self.is_running:
            return "copying"
        if not self.ended_ns:
            return "waiting"
        return "failed" if self.problem else "done"


class ReplicationRuleNotFound(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"no such copy: {name}")


def add(connection: Connection, rule: NewReplicationRule, creator: str) -> None:
    """Create a rule, which is due immediately.

    Raises AlreadyExists for a duplicate name. Raises InvalidArgument for an invalid name, side or
    tag pattern, an interval below MIN_INTERVAL_S, or `at_push` with a remote source.
    """
    name = rule.name.strip()
    if not 1 <= len(name) <= 100 or not name.isprintable():
        raise InvalidArgument("a copy's name has 1 to 100 characters")
    source = parse_side(rule.source)
    target = parse_side(rule.target)
    check_pair(source, target)
    if rule.every_s and rule.every_s < MIN_INTERVAL_S:
        raise InvalidArgument(f"the minimum replication interval is {MIN_INTERVAL_S}s")
    if rule.at_push and not source.is_local:
        raise InvalidArgument(
            "only pushes to this hub can trigger replication: specify an interval instead"
        )
    check_patterns(rule.tags)
    if connection.execute(select(copies.c.id).filter_by(name=name)).first():
        raise AlreadyExists(f"the replication rule {name} already exists")
    connection.execute(
        insert(copies).values(
            name=name,
            source=rule.source,
            target=rule.target,
            tags="\n".join(tag.strip() for tag in rule.tags if tag.strip()),
            every_s=rule.every_s,
            at_push=rule.at_push,
            username=rule.username,
            secret=rule.secret,
            creator=creator,
            is_active=True,
            due_ns=time.time_ns(),
        )
    )


def remove(connection: Connection, name: str) -> None:
    """Delete the copy rule with this name, or raise ReplicationRuleNotFound."""
    if not connection.execute(delete(copies).filter_by(name=name)).rowcount:
        raise ReplicationRuleNotFound(name)


def schedule_now(connection: Connection, name: str) -> None:
    """Make the rule due; a running hub starts it within seconds. Raises ReplicationRuleNotFound."""
    statement = update(copies).filter_by(name=name).values(due_ns=time.time_ns())
    if not connection.execute(statement).rowcount:
        raise ReplicationRuleNotFound(name)


def list_rules(connection: Connection) -> list[ReplicationRule]:
    """Return all replication rules, sorted by name."""
    return [_make_rule(row) for row in connection.execute(select(copies).order_by(copies.c.name))]


def get_rule(connection: Connection, name: str) -> ReplicationRule:
    """Return the replication rule. Raises ReplicationRuleNotFound."""
    row = connection.execute(select(copies).filter_by(name=name)).first()
    if row is None:
        raise ReplicationRuleNotFound(name)
    return _make_rule(row)


def has_due_rule(connection: Connection) -> bool:
    """Return whether any copy rule is due and can be claimed."""
    return has_rows(
        connection, select(copies.c.id).where(_match_claimable(time.time_ns())).limit(1)
    )


def _match_claimable(now: int) -> ColumnElement[bool]:
    """Return a condition on `copies`: the rule is active and due, and no hub is running it.

    A claim more than CLAIM_TTL_NS from `now` is ignored. A due time more than one interval ahead
    indicates a clock change and counts as due.
    """
    claimed_ns = copies.c.claimed_ns
    due_ns = copies.c.due_ns
    is_unclaimed = or_(
        claimed_ns.is_(None), ~claimed_ns.between(now - CLAIM_TTL_NS, now + CLAIM_TTL_NS)
    )
    is_skewed = (due_ns - now - CLOCK_CHECK_NS) // 10**9 > copies.c.every_s
    return copies.c.is_active & ((due_ns <= now) | is_skewed) & is_unclaimed


def claim_due(connection: Connection) -> ReplicationRule | None:
    """Claim the most overdue rule for this hub, set its start time and clear its log.

    Returns the rule as it was before the claim, or None if none is due.
    """
    now = time.time_ns()
    due = _match_claimable(now)
    row = connection.execute(select(copies).where(due).order_by(copies.c.due_ns).limit(1)).first()
    if row is None:
        return None
    result = connection.execute(
        update(copies)
        .where(copies.c.id == row.id, due)
        .values(
            claimed_ns=now, begun_ns=now, due_ns=now, log=""
        )  # still due, in case this hub dies
    )
    return _make_rule(row) if result.rowcount else None


def renew_claim(connection: Connection, rule: ReplicationRule, log: str) -> bool:
    """Extend the claim and store the log's tail; return False if the rule was removed."""
    values = {"claimed_ns": time.time_ns(), "log": log[-MAX_LOG_LENGTH:]}
    return bool(connection.execute(update(copies).filter_by(id=rule.id).values(values)).rowcount)


def finish_run(
    connection: Connection, rule: ReplicationRule, *, copied: int, problem: str, log: str
) -> None:
    """Record a run's result, release the claim and schedule the next run.

    Stores only the log's last MAX_LOG_LENGTH characters. The interval counts from the start of this
    run; without one, no run is scheduled. A run requested in the meantime remains due.
    """
    next_due = copies.c.begun_ns + rule.every_s * 10**9 if rule.every_s else null()
    connection.execute(
        update(copies)
        .filter_by(id=rule.id)
        .values(
            claimed_ns=None,
            due_ns=case((copies.c.due_ns > copies.c.begun_ns, copies.c.due_ns), else_=next_due),
            ended_ns=time.time_ns(),
            copied=copied,
            problem=problem,
            log=log[-MAX_LOG_LENGTH:],
        )
    )


def get_oldest_administrator(connection: Connection) -> str:
    """Return the oldest active administrator, as whom CLI-created rules run. Raises NotFound."""
    query = (
        select(namespaces.c.name)
        .join(accounts, accounts.c.id == namespaces.c.id)
        .where(accounts.c.is_admin, accounts.c.is_active)
        .order_by(accounts.c.id)
    )
    administrator = connection.scalar(query.limit(1))
    if administrator is None:
        raise NotFound("the hub has no administrator", hint="sampan hub user add --admin")
    return str(administrator)


def _make_rule(row: Row[tuple[object, ...]]) -> ReplicationRule:
    """Convert a row to a rule with parsed sides; it is running if its claim has not expired."""
    return make_record(
        ReplicationRule,
        row,
        source=parse_side(row.source),
        target=parse_side(row.target),
        source_text=row.source,
        target_text=row.target,
        tags=tuple(row.tags.splitlines()),
        is_running=row.claimed_ns is not None and row.claimed_ns > time.time_ns() - CLAIM_TTL_NS,
    )
