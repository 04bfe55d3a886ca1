"""Grant the scopes that a caller may have, and create a repository at its first push."""

from collections.abc import Iterable

from msgspec import Struct, field
from sqlalchemy import Connection, func, select, update

from sampan.hub.accounts.ownership import select_is_private
from sampan.hub.accounts.permissions import NEEDS, AccessContext, Right, decide, find_level
from sampan.hub.accounts.quota_settings import DefaultQuotas, check_private, check_storage
from sampan.hub.accounts.repository_access import read_standing
from sampan.hub.accounts.schema import accounts, organisations
from sampan.hub.accounts.scopes import CATALOG, DELETE, PULL, PUSH, REGISTRY, Grant
from sampan.hub.accounts.users import Principal
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import namespaces
from sampan.hub.db.schema import repositories as rows
from sampan.hub.v2 import repositories
from sampan.hub.v2.names import split

_RIGHTS = {PULL: Right.PULL, PUSH: Right.PUSH, DELETE: Right.DELETE_TAGS}


class Creation(Struct, frozen=True):
    """The hub's settings for repositories that a push creates; an owner may default to private.

    If the quota of private repositories is used up, the push is rejected. It never creates a public
    repository instead.
    """

    private: bool = False
    plan: DefaultQuotas = field(default_factory=DefaultQuotas)


def limit_grants(
    connection: Connection, caller: Principal, wanted: Iterable[Grant]
) -> tuple[Grant, ...]:
    """Restrict the requested grants to the caller's rights, dropping those left empty."""
    limited = []
    for grant in wanted:
        if grant.type == REGISTRY:
            actions = grant.actions if caller.account and grant.name == CATALOG else ()
        else:
            _, facts = read_standing(connection, caller, *split(grant.name))
            actions = list_allowed_actions(facts, grant.actions)
        if actions:
            limited.append(Grant(grant.type, grant.name, actions))
    return tuple(limited)


def list_allowed_actions(facts: AccessContext, actions: Iterable[str]) -> tuple[str, ...]:
    """Return the subset of `actions` that the caller is allowed.

    For a missing repository, permission to create it allows pull and push. A caller whose level
    allows deleting tags may delete what an unfinished push left there.
    """
    if not facts.exists:
        may = {PULL, PUSH} if decide(facts, Right.CREATE).allowed else set()
        if find_level(facts)[0] >= NEEDS[Right.DELETE_TAGS]:
            may.add(DELETE)
        return tuple(action for action in actions if action in may)
    return tuple(action for action in actions if decide(facts, _RIGHTS[action]).allowed)


async def ensure_repository(database: HubDatabase, repository: str, creation: Creation) -> None:
    """Create a repository on its first push.

    The repository is private if `creation` or the owner's setting requires it; a `library` without
    an owner uses the hub's setting. Visibility is reevaluated on each request until the first
    manifest is stored. Raises StorageFull or PrivateFull.
    """
    if not await database.read(repositories.is_known, repository):
        await database.write(_make, repository, creation)


def _make(connection: Connection, repository: str, creation: Creation) -> None:
    """Create the repository unless it exists, within its namespace's quotas."""
    namespace = split(repository)[0]
    owners = (
        select(table.c.private_by_default)
        .join(namespaces, namespaces.c.id == table.c.id)
        .where(namespaces.c.name == namespace)
        .scalar_subquery()
        for table in (accounts, organisations)
    )
    asked = connection.scalar(select(func.coalesce(*owners, select_is_private())))
    private = creation.private or bool(asked)
    if repositories.is_known(connection, repository):
        return
    check_storage(connection, namespace, creation.plan, more_bytes=1)
    if private:
        check_private(connection, namespace, creation.plan)
    made = repositories.ensure(connection, repository, is_private=private)
    connection.execute(update(rows).filter_by(id=made).values(is_private=private))
