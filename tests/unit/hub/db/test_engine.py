"""A database of SQLite is its owner's alone; connections to PostgreSQL are the hub's own."""

import itertools
import os
from contextlib import closing, nullcontext

import pytest
from sqlalchemy import event

from sampan.hub.db.engine import HubDatabase, TransactionPoolerUnsupported, make_default_url
from sampan.lib.concurrency.workers import Workers


def modes(folder):
    return {path.name: path.stat().st_mode & 0o777 for path in folder.glob("hub.db*")}


def write(database, text):
    database.write_now(lambda connection: connection.exec_driver_sql(text))


@pytest.mark.parametrize("mode", [0o644, 0o666])
def test_permissions_of_an_existing_database_and_its_auxiliary_files_are_restricted(tmp_path, mode):
    os.umask(0o022)
    with closing(HubDatabase(make_default_url(tmp_path), Workers())) as before:
        write(before, "CREATE TABLE x (y)")
        for path in tmp_path.glob("hub.db*"):
            path.chmod(mode)  # as it was made before
        with closing(HubDatabase(make_default_url(tmp_path), Workers())) as now:
            assert [*modes(tmp_path).values()] == [0o600] * 3
            write(now, "INSERT INTO x VALUES (1)")
            assert set(modes(tmp_path).values()) == {0o600}


@pytest.mark.parametrize("is_lent", [True, False])
def test_a_transaction_mode_connection_pooler_is_refused(tmp_path, monkeypatch, is_lent):
    """It answers two clients by one process of the server."""
    database = HubDatabase(make_default_url(tmp_path), Workers(1))
    processes = itertools.repeat(7) if is_lent else itertools.count()

    def give_process(connection, _record):
        process = next(processes)
        connection.create_function("pg_backend_pid", 0, lambda: process)

    event.listen(database._engine, "connect", give_process)
    monkeypatch.setattr(HubDatabase, "is_sqlite", False)
    with pytest.raises(TransactionPoolerUnsupported) if is_lent else nullcontext():
        database.check_no_pooler()
    database.close()
