"""The hub's database: SQLite in the root by default, PostgreSQL by one setting.

    SQLite       WAL, synchronous=FULL: what `write` has returned survives a power cut. One writer:
                 transactions that write begin IMMEDIATE and queue here, not in SQLite.
    PostgreSQL   READ COMMITTED; a transaction lost to a deadlock or a restart is retried. Write
                 transactions queue here too, and those of all processes share one advisory lock,
                 so that increasing IDs are committed in order.

`read` and `write` take a function of a Connection, with its other arguments, and run it in a worker
thread inside one transaction. The function holds SQL and decisions only: no files, no network, no
awaiting, and it may run more than once. It commits when it returns and rolls back when it raises.
`read_now` and `write_now` are the same for code that is in a thread already.
"""

import asyncio
import logging
import os
import sqlite3
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, TypeVar

import sqlalchemy
from sqlalchemy import Connection, Engine, event
from sqlalchemy.exc import DataError, DBAPIError, InterfaceError, OperationalError

from sampan.errors import InvalidArgument, Unavailable, Unsupported
from sampan.lib.concurrency.workers import MAX_WORKERS, Workers
from sampan.lib.log import fields
from sampan.lib.sqlite_reserve import CHECKPOINT_PAGES, ensure_spare_pages, reserve_wal

log = logging.getLogger(__name__)

Result = TypeVar("Result")
P = ParamSpec("P")
TransactionFunction = Callable[Concatenate[Connection, P], Result]

BUSY_TIMEOUT_S = 30
MAX_ATTEMPTS = 4
WRITES_PER_RESERVATION = 200  # transactions
# serialization_failure, deadlock_detected, admin_shutdown, crash_shutdown
_RETRYABLE_SQLSTATES = frozenset({"40001", "40P01", "57P01", "57P02"})
_IMMEDIATE_OPTION = "sampan_immediate"
_WRITE_LOCK_KEY = 0x73616D70616E  # advisory lock key: arbitrary, but the same for all writers


class DatabaseUnavailable(Unavailable):
    def __init__(self, error: DBAPIError) -> None:
        super().__init__(f"the database can't be used: {error.orig}")


class TransactionPoolerUnsupported(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "the database is behind a connection pooler in transaction mode",
            hint="use the server's own address, or pool_mode = session",
        )


def make_default_url(root: Path) -> str:
    """Return the URL of the SQLite database in the hub's root directory."""
    return f"sqlite:///{root / 'hub.db'}"


class HubDatabase:
    """Owns the connections and runs transactions, which don't nest within a thread."""

    def __init__(self, url: str, workers: Workers) -> None:
        self._workers = workers
        self._engine = _make_engine(url)
        self._async_write_lock = asyncio.Lock()  # writers wait here without holding a worker thread
        self._write_lock = threading.Lock()
        self._write_count = 0  # transactions

    @property
    def is_sqlite(self) -> bool:
        return self._engine.dialect.name == "sqlite"

    async def read(
        self, work: TransactionFunction[P, Result], /, *args: P.args, **kwargs: P.kwargs
    ) -> Result:
        """Run `work` in a read transaction in a worker thread. See `read_now`."""
        return await self._workers.run(
            self.read_now, lambda connection: work(connection, *args, **kwargs)
        )

    async def write(
        self, work: TransactionFunction[P, Result], /, *args: P.args, **kwargs: P.kwargs
    ) -> Result:
        """Wait for earlier writers, then run `work` in a worker thread. See `write_now`."""
        async with self._async_write_lock:
            return await self._workers.run(
                self.write_now, lambda connection: work(connection, *args, **kwargs)
            )

    def read_now(
        self, work: TransactionFunction[P, Result], /, *args: P.args, **kwargs: P.kwargs
    ) -> Result:
        """Run `work` in a read transaction in this thread, retrying transient errors.

        Raises DatabaseUnavailable, or InvalidArgument for text that the database rejects.
        """
        return self._run_with_retries(
            lambda connection: work(connection, *args, **kwargs), writes=False
        )

    def write_now(
        self, work: TransactionFunction[P, Result], /, *args: P.args, **kwargs: P.kwargs
    ) -> Result:
        """Run `work` under the write lock in this thread and commit, retrying transient errors.

        Periodically renews SQLite's reserve of free pages. Raises DatabaseUnavailable, or
        InvalidArgument for text that the database rejects.
        """
        with self._write_lock:
            self._write_count += 1
            if self._write_count % WRITES_PER_RESERVATION == 0:
                self._reserve_pages()
            return self._run_with_retries(
                lambda connection: work(connection, *args, **kwargs), writes=True
            )

    def reserve_space(self) -> None:
        """Reserve pages and WAL space, so that SQLite can still delete rows on a full disk.

        Blocks. Does nothing for PostgreSQL.
        """
        with self._write_lock:
            self._reserve_pages()
        path = self._engine.url.database
        if self.is_sqlite and path and Path(f"{path}-wal").exists():
            reserve_wal(Path(path))

    def _reserve_pages(self) -> None:
        """Keep free pages in the SQLite file for deletions on a full disk; skip PostgreSQL."""
        if not self.is_sqlite:
            return
        connection = self._engine.raw_connection()
        try:
            driver_connection = connection.driver_connection
            assert isinstance(driver_connection, sqlite3.Connection)
            ensure_spare_pages(driver_connection)
        finally:
            connection.close()

    def _run_with_retries(self, work: TransactionFunction[[], Result], *, writes: bool) -> Result:
        """Run a transaction, up to MAX_ATTEMPTS times after a deadlock or a lost connection.

        Raises DatabaseUnavailable for any other operational error or after the last attempt, and
        InvalidArgument for text that the database rejects.
        """
        for attempt in range(1, MAX_ATTEMPTS + 1):
            try:
                return self._run_once(work, writes=writes)
            except (OperationalError, InterfaceError) as error:
                if attempt == MAX_ATTEMPTS or not _is_retryable(error):
                    raise DatabaseUnavailable(error) from error
            except DataError as error:  # PostgreSQL only; SQLite accepts such text
                raise InvalidArgument(
                    "the text contains characters that can't be stored"
                ) from error
        raise AssertionError

    def _run_once(self, work: TransactionFunction[[], Result], *, writes: bool) -> Result:
        """Run `work` in one transaction, which takes the write lock if `writes`."""
        with self._engine.connect() as connection:
            if writes:
                connection = connection.execution_options(**{_IMMEDIATE_OPTION: True})
            with connection.begin():
                if writes and not self.is_sqlite:
                    connection.exec_driver_sql(f"SELECT pg_advisory_xact_lock({_WRITE_LOCK_KEY})")
                return work(connection)

    def connect_unpooled(self) -> Connection:
        """Open an unpooled autocommit connection for locks. The caller must close it."""
        connection = self._engine.connect().execution_options(isolation_level="AUTOCOMMIT")
        connection.detach()
        return connection

    def check_no_pooler(self) -> None:
        """Raise TransactionPoolerUnsupported if PostgreSQL is behind a transaction-mode pooler.

        Behind such a pooler, closing a connection would not release its locks. The pooler is
        detected by its reuse of one server process for consecutive clients. Raises
        DatabaseUnavailable if the server is unreachable. Does nothing for SQLite.
        """
        if self.is_sqlite:
            return
        query = "SELECT pg_backend_pid()"
        try:
            with self.connect_unpooled() as unpooled:
                backend_pid = unpooled.exec_driver_sql(query).scalar_one()
                if backend_pid == self.read_now(
                    lambda connection: connection.exec_driver_sql(query).scalar_one()
                ):
                    raise TransactionPoolerUnsupported
        except OperationalError as error:
            raise DatabaseUnavailable(error) from error

    def close(self) -> None:
        self._engine.dispose()


def _make_engine(url: str) -> Engine:
    """Create the SQLite or PostgreSQL engine.

    Raises InvalidArgument for a bad URL, and Unsupported for another database or a missing driver.
    """
    try:
        parsed = sqlalchemy.make_url(url)
    except (sqlalchemy.exc.ArgumentError, ValueError) as error:
        raise InvalidArgument(f"invalid database URL: {error}") from error
    if parsed.drivername in {"postgresql", "postgres", "postgresql+psycopg"}:
        return _open_postgresql(parsed.set(drivername="postgresql+psycopg"))
    if parsed.drivername in {"sqlite", "sqlite+pysqlite"}:
        return _open_sqlite(parsed)
    raise Unsupported(
        f"databases of the kind {parsed.drivername} are not supported",
        hint="use sqlite:///PATH or postgresql://USER@HOST/NAME",
    )


def _open_postgresql(url: sqlalchemy.URL) -> Engine:
    """Create a pooled engine that pings connections and omits parameters from errors.

    Raises Unsupported if psycopg is not installed.
    """
    try:
        return sqlalchemy.create_engine(
            url,
            pool_size=MAX_WORKERS,
            max_overflow=MAX_WORKERS,
            pool_pre_ping=True,
            hide_parameters=True,  # hashes and secrets don't belong in a log's tracebacks
        )
    except ModuleNotFoundError as error:
        raise Unsupported(
            "the driver for PostgreSQL is not installed", hint="pip install 'psycopg[binary]'"
        ) from error


def _open_sqlite(url: sqlalchemy.URL) -> Engine:
    """Create the SQLite engine, first restricting the database files to their owner."""
    if url.database and not url.database.startswith((":memory:", "file:")):
        _restrict_permissions(Path(url.database).resolve())
    engine = sqlalchemy.create_engine(
        url,
        poolclass=sqlalchemy.pool.QueuePool,
        pool_size=MAX_WORKERS,
        max_overflow=MAX_WORKERS,
        hide_parameters=True,
        connect_args={"check_same_thread": False, "timeout": BUSY_TIMEOUT_S},
    )
    event.listen(engine, "connect", _prepare_sqlite)
    event.listen(engine, "begin", _begin_sqlite)
    return engine


def _restrict_permissions(path: Path) -> None:
    """Create the database file if it is missing, and make its files private (mode 0600).

    They hold password hashes. SQLite gives the files that it makes later the database's mode. A
    failure to change a mode is only logged.
    """
    with suppress(OSError):  # SQLite reports a clearer error if the file cannot be created
        # O_EXCL: closing an existing file would release this process's locks on it
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, 0o600))
    for file in (
        path,
        *(path.with_name(path.name + suffix) for suffix in ("-wal", "-shm", "-journal")),
    ):
        try:
            if file.stat().st_mode & 0o077:
                file.chmod(0o600)
        except FileNotFoundError:
            continue
        except OSError as error:
            log.warning(fields("others may read the database", file=file, reason=error))


def _prepare_sqlite(connection: Any, _record: object) -> None:
    """Configure a connection: explicit transactions, WAL, full sync, foreign keys, checkpoints."""
    connection.isolation_level = None  # no implicit transactions: `_begin_sqlite` starts them
    for pragma in ("journal_mode = WAL", "synchronous = FULL", "foreign_keys = ON"):
        connection.execute(f"PRAGMA {pragma}")
    connection.execute(f"PRAGMA wal_autocheckpoint = {CHECKPOINT_PAGES}")


def _begin_sqlite(connection: Connection) -> None:
    """Begin a transaction: IMMEDIATE for a write, otherwise deferred."""
    immediate = connection.get_execution_options().get(_IMMEDIATE_OPTION)
    connection.exec_driver_sql("BEGIN IMMEDIATE" if immediate else "BEGIN")


def _is_retryable(error: DBAPIError) -> bool:
    """Return whether the error is transient, so that the transaction can be retried."""
    return (
        error.connection_invalidated
        or getattr(error.orig, "sqlstate", None) in _RETRYABLE_SQLSTATES
    )
