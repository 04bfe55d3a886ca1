"""Grant the scopes that a caller may have, and create a repository at its first push."""

from collections.abc import Iterable

from msgspec import Struct, field
from sqlalchemy import Connection, func, select, update

from sampan.hub.accounts.ownership import select_is_private
from sampan.hub.accounts.permissions import REQUIRED_LEVEL, AccessContext, Right, decide, find_level
from sampan.hub.accounts.quota_settings import (
    DefaultQuotas,
    check_private_quota,
    check_storage_quota,
)
from sampan.hub.accounts.repository_access import read_access_context
from sampan.hub.accounts.schema import accounts, organisations
from sampan.hub.accounts.scopes import CATALOG, DELETE, PULL, PUSH, REGISTRY, Grant
from sampan.hub.accounts.users import Principal
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import namespaces
from sampan.hub.db.schema import repositories as rows
from sampan.hub.v2 import repositories
from sampan.hub.v2.names import split_repository

_RIGHT_BY_ACTION = {PULL: Right.PULL, PUSH: Right.PUSH, DELETE: Right.DELETE_TAGS}


class CreationPolicy(Struct, frozen=True):
    """The hub's settings for repositories that a push creates; an owner may default to private.

    If the quota of private repositories is used up, the push is rejected. It never creates a public
    repository instead.
    """

    private: bool = False
    quotas: DefaultQuotas = field(default_factory=DefaultQuotas)


def limit_grants(
    connection: Connection, caller: Principal, requested: Iterable[Grant]
) -> tuple[Grant, ...]:
    """Restrict the requested grants to the caller's rights, dropping those left empty.

    The only registry grant is the catalog, which any signed-in caller gets.
    """
    limited = []
    for grant in requested:
        if grant.type == REGISTRY:
            actions = grant.actions if caller.account and grant.name == CATALOG else ()
        else:
            _, context = read_access_context(connection, caller, *split_repository(grant.name))
            actions = list_allowed_actions(context, grant.actions)
        if actions:
            limited.append(Grant(grant.type, grant.name, actions))
    return tuple(limited)


def list_allowed_actions(context: AccessContext, actions: Iterable[str]) -> tuple[str, ...]:
    """Return the subset of `actions` that the caller is allowed.

    For a missing repository, permission to create it allows pull and push. A caller whose level
    allows deleting tags may delete what an unfinished push left there.
    """
    if not context.exists:
        allowed = {PULL, PUSH} if decide(context, Right.CREATE).allowed else set()
        if find_level(context)[0] >= REQUIRED_LEVEL[Right.DELETE_TAGS]:
            allowed.add(DELETE)
        return tuple(action for action in actions if action in allowed)
    return tuple(action for action in actions if decide(context, _RIGHT_BY_ACTION[action]).allowed)


async def ensure_repository(database: HubDatabase, repository: str, policy: CreationPolicy) -> None:
    """Create a repository on its first push.

    The repository is private if `policy` or the owner's setting requires it; a `library` without
    an owner uses the hub's setting. Visibility is reevaluated on each request until the first
    manifest is stored. Raises StorageQuotaExceeded or PrivateQuotaExceeded.
    """
    if not await database.read(repositories.is_established, repository):
        await database.write(_create_repository, repository, policy)


def _create_repository(connection: Connection, repository: str, policy: CreationPolicy) -> None:
    """Create a pending repository or update its visibility, unless it is established.

    It is private if `policy`, or else the owner's or the hub's default, says so. Raises
    StorageQuotaExceeded if no storage is left, or PrivateQuotaExceeded.
    """
    namespace = split_repository(repository)[0]
    owner_defaults = (
        select(table.c.private_by_default)
        .join(namespaces, namespaces.c.id == table.c.id)
        .where(namespaces.c.name == namespace)
        .scalar_subquery()
        for table in (accounts, organisations)
    )
    private_by_default = connection.scalar(
        select(func.coalesce(*owner_defaults, select_is_private()))
    )
    private = policy.private or bool(private_by_default)
    if repositories.is_established(connection, repository):
        return
    check_storage_quota(connection, namespace, policy.quotas, extra_bytes=1)
    if private:
        check_private_quota(connection, namespace, policy.quotas)
    repository_id = repositories.ensure(connection, repository, is_private=private)
    connection.execute(update(rows).filter_by(id=repository_id).values(is_private=private))
