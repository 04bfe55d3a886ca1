"""Locks between the processes that share a database: for garbage collection and for jobs.

On PostgreSQL they are advisory locks on a connection of their own, so a killed process loses them.
"""

import asyncio
import fcntl
import logging
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

from sqlalchemy import Connection
from sqlalchemy.exc import DBAPIError

from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.tasks import TaskGroup, background_tasks
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields

log = logging.getLogger(__name__)

# The keys of advisory locks, which must never change.
SWEEP_LOCK_KEY = 0x73616D0001
JOBS_LOCK_KEY = 0x73616D0002


POLL_INTERVAL_S = 3.0


@contextmanager
def hold_advisory_lock(database: HubDatabase, key: int) -> Iterator[None]:
    """Hold a PostgreSQL advisory lock on a new connection, blocking until it is free."""
    with database.connect_unpooled() as connection:
        connection.exec_driver_sql(f"SELECT pg_advisory_lock({key})")
        yield


class AdvisoryLock:
    """A long-lived PostgreSQL advisory lock. Methods block; one caller at a time."""

    def __init__(self, database: HubDatabase, key: int) -> None:
        self._database = database
        self._key = key
        self._connection: Connection | None = None

    def try_acquire(self) -> bool:
        """Try to acquire the lock; return False if it is taken.

        A database error is logged and also gives False.
        """
        try:
            self._connection = self._database.connect_unpooled()
            query = f"SELECT pg_try_advisory_lock({self._key})"
            if self._connection.exec_driver_sql(query).scalar_one():
                return True
        except DBAPIError as error:
            log.warning(fields("no turn taken", reason=error.orig))
        self.release()
        return False

    def is_held(self) -> bool:
        """Return whether the lock is still held, by testing its connection; log a loss."""
        if self._connection is None:
            return False
        try:
            self._connection.exec_driver_sql("SELECT 1")
        except DBAPIError as error:
            log.warning(fields("turn lost", reason=error.orig))
            return False
        return True

    def release(self) -> None:
        """Release the database's advisory lock, if it is held, by closing its connection."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


async def run_while_leader(
    lock: AdvisoryLock, workers: Workers, start: Callable[[TaskGroup], None]
) -> None:
    """Run the jobs whenever this hub holds the lock, until cancelled.

    `start` starts them in a group that is cancelled when the lock is lost. Acquires or checks the
    lock every POLL_INTERVAL_S, logs each acquisition, and releases the lock on exit.
    """
    try:
        while True:
            if await workers.run(lock.try_acquire):
                log.info("this hub does the jobs")
                async with background_tasks() as tasks:
                    start(tasks)
                    while await workers.run(lock.is_held):  # noqa: ASYNC110 - no loss event
                        await asyncio.sleep(POLL_INTERVAL_S)
                lock.release()
            await asyncio.sleep(POLL_INTERVAL_S)
    finally:
        lock.release()


class SweepLock:
    """Held by the garbage collection for each batch of blobs that it removes.

    A push that finds a blob in state `deleting` waits here. The lock is a file in the root, with
    PostgreSQL also an advisory lock. It blocks, and excludes threads as well as processes.
    """

    def __init__(self, path: Path, database: HubDatabase | None = None) -> None:
        self._path = path
        self._database = None if database is None or database.is_sqlite else database

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Hold the file lock, and with PostgreSQL also the advisory lock, waiting for both."""
        descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            with (
                hold_advisory_lock(self._database, SWEEP_LOCK_KEY)
                if self._database
                else nullcontext()
            ):
                yield
        finally:
            os.close(descriptor)
