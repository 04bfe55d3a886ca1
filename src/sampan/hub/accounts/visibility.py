"""The hub's default visibility, which new accounts and organisations get as their own setting.

It is kept in the database, since commands make accounts beside the running hub. A hub without the
row is private; the migration gives older hubs a row that says public, as they were.
"""

from sqlalchemy import ColumnElement, Connection, delete, func, insert, select, true

from sampan.hub.accounts.schema import hub_defaults


def select_is_private() -> ColumnElement[bool]:
    """Return the hub's default as an SQL expression."""
    return func.coalesce(select(hub_defaults.c.is_private).scalar_subquery(), true())


def set_default(connection: Connection, *, is_private: bool) -> None:
    connection.execute(delete(hub_defaults))
    connection.execute(insert(hub_defaults).values(is_private=is_private))
