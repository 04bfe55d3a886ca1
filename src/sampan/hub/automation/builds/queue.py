"""SQL on builds: the queue and its history.

    pending ----claim----> running --+--> success
       |  ^                  |       |--> failed      the Dockerfile, or the push
       |  `--recover---------'       |--> error       the source or the engine can't be reached
       `------cancel------> cancelled <-'

Pending builds survive a restart. An interrupted build starts again, at most `MAX_ATTEMPTS` times in
total, because it may be what crashes the hub. Builds of the same image tag run one at a time,
oldest first. A pending build is not queued twice.
"""

import time
from collections.abc import Sequence
from enum import StrEnum

from msgspec import Struct
from sqlalchemy import Connection, delete, insert, select, update

from sampan.errors import Conflict, NotFound
from sampan.hub.automation.builds.rules import BuildRule, SourceRef
from sampan.hub.automation.schema import builds
from sampan.hub.db.rows import get_record, has_rows, list_page, make_record

MAX_ATTEMPTS = 3
HISTORY_LIMIT = 100  # finished builds per repository
# Keep the tail, where programs report the error; the log has the full text.
_MAX_REASON_LENGTH = 1024


class BuildStatus(StrEnum):
    PENDING = "pending"
    RUNNING = "in progress"
    SUCCESS = "success"
    FAILED = "failed"
    ERROR = "error"
    CANCELLED = "cancelled"


ACTIVE_STATES = (BuildStatus.PENDING, BuildStatus.RUNNING)


class Trigger(StrEnum):
    PUSH = "push"
    POLL = "poll"
    MANUAL = "manual"


class AutomatedBuild(Struct, frozen=True):
    id: int
    repository_id: int
    trigger: str
    requested_by: str
    source_type: str
    source_ref: str
    commit: str
    tag: str
    dockerfile: str
    build_context: str
    build_caching: bool
    state: str
    reason: str
    attempts: int
    cancel_requested: bool
    digest: str
    created_ns: int
    started_ns: int | None
    finished_ns: int | None

    @property
    def ref(self) -> SourceRef:
        return SourceRef(self.source_type, self.source_ref)

    @property
    def is_active(self) -> bool:
        """Return whether the build is still waiting or running."""
        return self.state in ACTIVE_STATES


class BuildNotFound(NotFound):
    def __init__(self) -> None:
        super().__init__("no such build")


def enqueue(
    connection: Connection,
    repository_id: int,
    ref: SourceRef,
    rule: BuildRule,
    tag: str,
    *,
    trigger: Trigger,
    commit: str = "",
    requested_by: str = "",
) -> int:
    """Queue a build, prune the build history and return the build's ID.

    If an identical build is pending, updates its commit and returns its ID instead.
    """
    identity = {
        "repository_id": repository_id,
        "state": BuildStatus.PENDING.value,
        "source_type": ref.kind,
        "source_ref": ref.name,
        "tag": tag,
        "dockerfile": rule.dockerfile,
        "build_context": rule.build_context,
    }
    if pending_id := connection.scalar(select(builds.c.id).filter_by(**identity)):
        record_commit(connection, pending_id, commit)
        return int(pending_id)
    primary_key = connection.execute(
        insert(builds).values(
            **identity,
            trigger=trigger.value,
            requested_by=requested_by,
            commit=commit[:64],
            build_caching=rule.build_caching,
            created_ns=time.time_ns(),
        )
    ).inserted_primary_key
    assert primary_key is not None
    _prune_finished_builds(connection, repository_id)
    return int(primary_key.id)


def is_up_to_date(
    connection: Connection,
    repository_id: int,
    ref: SourceRef,
    rule: BuildRule,
    tag: str,
    *,
    commit: str,
) -> bool:
    """Return whether the tag's newest build is of this commit by this rule, and didn't fail."""
    condition = (builds.c.repository_id == repository_id) & (builds.c.tag == tag)
    row = connection.execute(select(builds).where(condition).order_by(builds.c.id.desc())).first()
    if row is None or row.state not in (*ACTIVE_STATES, BuildStatus.SUCCESS):
        return False
    inputs = (row.source_type, row.source_ref, row.dockerfile, row.build_context, row.commit)
    return inputs == (ref.kind, ref.name, rule.dockerfile, rule.build_context, commit[:64])


def _prune_finished_builds(connection: Connection, repository_id: int) -> None:
    """Delete the repository's finished builds, except the newest HISTORY_LIMIT."""
    expired = (
        select(builds.c.id)
        .where(builds.c.repository_id == repository_id, builds.c.state.not_in(ACTIVE_STATES))
        .order_by(builds.c.id.desc())
        .offset(HISTORY_LIMIT)
    )
    connection.execute(delete(builds).where(builds.c.id.in_(expired)))


def claim(connection: Connection) -> AutomatedBuild | None:
    """Mark the oldest pending build whose tag is not being built as running, and return it.

    Counts an attempt and sets the start time. Returns None if no build can start.
    """
    rows = connection.execute(
        select(builds).where(builds.c.state.in_(ACTIVE_STATES)).order_by(builds.c.id)
    ).all()
    busy = {(row.repository_id, row.tag) for row in rows if row.state == BuildStatus.RUNNING}
    for row in rows:
        if row.state == BuildStatus.PENDING and (row.repository_id, row.tag) not in busy:
            values = {"attempts": row.attempts + 1, "started_ns": time.time_ns()}
            _update(connection, row.id, state=BuildStatus.RUNNING.value, **values)
            return get(connection, row.id)
    return None


def has_pending(connection: Connection) -> bool:
    query = select(builds.c.id).filter_by(state=BuildStatus.PENDING).limit(1)
    return has_rows(connection, query)


def recover(connection: Connection) -> list[AutomatedBuild]:
    """Requeue the builds that were running when the hub stopped, and return their old records.

    A build with a cancel request is cancelled instead, and one that has used MAX_ATTEMPTS ends in
    an error.
    """
    requeued = []
    for row in connection.execute(select(builds).filter_by(state=BuildStatus.RUNNING)).all():
        build = make_record(AutomatedBuild, row)
        if build.cancel_requested:
            finish(connection, build.id, BuildStatus.CANCELLED, "cancelled")
        elif build.attempts >= MAX_ATTEMPTS:
            finish(connection, build.id, BuildStatus.ERROR, f"interrupted {MAX_ATTEMPTS} times")
        else:
            _update(connection, build.id, state=BuildStatus.PENDING.value)
            requeued.append(build)
    return requeued


def record_commit(connection: Connection, build_id: int, commit: str) -> None:
    """Record the git commit that the build uses, truncated to 64 characters."""
    _update(connection, build_id, commit=commit[:64])


def _update(connection: Connection, build_id: int, **values: object) -> None:
    connection.execute(update(builds).filter_by(id=build_id).values(values))


def finish(
    connection: Connection, build_id: int, state: BuildStatus, reason: str = "", *, digest: str = ""
) -> None:
    """Record a build's final state, digest and finish time, unless it has already finished.

    Keeps only the last 1024 characters of `reason`.
    """
    connection.execute(
        update(builds)
        .where(builds.c.id == build_id, builds.c.state.in_(ACTIVE_STATES))
        .values(
            state=state.value,
            reason=reason[-_MAX_REASON_LENGTH:],
            digest=digest,
            finished_ns=time.time_ns(),
        )
    )


def request_cancel(connection: Connection, build: AutomatedBuild) -> None:
    """Cancel a pending build or flag a running build. Raises Conflict if it has finished."""
    if not build.is_active:
        raise Conflict(f"the build has already finished: {build.state}")
    _update(connection, build.id, cancel_requested=True)
    if build.state == BuildStatus.PENDING:
        finish(connection, build.id, BuildStatus.CANCELLED, "cancelled before it started")


def list_cancel_requested(connection: Connection) -> Sequence[int]:
    """Return the ids of running builds that somebody has cancelled."""
    query = select(builds.c.id).where(
        builds.c.state == BuildStatus.RUNNING, builds.c.cancel_requested
    )
    return connection.scalars(query).all()


def get(connection: Connection, build_id: int, repository_id: int | None = None) -> AutomatedBuild:
    """Return the build. Raises BuildNotFound, also if it is not in the given repository."""
    query = select(builds).filter_by(id=build_id)
    if repository_id is not None:
        query = query.where(builds.c.repository_id == repository_id)
    return get_record(connection, AutomatedBuild, query, BuildNotFound)


def list_builds(
    connection: Connection, repository_id: int, *, limit: int = 20, offset: int = 0
) -> tuple[list[AutomatedBuild], int]:
    """Return one page of builds, newest first, and the total count."""
    query = select(builds).filter_by(repository_id=repository_id)
    return list_page(connection, AutomatedBuild, query.order_by(builds.c.id.desc()), limit, offset)


def filter_existing_ids(connection: Connection, ids: Sequence[int]) -> set[int]:
    return set(connection.scalars(select(builds.c.id).where(builds.c.id.in_(ids))))
