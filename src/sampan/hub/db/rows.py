"""Turn rows into records, and count and page them."""

from typing import Any, Protocol, TypeVar

from sqlalchemy import Connection, Row, Select, func, select

from sampan.hub.db.schema import namespaces


class _Slotted(Protocol):
    __slots__: tuple[str, ...]


Record = TypeVar("Record", bound=_Slotted)


def make_record(kind: type[Record], row: Row[*tuple[Any, ...]], **values: object) -> Record:
    """Fill a dataclass with slots from the row's columns of the same names, or from `values`."""
    facts = row._asdict() | values
    return kind(**{name: facts[name] for name in kind.__slots__})


def count_rows(connection: Connection, query: Select[Any]) -> int:
    counted = query.with_only_columns(func.count(), maintain_column_froms=True).order_by(None)
    return int(connection.scalars(counted).one())


def list_page(
    connection: Connection, kind: type[Record], query: Select[Any], limit: int, offset: int
) -> tuple[list[Record], int]:
    """Return one page of the query as records, and the number of all its rows."""
    rows = connection.execute(query.limit(limit).offset(offset))
    return [make_record(kind, row) for row in rows], count_rows(connection, query)


def get_namespace_name(connection: Connection, namespace_id: int) -> str:
    name = select(namespaces.c.name).where(namespaces.c.id == namespace_id)
    return str(connection.scalars(name).one())
