"""Enforce the retention period and size limit of the recorder's database.

When the file is full, the largest subject loses its oldest records. All short-lived subjects count
as one, and among them those of the largest image are trimmed first, so a loop of randomly named
containers evicts only its own records. Samples get at most half of the file.
"""

import json
from collections import Counter
from collections.abc import Iterable
from itertools import accumulate
from sqlite3 import Connection

from sampan.lib.sqlite_reserve import PAGE_BYTES, RESERVED_BYTES
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.store import RETENTION_BY_STEP_S, RecorderStore

_SHORT_LIVED_S = 600
_SAMPLE_BYTES = 40
_SLOTTED_TABLES = ("samples", "requests")
_EVICTION_WEIGHTS = {60: 5, 600: 4, 3600: 1}  # eviction weights: fine-grained slots go first
# With its row and its share of indexes.
_ROW_SIZE_SQL = "length(body) + coalesce(length(log), 0) + 200"
_SELECT_SIZES = f"""SELECT subject, size, coalesce(last - first, 0) < ?, image FROM
    (SELECT subject, sum({_ROW_SIZE_SQL}) AS size FROM records GROUP BY subject)
    LEFT JOIN subjects ON name = subject"""  # noqa: S608 - constants
_SUBJECT_FILTER = "subject IN (SELECT value FROM json_each(?))"


def expire(
    store: RecorderStore, settings: RecorderSettings, now_s: float, live_subjects: Iterable[str]
) -> None:
    """Delete expired records, samples, requests and subjects, except `live_subjects`.

    Records from the future get the current time, and future slots are deleted. The records of live
    subjects expire too.
    """
    oldest_s = now_s - settings.keep_s
    with store.transaction() as connection:
        connection.execute("DELETE FROM records WHERE time < ?", (oldest_s,))
        connection.execute("DELETE FROM egress WHERE last < ?", (oldest_s,))
        # These were written while the clock was ahead: restart their retention period.
        connection.execute("UPDATE records SET time = ?1 WHERE time > ?1 + 60", (now_s,))
        for step_s, retention_s in RETENTION_BY_STEP_S.items():
            slot = max(oldest_s, now_s - retention_s) // step_s
            for table in _SLOTTED_TABLES:
                statement = f"DELETE FROM {table} WHERE step = ? AND slot"  # noqa: S608 - constants
                connection.execute(f"{statement} < ?", (step_s, slot))
                connection.execute(f"{statement} > ?", (step_s, now_s // step_s + 1))
        connection.execute(
            "DELETE FROM subjects WHERE last < ? AND name NOT IN (SELECT value FROM json_each(?))",
            (oldest_s - 3600, json.dumps(list(live_subjects))),
        )


def trim_to_limit(store: RecorderStore, settings: RecorderSettings) -> None:
    """Trim the database to its size limit, in small transactions so that readers can run.

    The target is 90% of the limit minus a reserve. Vacuums the file if it is over 5% above that.
    """
    limit_bytes = settings.max_bytes * 9 // 10 - RESERVED_BYTES  # the rest is for the WAL
    while True:
        with store.transaction() as connection:
            pages = _read_number(connection, "PRAGMA page_count")
            used = pages - _read_number(connection, "PRAGMA freelist_count")
            if used * PAGE_BYTES <= limit_bytes or not _evict_batch(connection, limit_bytes):
                if pages * PAGE_BYTES > limit_bytes * 21 // 20:
                    connection.executescript("PRAGMA incremental_vacuum")
                return


def _evict_batch(connection: Connection, limit_bytes: int) -> bool:
    """Delete a batch of old data; return False if there was nothing to delete.

    If samples and requests exceed half the limit, deletes the oldest quarter of one resolution.
    Otherwise deletes the chosen subjects' oldest records, up to half of them or a twelfth of the
    limit, and short-lived subjects that are left empty.
    """
    tiers = []
    for table in _SLOTTED_TABLES:
        query = f"SELECT count(*), step, min(slot), max(slot), ? FROM {table} GROUP BY step"  # noqa: S608
        tiers += connection.execute(query, (table,)).fetchall()
    if sum(row[0] for row in tiers) * _SAMPLE_BYTES > limit_bytes // 2:
        _, step_s, first, last, table = max(
            tiers, key=lambda row: row[0] * _EVICTION_WEIGHTS[row[1]]
        )
        statement = f"DELETE FROM {table} WHERE step = ? AND slot <= ?"  # noqa: S608 - constants
        return connection.execute(statement, (step_s, first + (last - first) // 4)).rowcount > 0
    subjects = json.dumps(_choose_subjects(connection))
    statement = f"SELECT id, {_ROW_SIZE_SQL} FROM records WHERE {_SUBJECT_FILTER} ORDER BY id"  # noqa: S608 - constants
    rows = connection.execute(statement, (subjects,)).fetchall()
    sums = list(accumulate(size for _, size in rows))
    if not sums:
        return False
    last = rows[sum(total < min(sums[-1] / 2, limit_bytes / 12) for total in sums)][0]
    connection.execute(f"DELETE FROM records WHERE id <= ? AND {_SUBJECT_FILTER}", (last, subjects))  # noqa: S608
    connection.execute(
        "DELETE FROM subjects WHERE last - first < ? AND name NOT IN (SELECT subject FROM records)"
        " AND id NOT IN (SELECT subject FROM samples)",
        (_SHORT_LIVED_S,),
    )
    return True


def _choose_subjects(connection: Connection) -> list[str]:
    """Return the subjects whose oldest records are evicted next.

    That is the largest long-lived subject if it outweighs all short-lived ones together. Otherwise
    it is the short-lived subjects: those of one image if it has over half their size, or else all.
    """
    rows = connection.execute(_SELECT_SIZES, (_SHORT_LIVED_S,)).fetchall()
    long_lived = [
        (size, subject) for subject, size, is_short_lived, _ in rows if not is_short_lived
    ]
    short_lived = [row for row in rows if row[2]]
    images = Counter[bytes | None]()
    for _, size, _, image in short_lived:
        images[image] += size
    if long_lived and max(long_lived)[0] > images.total():
        return [max(long_lived)[1]]
    dominant = [image for image, size in images.most_common(1) if size > images.total() / 2]
    return [subject for subject, _, _, image in short_lived if image in dominant or not dominant]


def _read_number(connection: Connection, statement: str) -> int:
    return int(connection.execute(statement).fetchone()[0])
