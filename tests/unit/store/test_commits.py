import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from sampan.store.metadata import GroupCommitter

PUT = "INSERT INTO things VALUES (?)"


class Counted:
    """A database whose first commit waits until the others have come."""

    def __init__(self):
        self.connection = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        self.connection.execute("CREATE TABLE things (name TEXT UNIQUE)")
        self.commits = 0
        self.goes_on = threading.Event()
        self.begun = threading.Event()

    @contextmanager
    def transaction(self):
        self.connection.execute("BEGIN")
        try:
            yield self.connection.cursor()
        except BaseException:
            self.connection.execute("ROLLBACK")
            raise
        self.begun.set()
        assert self.goes_on.wait(10)
        self.connection.execute("COMMIT")
        self.commits += 1

    def names(self):
        return {name for (name,) in self.connection.execute("SELECT name FROM things")}


@pytest.fixture
def counted():
    counter = Counted()
    yield counter
    counter.connection.close()


def test_queued_writes_share_a_commit(counted):
    assert write_beside(counted, ["a", "b", "c", "d"]) == [None] * 4
    assert (counted.commits, counted.names()) == (2, {"a", "b", "c", "d"})


def test_a_failed_write_does_not_fail_other_writes(counted):
    counted.connection.execute(PUT, ["taken"])
    *others, failure, last = write_beside(counted, ["a", "b", "taken", "c"])
    assert (others, type(failure), last) == ([None, None], sqlite3.IntegrityError, None)
    assert counted.names() == {"a", "b", "c", "taken"}


def write_beside(counted, names):
    """One write that is being committed, and the others behind it; the failure of each."""
    shared = GroupCommitter(counted.transaction)
    with ThreadPoolExecutor(len(names)) as pool:
        writes = [pool.submit(shared.write, PUT, [(names[0],)])]
        assert counted.begun.wait(10)
        writes += [pool.submit(shared.write, PUT, [(name,)]) for name in names[1:]]
        while len(shared._waiting) < len(names) - 1:
            pass
        counted.goes_on.set()
    return [write.exception() for write in writes]
