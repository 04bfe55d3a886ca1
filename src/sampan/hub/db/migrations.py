"""Schema migrations, applied when the hub starts.

Each part of the hub (registry, accounts, ...) owns its tables and a numbered list of steps. The
table `schema_versions` records how many of a part's steps have been applied:

    part unknown     its tables are created as they are declared now; all its steps count as applied
    fewer than ours  the missing steps run, in order, in one transaction
    more than ours   a newer program wrote it: refused

A step is DDL as literal text (both databases run it in transactions) and is never changed once it
was released: the declared tables define a new database, and the steps upgrade an existing database.
"""

import logging
from collections.abc import Callable, Sequence

from msgspec import Struct
from sqlalchemy import Column, Connection, Integer, MetaData, String, Table, insert, select, update

from sampan.errors import Conflict
from sampan.hub.db.engine import HubDatabase
from sampan.lib.log import fields

log = logging.getLogger(__name__)

MigrationStep = Callable[[Connection], None]

_metadata = MetaData()
_versions = Table(
    "schema_versions",
    _metadata,
    Column("part", String(64), primary_key=True),
    Column("version", Integer, nullable=False),
)


class SchemaPart(Struct, frozen=True):
    """One part's tables, in the order of their references, and its migration steps."""

    name: str
    tables: tuple[Table, ...]
    steps: tuple[MigrationStep, ...] = ()


class NewerSchema(Conflict):
    def __init__(self, part: str, stored_version: int, latest_version: int) -> None:
        super().__init__(
            f"the database was written by a newer version of Sampan: {part} is at version "
            f"{stored_version}, this program knows {latest_version}"
        )


def make_step(*statements: str) -> MigrationStep:
    """Return a step that runs these statements of SQL."""

    def run(connection: Connection) -> None:
        for statement in statements:
            connection.exec_driver_sql(statement)

    return run


def migrate(database: HubDatabase, parts: Sequence[SchemaPart]) -> None:
    """Create or upgrade the tables of `parts` in one transaction, in the given order.

    Raises NewerSchema, before any step runs, if a newer version has written any part. Raises
    TransactionPoolerUnsupported behind a pooler in transaction mode.
    """

    def run(connection: Connection) -> None:
        _metadata.create_all(connection)
        if not database.is_sqlite:
            connection.exec_driver_sql("LOCK TABLE schema_versions IN EXCLUSIVE MODE")
        stored = {row.part: row.version for row in connection.execute(select(_versions))}
        for part in parts:
            if stored.get(part.name, 0) > len(part.steps):
                raise NewerSchema(part.name, stored[part.name], len(part.steps))
        for part in parts:
            _migrate_part(connection, part, stored.get(part.name))

    database.check_no_pooler()
    database.write_now(run)


def _migrate_part(connection: Connection, part: SchemaPart, stored_version: int | None) -> None:
    """Create a new part's tables, or run and log the steps after `stored_version`.

    Records the latest version in both cases.
    """
    latest_version = len(part.steps)
    if stored_version is None:
        for table in part.tables:
            table.create(connection)
        connection.execute(insert(_versions).values(part=part.name, version=latest_version))
        return
    for number, step in enumerate(part.steps[stored_version:], start=stored_version + 1):
        step(connection)
        log.info(fields("database upgraded", part=part.name, version=number))
    connection.execute(update(_versions).filter_by(part=part.name).values(version=latest_version))
