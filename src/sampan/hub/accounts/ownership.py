"""Namespaces of accounts and organisations. Functions run in the caller's transaction."""

import time

from sqlalchemy import ColumnElement, Connection, delete, func, insert, select, true, update

from sampan.errors import AlreadyExists, Conflict
from sampan.hub.accounts.names import OFFICIAL_NAMESPACE, check_namespace
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.schema import hub_defaults, organisation_members, organisations
from sampan.hub.db.schema import ORGANISATION, namespaces, repositories
from sampan.hub.replication.names import parse_side
from sampan.hub.replication.schema import copies


class NamespaceTaken(AlreadyExists):
    def __init__(self, name: str) -> None:
        super().__init__(f"the name {name} is taken")


class OwnsRepositories(Conflict):
    def __init__(self, name: str, count: int) -> None:
        noun = "repository" if count == 1 else "repositories"
        super().__init__(f"{name} still owns {count} {noun}", hint="transfer or remove them first")


class UsedByReplicationRule(Conflict):
    def __init__(self, name: str, rule_name: str) -> None:
        super().__init__(
            f"the replication rule {rule_name} uses the name {name}, "
            "and would apply to the next owner of that name",
            hint="an administrator must remove that rule first",
        )


class LastOwner(Conflict):
    def __init__(self, name: str, organisation: str) -> None:
        super().__init__(
            f"{name} is the last owner of the organization {organisation}",
            hint="make somebody else an owner first",
        )


def create_namespace(connection: Connection, name: str, kind: str) -> int:
    """Create a namespace and return its ID. Raises InvalidField or NamespaceTaken.

    A new organisation named `library` adopts that namespace if it exists without an owner.
    """
    check_namespace(name)
    namespace = connection.execute(select(namespaces.c.id).filter_by(name=name)).first()
    if namespace is not None:
        return _adopt_library(connection, int(namespace.id), name, kind)
    primary_key = connection.execute(
        insert(namespaces).values(name=name, kind=kind, created_ns=time.time_ns())
    ).inserted_primary_key
    assert primary_key is not None
    return int(primary_key[0])


def _adopt_library(connection: Connection, namespace_id: int, name: str, kind: str) -> int:
    """Take over `library`, which a push may have made without an owner. Raises NamespaceTaken."""
    organisation = connection.execute(select(organisations.c.id).filter_by(id=namespace_id)).first()
    if name != OFFICIAL_NAMESPACE or kind != ORGANISATION or organisation is not None:
        raise NamespaceTaken(name)
    connection.execute(update(namespaces).filter_by(id=namespace_id).values(kind=kind))
    return namespace_id


def check_deletable(connection: Connection, name: str, namespace_id: int) -> None:
    """Check that the namespace can be deleted.

    Raises OwnsRepositories if it has repositories other than pending ones, or UsedByReplicationRule
    if it is the local source or target of a replication rule.
    """
    condition = (repositories.c.namespace_id == namespace_id) & ~repositories.c.is_pending
    query = select(func.count()).select_from(repositories).where(condition)
    if count := connection.execute(query).scalar_one():
        raise OwnsRepositories(name, count)
    for rule in connection.execute(select(copies.c.name, copies.c.source, copies.c.target)).all():
        sides = map(parse_side, (rule.source, rule.target))
        if any(side.is_local and side.name.startswith(f"{name}/") for side in sides):
            raise UsedByReplicationRule(name, rule.name)


def remove_namespace(connection: Connection, namespace_id: int) -> None:
    """Delete a namespace and all its remaining repositories.

    Call `check_deletable` first, so that only those of unfinished first pushes remain.
    """
    connection.execute(delete(repositories).filter_by(namespace_id=namespace_id))
    connection.execute(delete(namespaces).filter_by(id=namespace_id))


def list_sole_ownerships(connection: Connection, account_id: int) -> list[str]:
    """Return the names of the organisations whose only owner is this account."""
    membership = organisation_members.alias()
    others = organisation_members.alias()
    other_owners = select(others.c.account_id).where(
        others.c.organisation_id == membership.c.organisation_id,
        others.c.account_id != account_id,
        others.c.role == OrgRole.OWNER,
    )
    rows = connection.execute(
        select(namespaces.c.name)
        .join(membership, membership.c.organisation_id == namespaces.c.id)
        .where(
            membership.c.account_id == account_id,
            membership.c.role == OrgRole.OWNER,
            ~other_owners.exists(),
        )
    )
    return [row.name for row in rows]


def select_is_private() -> ColumnElement[bool]:
    """Return an SQL expression for the default visibility of new accounts and organisations.

    The setting is stored in the database because commands create accounts outside the hub process.
    A hub without the row defaults to private. A migration adds a row that keeps older hubs public.
    """
    return func.coalesce(select(hub_defaults.c.is_private).scalar_subquery(), true())


def set_default_visibility(connection: Connection, *, is_private: bool) -> None:
    connection.execute(delete(hub_defaults))
    connection.execute(insert(hub_defaults).values(is_private=is_private))
