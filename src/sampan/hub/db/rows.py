"""Turn rows into records, and count and page them."""

from typing import Any, TypeVar

from msgspec import Struct
from sqlalchemy import Connection, Row, Select, func, select

from sampan.hub.db.schema import namespaces

Record = TypeVar("Record", bound=Struct)


def make_record(kind: type[Record], row: Row[*tuple[Any, ...]], **values: object) -> Record:
    """Fill a record from the row's columns of the same names, or from `values`."""
    facts = row._asdict() | values
    return kind(**{name: facts[name] for name in kind.__struct_fields__})


def find_record(connection: Connection, kind: type[Record], query: Select[Any]) -> Record | None:
    row = connection.execute(query).first()
    return None if row is None else make_record(kind, row)


def get_record(
    connection: Connection, kind: type[Record], query: Select[Any], missing: type[Exception]
) -> Record:
    """Return the query's first row as a record, or raise `error_type`."""
    if (record := find_record(connection, kind, query)) is None:
        raise missing
    return record


def list_records(connection: Connection, kind: type[Record], query: Select[Any]) -> list[Record]:
    return [make_record(kind, row) for row in connection.execute(query)]


def has_rows(connection: Connection, query: Select[Any]) -> bool:
    return bool(connection.scalar(select(query.exists())))


def count_rows(connection: Connection, query: Select[Any]) -> int:
    counted = query.with_only_columns(func.count(), maintain_column_froms=True).order_by(None)
    return int(connection.scalars(counted).one())


def list_page(
    connection: Connection, kind: type[Record], query: Select[Any], limit: int, offset: int
) -> tuple[list[Record], int]:
    """Return one page of the query as records, and the number of all its rows."""
    records = list_records(connection, kind, query.limit(limit).offset(offset))
    return records, count_rows(connection, query)


def get_namespace_name(connection: Connection, namespace_id: int) -> str:
    name = select(namespaces.c.name).where(namespaces.c.id == namespace_id)
    return str(connection.scalars(name).one())
