"""Turn rows into records, and count and page them."""

from typing import Any, TypeVar

from msgspec import Struct
from sqlalchemy import Connection, Row, Select, func, select

from sampan.hub.db.schema import namespaces

Record = TypeVar("Record", bound=Struct)


def make_record(record_type: type[Record], row: Row[*tuple[Any, ...]], **values: object) -> Record:
    """Fill a record from the row's columns of the same names; `values` take precedence."""
    columns = row._asdict() | values
    return record_type(**{name: columns[name] for name in record_type.__struct_fields__})


def find_record(
    connection: Connection, record_type: type[Record], query: Select[Any]
) -> Record | None:
    row = connection.execute(query).first()
    return None if row is None else make_record(record_type, row)


def get_record(
    connection: Connection,
    record_type: type[Record],
    query: Select[Any],
    error_type: type[Exception],
) -> Record:
    """Return the query's first row as a record, or raise `error_type`."""
    if (record := find_record(connection, record_type, query)) is None:
        raise error_type
    return record


def list_records(
    connection: Connection, record_type: type[Record], query: Select[Any]
) -> list[Record]:
    return [make_record(record_type, row) for row in connection.execute(query)]


def has_rows(connection: Connection, query: Select[Any]) -> bool:
    return bool(connection.scalar(select(query.exists())))


def count_rows(connection: Connection, query: Select[Any]) -> int:
    """Return the number of rows of the query, which must have no limit or grouping."""
    count_query = query.with_only_columns(func.count(), maintain_column_froms=True).order_by(None)
    return int(connection.scalars(count_query).one())


def list_page(
    connection: Connection, record_type: type[Record], query: Select[Any], limit: int, offset: int
) -> tuple[list[Record], int]:
    """Return one page of the query as records, and the number of all its rows."""
    records = list_records(connection, record_type, query.limit(limit).offset(offset))
    return records, count_rows(connection, query)


def get_namespace_name(connection: Connection, namespace_id: int) -> str:
    """Return the namespace's name. Raises NoResultFound for an unknown ID."""
    name = select(namespaces.c.name).where(namespaces.c.id == namespace_id)
    return str(connection.scalars(name).one())
