"""Counting pulls without writing to the database for each.

A pull is one GET of a manifest. Counts accumulate in memory and are written together every few
seconds; a crash loses those of the last seconds, which is acceptable for a statistic. Besides the
total, each repository has a count for each of the last `HISTORY_DAYS` days (UTC) with pulls.
"""

import time
from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime

from sqlalchemy import BigInteger, Column, Connection, Integer, Table, delete, select, update

from sampan.hub.audit.actors import AuditActor, get_actor
from sampan.hub.audit.entries import audit_action, get_repository_path
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.migrations import SchemaPart
from sampan.hub.db.schema import make_foreign_key, metadata, repositories, tags
from sampan.hub.v2.manifests import match_tags_of_image
from sampan.hub.v2.names import is_digest
from sampan.hub.v2.repositories import get_dialect_insert

FLUSH_INTERVAL_S = 5.0
HISTORY_DAYS = 30

pull_days = Table(
    "pull_days",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    Column("day", Integer, primary_key=True),  # date.toordinal
    Column("pulls", BigInteger, nullable=False),
)

SCHEMA_PART = SchemaPart("pulls", (pull_days,))


def get_today() -> int:
    """Return today's date in UTC as an ordinal."""
    return datetime.now(UTC).toordinal()


class PullCounts:
    """Buffers pull counts on the event loop; the hub flushes periodically and at shutdown."""

    def __init__(self, database: HubDatabase) -> None:
        self._database = database
        self._pulls: Counter[int] = Counter()
        self._pulls_by_actor: dict[tuple[int, str, str, str, str], int] = {}
        self._last_pulled_ns: dict[tuple[int, str], int] = {}  # by repository ID and tag or digest

    def count(self, repository_id: int, reference: str) -> None:
        """Buffer a pull of a tag or digest, with its time and the request's actor, for `flush`."""
        self._pulls[repository_id] += 1
        self._last_pulled_ns[repository_id, reference] = time.time_ns()
        actor = get_actor()
        key = repository_id, reference, actor.address, actor.name, actor.token_id
        self._pulls_by_actor[key] = self._pulls_by_actor.get(key, 0) + 1

    async def flush(self) -> None:
        """Write the gathered counts and times, and audit pulls of private repositories.

        A pull by digest sets the pull time of every tag that leads to the image. If the write
        fails, the gathered data is lost.
        """
        if not self._pulls:
            return
        pulls, self._pulls = self._pulls, Counter()
        last_pulled, self._last_pulled_ns = self._last_pulled_ns, {}
        pulls_by_actor, self._pulls_by_actor = self._pulls_by_actor, {}

        def store(connection: Connection) -> None:
            for repository_id, count in pulls.items():
                changed = connection.execute(
                    update(repositories)
                    .filter_by(id=repository_id)
                    .values(pull_count=repositories.c.pull_count + count)
                )
                if changed.rowcount:  # it may have been removed since
                    _add_to_today(connection, repository_id, count)
            for (repository_id, reference), time_ns in last_pulled.items():
                is_tag = not is_digest(reference)
                matches = (
                    tags.c.name == reference
                    if is_tag
                    else match_tags_of_image(repository_id, reference)
                )
                condition = (tags.c.repository_id == repository_id) & matches
                connection.execute(update(tags).where(condition).values(pulled_ns=time_ns))
            _audit_private_pulls(connection, pulls_by_actor)

        await self._database.write(store)


def _add_to_today(connection: Connection, repository_id: int, count: int) -> None:
    """Add pulls to the repository's count of today, and remove its days that are too old."""
    today = get_today()
    columns = pull_days.c
    connection.execute(
        get_dialect_insert(connection)(pull_days)
        .values(repository_id=repository_id, day=today, pulls=count)
        .on_conflict_do_update(
            index_elements=["repository_id", "day"], set_={"pulls": columns.pulls + count}
        )
    )
    old = (columns.repository_id == repository_id) & (columns.day <= today - HISTORY_DAYS)
    connection.execute(delete(pull_days).where(old))


def _audit_private_pulls(
    connection: Connection, pulls_by_actor: Mapping[tuple[int, str, str, str, str], int]
) -> None:
    """Write one audit entry per private repository, reference and actor, with the pull count."""
    ids = {key[0] for key in pulls_by_actor}
    private = select(repositories.c.id).where(repositories.c.id.in_(ids), repositories.c.is_private)
    private_ids = set(connection.scalars(private))
    for (repository_id, reference, *actor_fields), times in pulls_by_actor.items():
        if repository_id in private_ids:
            path = get_repository_path(connection, repository_id)
            data = {"reference": reference, "times": times}
            audit_action(connection, "repo.pull", path, by=AuditActor(*actor_fields), **data)
