"""The recorder's SQLite file. All methods block, and any thread may call them.

    records    events (`number` > 0) and facts, in arrival order, with saved log lines
    subjects   each subject's image, and when it was first and last seen
    samples    the load, summed into slots of a minute, ten minutes and an hour
    state      open problems and queued messages
    requests   each domain's requests, in slots like the samples
    egress     each subject's destinations, with their latest status and time
    marks      what the watches remember: the last boot, and the sites that were once healthy

Containers don't depend on this file, so every failure raises `Unavailable`, which the recorder
tolerates. A file that SQLite finds corrupt is moved aside and replaced by a new one. No other error
changes the file, and undecodable rows are skipped.
"""

import logging
import os
import sqlite3
import time
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from threading import RLock
from typing import Any, TypeVar

import msgspec

from sampan.errors import Unavailable
from sampan.lib.log import fields
from sampan.lib.sqlite_reserve import reserve_wal

log = logging.getLogger(__name__)

SCHEMA_VERSION = 1
RETENTION_BY_STEP_S = {60: 12 * 3600, 600: 3 * 86400, 3600: 10**10}  # sample step: retention
_WAL_RESERVE_BYTES = 1 << 20  # reserved, so that the first failures on a full disk are recorded
_PRAGMAS = f"""
PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL; PRAGMA secure_delete = ON; PRAGMA cache_size = -128;
PRAGMA wal_autocheckpoint = 100; PRAGMA journal_size_limit = {_WAL_RESERVE_BYTES}
"""
_SCHEMA = f"""
BEGIN;
CREATE TABLE records (id INTEGER PRIMARY KEY, subject TEXT, time REAL, number INTEGER, kind TEXT,
    container TEXT, name TEXT, body BLOB, log BLOB);
CREATE INDEX facts_of_subject ON records (subject) WHERE number = 0;
CREATE INDEX facts_of_kind ON records (kind, time) WHERE number = 0;
CREATE INDEX logs ON records (container) WHERE log NOT NULL;
CREATE TABLE subjects (id INTEGER PRIMARY KEY, name TEXT UNIQUE, first REAL, last REAL, image BLOB);
CREATE TABLE samples (step, slot, subject, count, cpu, cpu_peak, memory, memory_peak, memory_limit,
    received, sent, PRIMARY KEY (step, slot, subject)) WITHOUT ROWID;
CREATE TABLE state (key TEXT PRIMARY KEY, body BLOB);
PRAGMA user_version = {SCHEMA_VERSION};
COMMIT
"""
# Releases that don't know these tables ignore them, so the schema version is unchanged.
_OPTIONAL_SCHEMA = """
CREATE TABLE IF NOT EXISTS marks (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS egress (subject, host, port, status, last, UNIQUE (subject, host, port));
CREATE TABLE IF NOT EXISTS requests (step, slot, domain, count, errors, milliseconds,
    PRIMARY KEY (step, slot, domain)) WITHOUT ROWID
"""
_ADD_REQUESTS = """INSERT INTO requests VALUES (?1, ?2 / ?1, ?3, ?4, ?5, ?6) ON CONFLICT
    DO UPDATE SET count = count + ?4, errors = errors + ?5, milliseconds = milliseconds + ?6"""
_ADD_RECORD = "INSERT INTO records VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)"
_TOUCH_SUBJECT = """INSERT INTO subjects VALUES (NULL, ?1, ?2, ?2, ?3) ON CONFLICT (name)
    DO UPDATE SET last = ?2, image = coalesce(?3, image)"""
_ADD_SAMPLE = """INSERT INTO samples
    SELECT ?1, ?2 / ?1, id, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11 FROM subjects WHERE name = ?3
    ON CONFLICT DO UPDATE SET count = count + ?4, cpu = cpu + ?5, cpu_peak = max(cpu_peak, ?6),
    memory = memory + ?7, memory_peak = max(memory_peak, ?8), memory_limit = ?9,
    received = received + ?10, sent = sent + ?11"""
_CORRUPTION_ERRORS = ("SQLITE_CORRUPT", "SQLITE_NOTADB")
_DAMAGED_SUFFIX = ".damaged-"  # followed by the time

Row = tuple[object, ...]
Stored = TypeVar("Stored")


def decode_row(body: bytes, kind: type[Stored]) -> Stored | None:
    """Return the record in a row's body; None if this release can't read it."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, TypeError, UnicodeDecodeError):
        return None


class RecorderStore:
    """The recorder's database. `saved_state` is the content of the `state` table."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.saved_state: Mapping[str, object] = {}
        self._lock = RLock()
        self._connection: sqlite3.Connection | None = None

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        """Lock and yield the connection for one transaction, opening it if needed.

        Raises Unavailable for any database error, after moving a corrupt file aside.
        """
        with self._lock:
            try:
                with self._connection or self._connect() as connection:
                    yield connection
            except (sqlite3.Error, OSError, msgspec.DecodeError, zlib.error) as error:
                if getattr(error, "sqlite_errorname", "").startswith(_CORRUPTION_ERRORS):
                    log.error(fields("recorder.damaged", path=self.path, why=error))
                    with suppress(OSError):  # the next use tries again
                        self._move_aside()
                raise Unavailable(f"the recorder's file {self.path}: {error}") from error

    def _move_aside(self) -> None:
        """Rename the database and its WAL to NAME.damaged-TIME; close it, and reset the state."""
        timestamp = datetime.now().astimezone().strftime("%Y%m%d-%H%M%S.%f")
        target = f"{self.path}{_DAMAGED_SUFFIX}{timestamp}"
        with suppress(FileNotFoundError):  # first: a new database must never see the old WAL
            Path(f"{self.path}-wal").rename(f"{target}-wal")
        self.path.rename(target)
        self.close()  # last: SQLite would checkpoint the WAL and delete it
        self.saved_state = {}

    def list_damaged(self) -> list[Path]:
        """Return the files that were moved aside."""
        return sorted(self.path.parent.glob(f"{self.path.name}{_DAMAGED_SUFFIX}*"))

    def _connect(self) -> sqlite3.Connection:
        """Open or create the database with an exclusive lock, and reserve space for its WAL.

        Creates missing tables. Raises OSError if a newer release wrote it. Closes the connection on
        any error.
        """
        os.close(os.open(self.path, os.O_CREAT | os.O_CLOEXEC, 0o600))
        self._connection = sqlite3.connect(self.path, check_same_thread=False, timeout=0.1)
        try:
            self._connection.execute("PRAGMA locking_mode = EXCLUSIVE")  # before the first read
            version = self._connection.execute("PRAGMA user_version").fetchone()[0]
            if version > SCHEMA_VERSION:
                raise OSError("it was written by a newer version of Sampan")  # noqa: TRY301 - closed below
            self._connection.executescript(_PRAGMAS)
            if not version:
                self._connection.executescript(_SCHEMA)
            self._connection.executescript(_OPTIONAL_SCHEMA)
            reserve_wal(self.path, _WAL_RESERVE_BYTES)
        except BaseException:
            self.close()
            raise
        return self._connection

    def close(self) -> None:
        with self._lock:
            if self._connection is not None:
                self._connection.close()
            self._connection = None

    # Any: SQLite's values.
    def query(self, statement: str, *values: object) -> list[Any]:
        """Run one statement in its own transaction, and return all rows."""
        with self.transaction() as connection:
            return connection.execute(statement, values).fetchall()

    def write(
        self, records: Sequence[Row], images: Sequence[Row], state: Mapping[str, object]
    ) -> None:
        """Add records and subjects' images, and update the stored state, in one transaction.

        Also updates when each subject was last seen. State values are compared with `saved_state`
        by identity, and missing keys are deleted.
        """
        with self.transaction() as connection:
            connection.executemany(_ADD_RECORD, records)
            names = dict.fromkeys(row[0] for row in records) | {row[0]: row[1] for row in images}
            connection.executemany(
                _TOUCH_SUBJECT, [(key, time.time(), names[key]) for key in names]
            )
            changed = [key for key in state if state[key] is not self.saved_state.get(key)]
            bodies = [(key, msgspec.json.encode(state[key])) for key in changed]
            connection.executemany("INSERT OR REPLACE INTO state VALUES (?, ?)", bodies)
            removed = zip(self.saved_state.keys() - state.keys(), strict=True)
            connection.executemany("DELETE FROM state WHERE key = ?", removed)
        self.saved_state = state

    def add_samples(self, now_s: float, samples: Mapping[str, Sequence[int]]) -> None:
        """Add each subject's sums and peaks, in column order, to the current slots."""
        rows = [
            (step, int(now_s), name, *samples[name])
            for step in RETENTION_BY_STEP_S
            for name in samples
        ]
        with self.transaction() as connection:
            connection.executemany(_TOUCH_SUBJECT, [(name, now_s, None) for name in samples])
            connection.executemany(_ADD_SAMPLE, rows)

    def add_requests(self, sums: Sequence[Row]) -> None:
        """Add rows of a time, a domain, and its count, errors and milliseconds to their slots."""
        with self.transaction() as connection:
            for step in RETENTION_BY_STEP_S:
                connection.executemany(_ADD_REQUESTS, [(step, *row) for row in sums])

    def read_marks(self) -> dict[str, str]:
        """Return the watches' key-value table."""
        return dict(self.query("SELECT * FROM marks"))

    def write_marks(self, marks: Mapping[str, str]) -> None:
        """Insert or replace these entries of the watches' key-value table."""
        with self.transaction() as connection:
            connection.executemany("INSERT OR REPLACE INTO marks VALUES (?, ?)", marks.items())

    def delete_logs(self, is_selected: Callable[[str], bool]) -> None:
        """Delete the saved log lines of the containers whose id `is_selected`, leaving no trace."""
        with self._lock:
            rows = self.query("SELECT id, container FROM records WHERE log NOT NULL")
            with self.transaction() as connection:
                selected = [(key,) for key, container in rows if is_selected(container)]
                connection.executemany("UPDATE records SET log = NULL WHERE id = ?", selected)
            # The WAL still contains the deleted lines. Truncating it also frees the reserved space.
            self.query("PRAGMA wal_checkpoint(TRUNCATE)")
            reserve_wal(self.path, _WAL_RESERVE_BYTES)
