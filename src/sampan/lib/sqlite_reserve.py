"""Reserve space in a SQLite database, so that deletes still work on a full disk.

The write-ahead log's blocks are reserved, and the database keeps free pages: without them the log
couldn't be written back and would have to grow. SQLite reuses both, and never releases them while
the database is open.
"""

import os
import sqlite3
from contextlib import suppress
from pathlib import Path

RESERVED_BYTES = 4 << 20  # longer than the log gets between two checkpoints
CHECKPOINT_PAGES = 800
SPARE_PAGES = 256
PAGE_BYTES = 4096


def ensure_spare_pages(connection: sqlite3.Connection) -> None:
    """Add SPARE_PAGES free pages to the database if fewer than half as many are left.

    Ignores operational errors such as a full disk. Call this outside of a transaction, while nobody
    else writes.
    """
    execute = connection.execute
    if execute("PRAGMA freelist_count").fetchone()[0] >= SPARE_PAGES // 2:
        return
    with suppress(sqlite3.OperationalError):  # the disk is already full
        execute("DROP TABLE IF EXISTS spare")
        execute("BEGIN IMMEDIATE")
        execute("CREATE TABLE spare (pages BLOB)")
        execute("INSERT INTO spare VALUES (zeroblob(?))", (SPARE_PAGES * PAGE_BYTES,))
        execute("COMMIT")
        execute("DROP TABLE spare")
        execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
    if connection.in_transaction:
        execute("ROLLBACK")


def reserve_wal(path: Path, size_bytes: int = RESERVED_BYTES) -> None:
    """Preallocate an open database's write-ahead log if possible; SQLite ignores the padding.

    `path` is the database. Raises OSError only if its `-wal` file cannot be opened.
    """
    wal_fd = os.open(f"{path}-wal", os.O_RDWR | os.O_CLOEXEC)
    try:
        with suppress(OSError):  # the disk is full, or the file system does not support it
            os.posix_fallocate(wal_fd, 0, size_bytes)
    finally:
        os.close(wal_fd)
