import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from sampan.errors import NotFound, Unsupported
from sampan.lib.sqlite_reserve import RESERVED_BYTES
from sampan.store.metadata import Database, Documents


def test_documents_are_kept_by_kind_and_id(tmp_path):
    with closing(Database(tmp_path / "db")) as database:
        Documents(database, "container").put("a", b"1")
        Documents(database, "container").put("a", b"2")
        Documents(database, "network").put_many({"a": b"n", "b": b"m"})
    with closing(Database(tmp_path / "db")) as database:
        assert Documents(database, "container").list_all() == [("a", b"2")]
        assert Documents(database, "network").get("b") == b"m"


def test_removing_is_idempotent_and_what_is_gone_is_not_found(database):
    documents = Documents(database, "container")
    documents.put("a", b"1")
    documents.remove("a")
    documents.remove("a")
    with pytest.raises(NotFound):
        documents.get("a")


def test_a_failing_transaction_changes_nothing(database):
    documents = Documents(database, "k")
    with pytest.raises(ZeroDivisionError), database.transaction() as cursor:
        cursor.execute("INSERT INTO documents VALUES ('k', 'a', x'00')")
        raise ZeroDivisionError
    assert documents.list_all() == []
    documents.put("b", b"")  # and the next one works
    with pytest.raises(sqlite3.IntegrityError), database.transaction() as cursor:
        cursor.execute("INSERT INTO documents VALUES ('k', 'b', x'00')")
    assert [key for key, _ in documents.list_all()] == ["b"]


def test_threads_may_write_at_the_same_time(database):
    documents = Documents(database, "k")
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(documents.put, map(str, range(60)), [b"x"] * 60))
    assert len(documents.list_all()) == 60


def test_commits_are_made_durable(database):
    with database.transaction() as cursor:
        assert cursor.execute("PRAGMA journal_mode").fetchone() == ("wal",)
        assert cursor.execute("PRAGMA synchronous").fetchone() == (2,)
        assert cursor.execute("PRAGMA foreign_keys").fetchone() == (1,)


def test_a_commit_without_a_sync_leaves_the_next_one_durable(database):
    def synchronous(**how):
        with database.transaction(**how) as cursor:
            return cursor.execute("PRAGMA synchronous").fetchone()[0]

    assert (synchronous(durable=False), synchronous()) == (1, 2)
    with pytest.raises(ValueError, match="in the middle"), database.transaction(durable=False):
        raise ValueError("in the middle")
    assert synchronous() == 2


def test_readers_see_the_last_commit_while_another_is_underway(database):
    documents = Documents(database, "k")
    documents.put("a", b"old")
    with database.transaction() as cursor:
        cursor.execute("UPDATE documents SET body = x'00'")
        assert documents.get("a") == b"old"
    assert documents.get("a") == b"\0"


def test_a_file_of_a_newer_program_is_refused(tmp_path):
    Database(tmp_path / "db").close()
    with closing(sqlite3.connect(tmp_path / "db")) as connection:
        connection.executescript("PRAGMA journal_mode = DELETE; PRAGMA user_version = 99")
    content = (tmp_path / "db").read_bytes()
    with pytest.raises(Unsupported, match="newer version"):
        Database(tmp_path / "db")
    assert (tmp_path / "db").read_bytes() == content


def test_the_write_ahead_log_is_preallocated(tmp_path):
    """On a full disk things can still be removed."""
    with closing(Database(tmp_path / "db")) as database:
        assert (tmp_path / "db-wal").stat().st_blocks * 512 >= RESERVED_BYTES
        for number in range(100):  # ten times what is reserved
            Documents(database, "kind").put("id", bytes([number]) * (RESERVED_BYTES // 10))
        assert (tmp_path / "db-wal").stat().st_size <= 2 * RESERVED_BYTES
    with closing(Database(tmp_path / "db")) as database:
        assert Documents(database, "kind").get("id")[0] == 99


def test_the_file_has_free_pages_for_a_full_disk(database, tmp_path):
    """Written back from the log, records take pages that are there already."""
    path = tmp_path / "sampan.db"
    size = path.stat().st_size
    assert size > 1 << 20
    for number in range(400):
        Documents(database, "k").put(str(number % 20), b"x" * 5000)
    with closing(sqlite3.connect(path)) as other:
        assert other.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0] == 0
    assert path.stat().st_size == size
