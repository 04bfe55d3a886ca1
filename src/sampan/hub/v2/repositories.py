"""SQL on repositories and on which blobs they may read.

The functions take the Connection of a transaction that the caller runs (`HubDatabase.read`,
`write`). Renewing `touched_ns` comes first wherever a blob is relied on: it locks the row against
gc, which rechecks that time before it deletes the row (see gc.py).
"""

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import Struct
from sqlalchemy import Connection, Select, select, update
from sqlalchemy.dialects import sqlite

from sampan.hub.db.rows import has_rows
from sampan.hub.db.schema import (
    LIVE,
    ORGANISATION,
    blobs,
    former_names,
    namespaces,
    repositories,
    repository_blobs,
)
from sampan.hub.v2.errors import NameUnknown
from sampan.hub.v2.names import split_repository

if TYPE_CHECKING:
    from sqlalchemy.dialects import postgresql

EnsureRepository = Callable[[Connection], int]


class BlobLink(Struct, frozen=True):
    """A blob that a repository may read."""

    size: int
    touched_ns: int
    is_released: bool


def get_dialect_insert(connection: Connection) -> "type[sqlite.Insert | postgresql.Insert]":
    """Return the database's own INSERT class, which has ON CONFLICT."""
    if connection.dialect.name == "sqlite":
        return sqlite.Insert
    from sqlalchemy.dialects import postgresql  # lazy: 5% of startup time

    return postgresql.Insert


def select_paths() -> Select[tuple[str]]:
    """Select the canonical names of all visible repositories, as the column `path`."""
    path = (namespaces.c.name + "/" + repositories.c.name).label("path")
    return select(path).join_from(repositories, namespaces).where(~repositories.c.is_pending)


def find_id(connection: Connection, repository: str) -> int | None:
    """Return the ID of the repository with this current or previous name, or None."""
    namespace, name = split_repository(repository)
    repository_id = connection.scalar(
        select(repositories.c.id)
        .join_from(repositories, namespaces)
        .where(namespaces.c.name == namespace, repositories.c.name == name)
    )
    return repository_id if repository_id is not None else find_renamed(connection, namespace, name)


def find_renamed(connection: Connection, namespace: str, name: str) -> int | None:
    """Return the id of the repository that had this name before."""
    return connection.scalars(
        select(former_names.c.repository_id)
        .join(namespaces, namespaces.c.id == former_names.c.namespace_id)
        .where(namespaces.c.name == namespace, former_names.c.name == name)
    ).first()


def resolve_namespace(connection: Connection, repository: str) -> str:
    """Return the namespace that a repository is in, even if it is requested by a previous name.

    For a missing repository, returns the namespace in its name.
    """
    query = select(namespaces.c.name).join(repositories)
    result = connection.execute(query.where(repositories.c.id == find_id(connection, repository)))
    return result.scalar_one_or_none() or split_repository(repository)[0]


def get_id(connection: Connection, repository: str) -> int:
    """Return the ID of the repository with this current or previous name, or raise NameUnknown."""
    repository_id = find_id(connection, repository)
    if repository_id is None:
        raise NameUnknown(repository)
    return repository_id


def is_established(connection: Connection, repository: str) -> bool:
    """Return whether the repository exists and has had a manifest, or was created explicitly."""
    condition = repositories.c.id == find_id(connection, repository)
    return has_rows(connection, select_paths().where(condition))


def ensure(connection: Connection, repository: str, *, is_private: bool) -> int:
    """Return the repository's id, creating it and its namespace if they are missing.

    A new one is pending: its first manifest makes it visible (manifests.put), else gc removes it.
    `is_private` applies only to a new one. An existing pending repository gets a new update time.
    """
    repository_id = find_id(connection, repository)
    if repository_id is not None:
        is_pending = (repositories.c.id == repository_id) & repositories.c.is_pending
        connection.execute(update(repositories).where(is_pending).values(updated_ns=time.time_ns()))
        return repository_id
    namespace, name = split_repository(repository)
    now = time.time_ns()
    insert_into = get_dialect_insert(connection)
    owner = ensure_namespace(connection, namespace)
    connection.execute(
        insert_into(repositories)
        .values(
            namespace_id=owner,
            name=name,
            is_private=is_private,
            created_ns=now,
            updated_ns=now,
            is_pending=True,
        )
        .on_conflict_do_nothing()
    )
    return get_id(connection, repository)


def ensure_namespace(connection: Connection, name: str) -> int:
    """Return the namespace's id; create it, without an owner, if it doesn't exist."""
    values = {"name": name, "kind": ORGANISATION, "created_ns": time.time_ns()}
    statement = get_dialect_insert(connection)(namespaces).values(values)
    connection.execute(statement.on_conflict_do_nothing())
    return int(connection.scalars(select(namespaces.c.id).filter_by(name=name)).one())


def find_link(connection: Connection, repository: str, digest: str) -> BlobLink | None:
    """Return the repository's link to a blob, if the blob is complete."""
    row = connection.execute(
        select(blobs.c.size, repository_blobs.c.touched_ns, repository_blobs.c.is_released)
        .join_from(repository_blobs, blobs)
        .where(
            repository_blobs.c.repository_id == find_id(connection, repository),
            repository_blobs.c.digest == digest,
            blobs.c.state == LIVE,
        )
    ).first()
    return None if row is None else BlobLink(*row)


def touch_link(connection: Connection, repository_id: int, digest: str) -> bool:
    """Renew the blob's lease in this repository and clear `is_released`; False if not linked."""
    statement = update(repository_blobs).filter_by(repository_id=repository_id, digest=digest)
    renewed = statement.values(touched_ns=time.time_ns(), is_released=False)
    return connection.execute(renewed).rowcount > 0


def touch_blob(connection: Connection, digest: str) -> bool:
    """Renew a blob's lease; return False unless it exists and is live."""
    renewed = update(blobs).filter_by(digest=digest, state=LIVE).values(touched_ns=time.time_ns())
    return connection.execute(renewed).rowcount > 0


def link(connection: Connection, repository_id: int, digest: str) -> None:
    """Let the repository read a blob whose row the transaction has touched.

    An existing link is renewed and no longer released.
    """
    now = time.time_ns()
    connection.execute(
        get_dialect_insert(connection)(repository_blobs)
        .values(repository_id=repository_id, digest=digest, touched_ns=now)
        .on_conflict_do_update(
            index_elements=["repository_id", "digest"],
            set_={"touched_ns": now, "is_released": False},
        )
    )
