"""Repository renames and transfers. The old name remains an alias until it is reused.

Every function runs inside the caller's transaction.
"""

import time

from msgspec.structs import replace
from sqlalchemy import Connection, delete, insert, select, update

from sampan.errors import AlreadyExists, NotFound
from sampan.hub.accounts import limits
from sampan.hub.accounts.names import check_repository
from sampan.hub.accounts.permissions import Right, decide
from sampan.hub.accounts.quota_settings import (
    DefaultQuotas,
    check_private_quota,
    check_storage_quota,
)
from sampan.hub.accounts.repository_access import (
    HubRepository,
    MissingRight,
    read_access_context,
    require_right,
)
from sampan.hub.accounts.schema import access_tokens, collaborators, organisation_tokens, team_roles
from sampan.hub.accounts.users import Principal
from sampan.hub.audit.entries import audit_action
from sampan.hub.automation import ownership_transfer
from sampan.hub.automation.rights import can_act, choose_source_holder
from sampan.hub.db.schema import former_names, namespaces, repositories
from sampan.hub.v2.repositories import ensure_namespace


class NamespaceNotFound(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"no such account or organization: {name}")


def rename(
    connection: Connection, caller: Principal, namespace: str, name: str, *, to: str
) -> HubRepository:
    """Rename a repository within its namespace, with an audit entry, and return it.

    Needs the delete right; with an unchanged name it needs only the edit right and does nothing.
    Tokens limited to the old name also get access to the new name. Raises RepositoryNotFound,
    MissingRight, InvalidField, AlreadyExists.
    """
    repository = require_right(connection, caller, namespace, name, Right.EDIT).repository
    if to == repository.name:
        return repository
    require_right(connection, caller, namespace, name, Right.DELETE)
    claim_name(connection, caller, repository.namespace, to)
    audit_action(connection, "repo.rename", repository.path, to=to)
    _extend_limits(connection, repository.path, f"{repository.namespace}/{to}")
    return _move(connection, caller, repository, repository.namespace, to)


def _extend_limits(connection: Connection, old_path: str, new_path: str) -> None:
    """Give the tokens that name a repository the same scope under its new name."""
    for table in (access_tokens, organisation_tokens):
        names_old_path = table.c.limits.contains(f'"{old_path}"', autoescape=True)
        for row in connection.execute(
            select(table.c.id, table.c.limits).where(names_old_path)
        ).all():
            current = limits.decode_limits(row.limits)
            added = [replace(limit, path=new_path) for limit in current if limit.path == old_path]
            stored = limits.encode_limits(list(dict.fromkeys([*current, *added])))
            connection.execute(update(table).filter_by(id=row.id).values(limits=stored))


def transfer(
    connection: Connection,
    caller: Principal,
    namespace: str,
    name: str,
    *,
    to: str,
    quotas: DefaultQuotas,
) -> HubRepository:
    """Transfer a repository to a namespace in which the caller may create repositories.

    Needs the delete right; with an unchanged namespace it does nothing. Team roles and the new
    owner's collaborator role are removed, and both owners get an audit entry. Webhooks and builds
    continue, on behalf of the new owner if their holder has lost permission. Raises
    RepositoryNotFound, MissingRight, NamespaceNotFound, AlreadyExists, PrivateQuotaExceeded or
    StorageQuotaExceeded.
    """
    repository = require_right(connection, caller, namespace, name, Right.EDIT).repository
    if to == repository.namespace:
        return repository
    require_right(connection, caller, namespace, name, Right.DELETE)
    claim_name(connection, caller, to, repository.name)
    ensure_namespace(connection, to)  # `library` is open to administrators before it has a row
    if repository.is_private:
        check_private_quota(connection, to, quotas)
    automations = ownership_transfer.list_authorized(connection, repository_id=repository.id)
    moved = _move(connection, caller, repository, to, repository.name)
    for path in (repository.path, moved.path):  # in both owners' audit logs
        audit_action(connection, "repo.transfer", path, before=repository.path, to=to)
    connection.execute(delete(team_roles).filter_by(repository_id=repository.id))
    condition = collaborators.c.repository_id == repository.id
    owner = collaborators.c.account_id == moved.namespace_id
    connection.execute(delete(collaborators).where(condition, owner))
    check_storage_quota(connection, to, quotas)
    holder = choose_source_holder(
        require_right(connection, caller, to, moved.name, Right.EDIT), caller
    )
    for automation in automations:
        if not can_act(connection, automation.holder, repository.id):
            ownership_transfer.set_holder(connection, automation, holder)
    return moved


def _move(
    connection: Connection, caller: Principal, repository: HubRepository, namespace: str, name: str
) -> HubRepository:
    """Move the repository to an available name, and keep the old name as an alias.

    Deletes a pending repository of the new name, and sets the update time. Returns the moved
    repository.
    """
    owner = select(namespaces.c.id).filter_by(name=namespace).scalar_subquery()
    connection.execute(
        delete(repositories).filter_by(namespace_id=owner, name=name)
    )  # a pending repository of an unfinished push
    values = {"namespace_id": owner, "name": name, "updated_ns": time.time_ns()}
    connection.execute(update(repositories).filter_by(id=repository.id).values(values))
    connection.execute(
        insert(former_names).values(
            namespace_id=repository.namespace_id, name=repository.name, repository_id=repository.id
        )
    )
    return require_right(connection, caller, namespace, name, Right.PULL).repository


def claim_name(connection: Connection, caller: Principal, namespace: str, name: str) -> None:
    """Check that the name is available and that the caller may create the repository.

    If the name is an alias left by a rename or transfer, deletes the alias. Raises InvalidField,
    MissingRight, NamespaceNotFound or AlreadyExists.
    """
    check_repository(name)
    path = f"{namespace}/{name}"
    repository, context = read_access_context(connection, caller, namespace, name)
    owner = select(namespaces.c.id).filter_by(name=namespace)
    if (
        repository is not None and repository.path != path
    ):  # an alias can be reused, but its target's permissions must not apply
        condition = former_names.c.namespace_id == owner.scalar_subquery()
        connection.execute(delete(former_names).where(condition, former_names.c.name == name))
        repository, context = read_access_context(connection, caller, namespace, name)
    if not decide(context, Right.CREATE).allowed:
        if connection.execute(owner).first() is None:
            raise NamespaceNotFound(namespace)
        raise MissingRight(path, Right.CREATE)
    if repository is not None:
        raise AlreadyExists(f"the repository {path} already exists")
