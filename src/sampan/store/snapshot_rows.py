"""The snapshot table: each snapshot's key, parent and directory.

Snapshots are created, mounted and removed in snapshots.py.
"""

import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import NewType

from msgspec import Struct

from sampan.errors import AlreadyExists, NotFound
from sampan.lib.go import gotime
from sampan.oci.digest import ChainId
from sampan.store.disk import measure_allocated, measure_files
from sampan.store.metadata import Database

SnapshotKey = NewType("SnapshotKey", str)
# key, parent, committed, directory, size_bytes, inodes, created_ns
Row = tuple[str, str | None, int, str, int, int, int]

_SELECT_ROW_SQL = "SELECT * FROM snapshots WHERE key = ?"
_SELECT_CHAIN_SQL = (
    "WITH RECURSIVE chain(depth, key) AS (SELECT 0, ?1 UNION ALL"
    " SELECT depth + 1, snapshots.parent FROM chain JOIN snapshots USING (key)"
    " WHERE snapshots.parent IS NOT NULL)"
    " SELECT snapshots.* FROM chain JOIN snapshots USING (key) ORDER BY depth"
)


class Usage(Struct, frozen=True):
    """The apparent size of a layer's own files, each inode once, and their number."""

    size_bytes: int
    inodes: int


class Snapshot(Struct, frozen=True):
    key: SnapshotKey
    parent: SnapshotKey | None
    committed: bool
    created_ns: int
    usage: Usage


class SnapshotNotFound(NotFound):
    def __init__(self, key: str) -> None:
        super().__init__(f"snapshot {key}: not found")


class SnapshotExists(AlreadyExists):
    def __init__(self, key: str) -> None:
        super().__init__(f"snapshot {key}: already exists")


class SnapshotRows:
    """Snapshot queries, which generally raise SnapshotNotFound for an unknown key.

    Thread-safe; methods block on disk I/O.
    """

    def __init__(self, root: Path, database: Database) -> None:
        self._root = root
        self._database = database
        self._allocated_bytes: dict[str, int] = {}  # by key

    @property
    def root(self) -> Path:
        return self._root

    def get_upper_dir(self, key: str) -> Path:
        """Return the directory of the snapshot's own files."""
        return self._locate_files(self._get_directory(key))

    def list_lower_dirs(self, key: str) -> list[Path]:
        """Return the directories of the layers below the snapshot, uppermost first."""
        return [self._locate_files(row[3]) for row in self._read_chain(key)[1:]]

    def _find_row(self, key: str) -> Row | None:
        return next(iter(self._database.query(_SELECT_ROW_SQL, (key,))), None)

    def _get_row(self, key: str) -> Row:
        """Return a snapshot's row. Raises SnapshotNotFound."""
        row = self._find_row(key)
        if row is None:
            raise SnapshotNotFound(key)
        return row

    def exists(self, key: str) -> bool:
        return self._find_row(key) is not None

    def get(self, key: str) -> Snapshot:
        """Return a snapshot's record. Raises SnapshotNotFound."""
        return _parse_row(self._get_row(key))

    def get_parent(self, key: str) -> SnapshotKey | None:
        return self.get(key).parent

    def get_usage(self, key: str) -> Usage:
        """Return a layer's own size: as recorded if it is committed, else as measured now."""
        snapshot = self.get(key)
        return snapshot.usage if snapshot.committed else measure_usage(self.get_upper_dir(key))

    def measure_allocated(self, chain_id: str) -> int:
        """Return a layer's disk usage in bytes, cached; 0 if it is not stored."""
        if chain_id not in self._allocated_bytes and (row := self._find_row(chain_id)):
            self._allocated_bytes[chain_id] = measure_allocated(self._root / row[3])
        return self._allocated_bytes.get(chain_id, 0)

    def get_chain_usage(self, key: str) -> Usage:
        """Return the size of a committed snapshot with all layers below it."""
        rows = self._read_chain(key)
        return Usage(sum(row[4] for row in rows), sum(row[5] for row in rows))

    def list_committed(self) -> list[str]:
        """Return the keys of all committed snapshots."""
        return [key for (key,) in self._database.query("SELECT key FROM snapshots WHERE committed")]

    def walk(self) -> Iterator[Snapshot]:
        """Yield all snapshots, oldest first."""
        rows = self._database.query("SELECT * FROM snapshots ORDER BY created_ns")
        yield from map(_parse_row, rows)

    def _locate_files(self, directory: str) -> Path:
        """Return the `fs` subdirectory of the snapshot directory with this name."""
        return self._root / directory / "fs"

    def _get_directory(self, key: str) -> str:
        """Return the name of a snapshot's directory. Raises SnapshotNotFound."""
        return self._get_row(key)[3]

    def _read_chain(self, key: str) -> list[Row]:
        """Return the rows of a snapshot and of all below it, uppermost first.

        Raises SnapshotNotFound if the snapshot or an ancestor is missing.
        """
        chain: list[Row] = self._database.query(_SELECT_CHAIN_SQL, (key,))
        missing = chain[-1][1] if chain else key
        if missing is not None:
            raise SnapshotNotFound(missing)
        return chain


def find_row(cursor: sqlite3.Cursor, key: str) -> Row | None:
    row: Row | None = cursor.execute(_SELECT_ROW_SQL, (key,)).fetchone()
    return row


def insert_row(
    cursor: sqlite3.Cursor,
    key: str,
    parent: str | None,
    directory: str,
    *,
    committed_usage: Usage | None = None,
) -> None:
    """Insert a snapshot's row: committed if `committed_usage` is given, else active."""
    usage = committed_usage or Usage(0, 0)
    row = (key, parent, committed_usage is not None, directory, usage.size_bytes, usage.inodes)
    cursor.execute("INSERT INTO snapshots VALUES (?, ?, ?, ?, ?, ?, ?)", (*row, gotime.now_ns()))


def insert_active(
    cursor: sqlite3.Cursor, key: SnapshotKey, parent: ChainId | None, directory: str
) -> None:
    """Insert an active snapshot. Raises SnapshotExists, or SnapshotNotFound for the parent."""
    if find_row(cursor, key) is not None:
        raise SnapshotExists(key)
    if parent is not None and find_row(cursor, parent) is None:
        raise SnapshotNotFound(parent)
    insert_row(cursor, key, parent, directory)


def _parse_row(row: Row) -> Snapshot:
    key, parent, committed, _, size_bytes, inodes, created_ns = row
    return Snapshot(
        SnapshotKey(key),
        None if parent is None else SnapshotKey(parent),
        bool(committed),
        created_ns,
        Usage(size_bytes, inodes),
    )


def measure_usage(path: Path) -> Usage:
    """Return the apparent size of a tree's regular files, each inode once, and its entry count."""
    return Usage(*measure_files(path))
