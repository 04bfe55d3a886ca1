"""The metadata database: SQLite with a write and a read connection, each with its own lock.

The database uses WAL with synchronous=FULL. A completed `transaction()` survives a power failure,
and an exception rolls it back. A change that is meaningless without a later change can skip its
sync, because the later sync covers both. Writers wait for each other, so keep transactions short
and free of other I/O. Readers see committed data and do not wait for syncs. All methods are
thread-safe.

Stopping and removing objects still works on a full disk: see lib/sqlite_reserve.py.

`Documents` is a table of opaque bodies for the owners of records (containers, networks, volumes).
"""

import json
import sqlite3
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from itertools import product
from pathlib import Path
from threading import Lock
from typing import Any, cast

from sampan.errors import Internal, NotFound
from sampan.lib.sqlite_reserve import CHECKPOINT_PAGES, ensure_spare_pages, reserve_wal
from sampan.store import schema
from sampan.store.trees.members import NoSpace

_SPARE_CHECK_INTERVAL = 200  # transactions
_PUT_SQL = "INSERT OR REPLACE INTO documents VALUES (?, ?, ?)"
Rows = Sequence[tuple[object, ...]]


class _Write:
    __slots__ = ("error", "is_done", "rows", "statement")

    def __init__(self, statement: str, rows: Rows) -> None:
        self.statement = statement
        self.rows = rows
        self.is_done = False
        self.error: BaseException | None = None


class GroupCommitter:
    """Commits the writes of several threads together, so that they share one sync.

    The first of the threads that waited for a commit commits for all; each gets its own error.
    """

    def __init__(self, transaction: Callable[[], AbstractContextManager[sqlite3.Cursor]]) -> None:
        self._transaction = transaction
        self._waiting: deque[_Write] = deque()
        self._commit_lock = Lock()

    def write(self, statement: str, rows: Rows) -> None:
        """Run `statement` for each of `rows`, atomically; durable on return."""
        write = _Write(statement, rows)
        self._waiting.append(write)
        with self._commit_lock:
            if not write.is_done:
                self._commit([self._waiting.popleft() for _ in range(len(self._waiting))])
        if write.error is not None:
            raise write.error

    def _commit(self, writes: Sequence[_Write]) -> None:
        """Commit the writes in one transaction, or separately if that fails.

        Marks each write as done, and stores its error instead of raising it.
        """
        try:
            with self._transaction() as cursor:
                for write in writes:
                    cursor.executemany(write.statement, write.rows)
        except BaseException as error:  # noqa: BLE001 - re-raised in the writer's thread
            if len(writes) > 1:  # isolate the failure: a delete may succeed on a full disk
                for write in writes:
                    self._commit([write])
                return
            writes[0].error = error
        for write in writes:
            write.is_done = True


class Database:
    """The database file, migrated when opened. Transactions of one thread must not nest."""

    def __init__(self, path: Path) -> None:
        """Open or create the file, migrate it, and reserve space for a full disk.

        Raises Unsupported if a newer version wrote it.
        """
        self._path = path
        self._write_lock = threading.Lock()
        self._read_lock = threading.Lock()
        self._commits_since_check = 0  # transactions since the spare pages were counted
        self._changed: set[Any] = set()  # see `watch`
        self.group_commit = GroupCommitter(self.transaction)
        self._connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            schema.read_version(self._connection)  # refuses a newer file before a pragma changes it
            self._connection.execute("PRAGMA journal_mode = WAL")
            self._connection.execute("PRAGMA synchronous = FULL")
            self._connection.execute("PRAGMA foreign_keys = ON")
            self._connection.execute("PRAGMA secure_delete = ON")
            self._connection.execute("PRAGMA temp_store = MEMORY")
            self._connection.execute("PRAGMA busy_timeout = 5000")
            self._connection.execute(f"PRAGMA wal_autocheckpoint = {CHECKPOINT_PAGES}")
            schema.migrate(self._connection)
            ensure_spare_pages(self._connection)
            reserve_wal(path)
            self._reader = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
            self._reader.execute("PRAGMA query_only = ON")
        except BaseException:
            self._connection.close()
            raise

    @contextmanager
    def transaction(self, *, durable: bool = True) -> Iterator[sqlite3.Cursor]:
        """Run statements in one transaction, which is durable when the block has ended.

        If not `durable`, it survives a process crash, but survives a power failure only after a
        later durable transaction. An exception rolls it back. Every 200th commit refills the spare
        pages. Raises NoSpace if the disk is full, and Internal for other SQLite operational errors.
        """
        with self._write_lock, self._sync_mode(durable):
            cursor = self._connection.cursor()
            try:
                cursor.execute("BEGIN IMMEDIATE")
                yield cursor
                cursor.execute("COMMIT")
            except BaseException as error:
                if self._connection.in_transaction:
                    cursor.execute("ROLLBACK")
                if isinstance(error, sqlite3.OperationalError):
                    if error.sqlite_errorcode == sqlite3.SQLITE_FULL:
                        raise NoSpace("metadata") from error
                    raise Internal(f"metadata: {error}") from error
                raise
            finally:
                cursor.close()
            self._commits_since_check += 1
            if self._commits_since_check >= _SPARE_CHECK_INTERVAL:
                self._commits_since_check = 0
                ensure_spare_pages(self._connection)

    @contextmanager
    def _sync_mode(self, durable: bool) -> Iterator[None]:
        """Turn off the sync at each commit for the block, unless `durable`."""
        if durable:
            yield
            return
        self._connection.execute("PRAGMA synchronous = NORMAL")
        try:
            yield
        finally:
            self._connection.execute("PRAGMA synchronous = FULL")

    def query(self, statement: str, values: Sequence[object] = ()) -> list[Any]:
        """Return the rows of one SELECT, without waiting for writers."""
        with self._read_lock:
            return self._reader.execute(statement, values).fetchall()

    def watch(self, columns: Mapping[str, Sequence[str]]) -> None:
        """Start collecting the old and new values of these columns, for `drain_changed`.

        `columns` is by table. Creates temporary triggers, and turns on `recursive_triggers`.
        """
        events = {"INSERT": ["new"], "UPDATE": ["old", "new"], "DELETE": ["old"]}
        with self._write_lock:
            self._connection.create_function("note", 1, self._changed.add)
            self._connection.execute("PRAGMA recursive_triggers = ON")  # REPLACE deletes, too
            for (table, names), (event, rows) in product(columns.items(), events.items()):
                calls = ", ".join(f"note({row}.{name})" for row, name in product(rows, names))
                self._connection.execute(
                    f"CREATE TEMP TRIGGER IF NOT EXISTS {table}_{event} AFTER {event} ON {table}"
                    f" BEGIN SELECT {calls}; END"
                )

    def drain_changed(self, values: set[Any]) -> set[Any]:
        """Move the values that `watch` collected into `values`, and return `values`.

        If any were collected, waits for the running transaction to finish first.
        """
        if self._changed:
            with self._write_lock:
                values |= self._changed - {None}
                self._changed.clear()
        return values

    def scrub(self) -> bool:
        """Vacuum the file and truncate its WAL, to erase deleted rows, then restore the reserves.

        Returns whether the WAL was truncated. A failed vacuum, as on a full disk, is ignored.
        """
        with self._write_lock:
            with suppress(sqlite3.OperationalError):  # without disk space, rely on `secure_delete`
                self._connection.execute("VACUUM")
            ensure_spare_pages(self._connection)
            is_busy = True
            with self._read_lock, suppress(sqlite3.OperationalError):
                is_busy = self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]
            reserve_wal(self._path)
        return not is_busy

    def close(self) -> None:
        with self._read_lock:
            self._reader.close()
        with self._write_lock:
            self._connection.close()


class Documents:
    """The documents of one kind: opaque bodies by ID."""

    def __init__(self, database: Database, kind: str) -> None:
        self._database = database
        self._kind = kind

    def put(self, identifier: str, body: bytes) -> None:
        """Create or replace; durable on return."""
        self.put_many({identifier: body})

    def put_unsynced(self, identifier: str, body: bytes) -> None:
        """Create or replace a document; it is durable after the next durable write."""
        with self._database.transaction(durable=False) as cursor:
            cursor.execute(_PUT_SQL, (self._kind, identifier, body))

    def put_many(self, bodies: Mapping[str, bytes]) -> None:
        """Create or replace documents, all or none."""
        rows = [(self._kind, identifier, body) for identifier, body in bodies.items()]
        self._database.group_commit.write(_PUT_SQL, rows)

    def get(self, identifier: str) -> bytes:
        """Return a document's body. Raises NotFound."""
        statement = "SELECT body FROM documents WHERE kind = ? AND id = ?"
        for (body,) in self._database.query(statement, (self._kind, identifier)):
            return cast("bytes", body)
        raise NotFound(f"no {self._kind} {identifier}")

    def get_many(self, identifiers: Sequence[str]) -> dict[str, bytes]:
        """Return the bodies of those documents that exist, by id."""
        statement = (
            "SELECT id, body FROM documents"
            " WHERE kind = ? AND id IN (SELECT value FROM json_each(?))"
        )
        return dict(self._database.query(statement, (self._kind, json.dumps(identifiers))))

    def remove(self, identifier: str) -> None:
        """Delete a document if it exists."""
        self.remove_many([identifier])

    def remove_many(self, identifiers: Iterable[str]) -> None:
        """Delete those of the documents that exist, all or none."""
        statement = "DELETE FROM documents WHERE kind = ? AND id = ?"
        self._database.group_commit.write(
            statement, [(self._kind, identifier) for identifier in identifiers]
        )

    def list_ids(self, prefix: str) -> list[str]:
        """Return the ids that begin with `prefix`, without reading any body."""
        rows = self._database.query(
            "SELECT id FROM documents WHERE kind = ? AND id >= ? AND id < ?",
            (self._kind, prefix, f"{prefix}\U0010ffff"),
        )
        return [identifier for (identifier,) in rows]

    def list_all(self) -> list[tuple[str, bytes]]:
        """Return all ids and bodies, sorted by id."""
        return self._database.query(
            "SELECT id, body FROM documents WHERE kind = ? ORDER BY id", (self._kind,)
        )
