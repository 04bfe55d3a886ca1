"""Database queries that provide the inputs for permissions.py.

`read_access_context` reads the inputs for one caller and one repository; `match_visible` expresses
the same rules as an SQL condition for listings. The two must agree: tests compare them over the
whole matrix.
"""

from typing import Any

from msgspec import Struct
from sqlalchemy import (
    ColumnElement,
    Connection,
    Select,
    false,
    literal,
    or_,
    select,
    true,
)

from sampan.errors import Denied, NotFound
from sampan.hub.accounts.limits import make_like_pattern
from sampan.hub.accounts.names import OFFICIAL_NAMESPACE
from sampan.hub.accounts.organisations import find_role, is_locked_out
from sampan.hub.accounts.permissions import (
    ROLE_LEVEL,
    AccessContext,
    Level,
    OrgRole,
    Right,
    Role,
    TokenScope,
    decide,
    find_level,
)
from sampan.hub.accounts.schema import (
    collaborators,
    organisation_members,
    organisations,
    team_members,
    team_roles,
)
from sampan.hub.accounts.users import Account, Principal
from sampan.hub.db.rows import find_record
from sampan.hub.db.schema import namespaces, repositories
from sampan.hub.v2.repositories import find_id


class HubRepository(Struct, frozen=True):
    id: int
    namespace_id: int
    namespace: str
    name: str
    kind: str  # the namespace's kind
    is_private: bool
    description: str
    full_description: str
    created_ns: int
    updated_ns: int
    pull_count: int
    star_count: int

    @property
    def path(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def pull_name(self) -> str:
        """The name as `docker pull` takes it: without `library/`."""
        return self.path.removeprefix(f"{OFFICIAL_NAMESPACE}/")


class VisibleRepository(Struct, frozen=True):
    """A repository together with one caller's rights on it."""

    repository: HubRepository
    access_context: AccessContext

    @property
    def level(self) -> Level:
        return find_level(self.access_context)[0]

    def is_allowed(self, right: Right) -> bool:
        return decide(self.access_context, right).allowed


class RepositoryNotFound(NotFound):
    """The repository is missing, or hidden from the caller."""

    def __init__(self, path: str) -> None:
        super().__init__(f"no such repository: {path}")


class MissingRight(Denied):
    def __init__(self, path: str, right: Right) -> None:
        super().__init__(f"you are not allowed to {right} {path}")


def select_repositories() -> Select[Any]:
    """Select all repositories but pending ones, with the columns `namespace` and `kind` added."""
    return (
        select(repositories, namespaces.c.name.label("namespace"), namespaces.c.kind.label("kind"))
        .join(namespaces, namespaces.c.id == repositories.c.namespace_id)
        .where(~repositories.c.is_pending)
    )


def find_repository(connection: Connection, namespace: str, name: str) -> HubRepository | None:
    """Find a repository by its current or a previous name, ignoring pending repositories."""
    repository_id = find_id(connection, f"{namespace}/{name}")
    query = select_repositories().where(repositories.c.id == repository_id)
    return find_record(connection, HubRepository, query)


def get_repository(connection: Connection, repository_id: int) -> HubRepository:
    """Return the repository without checking permissions. Raises RepositoryNotFound."""
    query = select_repositories().where(repositories.c.id == repository_id)
    repository = find_record(connection, HubRepository, query)
    if repository is None:
        raise RepositoryNotFound(str(repository_id))
    return repository


def read_access_context(
    connection: Connection, caller: Principal, namespace: str, name: str
) -> tuple[HubRepository | None, AccessContext]:
    """Return the repository, if it exists, and the caller's access context for it.

    Previous names are resolved, and a missing repository counts as private. An account that is
    disabled, or fails the organisation's two-factor requirement, has no roles. An administrator
    counts as such only in an existing namespace or `library`.
    """
    repository = find_repository(connection, namespace, name)
    namespace_id = (
        repository.namespace_id if repository else _find_namespace_id(connection, namespace)
    )
    account = caller.account
    is_active = account is not None and account.is_active
    role = granted = None
    is_locked = account and namespace_id and is_locked_out(connection, namespace_id, account)
    if account is not None and is_active and not is_locked:
        if namespace_id is not None and namespace_id != account.id:
            role = find_role(connection, namespace_id, account.id)
        if repository is not None:
            granted = _find_granted_role(connection, repository.id, account.id)
    is_foreign = False
    if repository is not None and repository.namespace != namespace:
        # "-" is never a repository name, so this reads only the caller's role in the namespace.
        _, old_context = read_access_context(connection, caller, namespace, "-")
        is_foreign = not (old_context.owner or old_context.site_admin or old_context.org_role)
    return repository, AccessContext(
        by_foreign_name=is_foreign,
        private=repository.is_private if repository else True,
        exists=repository is not None,
        signed_in=is_active,
        site_admin=caller.is_admin
        and (namespace_id is not None or namespace == OFFICIAL_NAMESPACE),
        owner=account is not None and namespace_id == account.id,
        org_role=role,
        granted=granted,
        scope=caller.get_scope_for(repository.path if repository else f"{namespace}/{name}"),
    )


def require_readable(
    connection: Connection, caller: Principal, namespace: str, name: str
) -> VisibleRepository:
    """Return the repository if the caller may read it. Raises RepositoryNotFound."""
    return require_right(connection, caller, namespace, name, Right.PULL)


def require_right(
    connection: Connection, caller: Principal, namespace: str, name: str, right: Right
) -> VisibleRepository:
    """Return the repository if the caller has the given permission on it.

    Raises RepositoryNotFound if it is missing or hidden from the caller, or MissingRight if it is
    visible but the permission is missing.
    """
    repository, context = read_access_context(connection, caller, namespace, name)
    decision = decide(context, right)
    if repository is None or decision.hidden:
        raise RepositoryNotFound(f"{namespace}/{name}")
    if not decision.allowed:
        raise MissingRight(repository.path, right)
    return VisibleRepository(repository, context)


def _find_namespace_id(connection: Connection, namespace: str) -> int | None:
    return connection.scalars(select(namespaces.c.id).filter_by(name=namespace)).first()


def _find_granted_role(connection: Connection, repository_id: int, account_id: int) -> Role | None:
    """Return the account's highest role as a collaborator or through teams."""
    as_collaborator = select(collaborators.c.role).filter_by(
        repository_id=repository_id, account_id=account_id
    )
    by_team = (
        select(team_roles.c.role)
        .join(team_members, team_members.c.team_id == team_roles.c.team_id)
        .where(team_roles.c.repository_id == repository_id, team_members.c.account_id == account_id)
    )
    roles = [Role(row.role) for row in connection.execute(as_collaborator.union_all(by_team))]
    return max(roles, key=lambda role: ROLE_LEVEL[role], default=None)


def match_visible(caller: Principal) -> ColumnElement[bool]:
    """Return a condition on `repositories`: the caller may read the repository.

    Public repositories always match. A private one must also match the token's limits, if it has
    any.
    """
    if not caller.limits:
        return _match_visible_ignoring_limits(caller)
    owner = namespaces.alias()
    name = select(owner.c.name).where(owner.c.id == repositories.c.namespace_id)
    path = name.correlate(repositories).scalar_subquery() + "/" + repositories.c.name
    matches = [path.like(make_like_pattern(limit.path), escape="\\") for limit in caller.limits]
    return (repositories.c.is_private == false()) | (
        _match_visible_ignoring_limits(caller) & or_(false(), *matches)
    )


def _match_visible_ignoring_limits(caller: Principal) -> ColumnElement[bool]:
    """Build the SQL condition for the repositories a caller sees, ignoring token limits.

    An anonymous or disabled caller and a public-read token see only public repositories, and an
    administrator sees all. Other accounts also see their own and those shared with them.
    """
    public = repositories.c.is_private == false()
    account = caller.account
    if account is None or not account.is_active or caller.scope is TokenScope.PUBLIC_READ:
        return public
    if account.is_admin and caller.is_admin:
        return true()
    return or_(public, repositories.c.namespace_id == account.id, match_shared_with(account))


def match_shared_with(account: Account) -> ColumnElement[bool]:
    """Return the SQL condition for other owners' repositories on which the account has a role.

    Excludes organisations whose two-factor requirement the account does not meet.
    """
    if account.satisfies_two_factor:
        return _match_any_role(account.id)
    two_factor_orgs = select(organisations.c.id).where(organisations.c.needs_codes)
    return _match_any_role(account.id) & repositories.c.namespace_id.not_in(two_factor_orgs)


def _match_any_role(account_id: int) -> ColumnElement[bool]:
    """Build the SQL condition for the repositories on which the account has a role.

    That is a collaborator or team role, or being an owner or editor of the organisation.
    """
    by_organisation = select(organisation_members.c.organisation_id).where(
        organisation_members.c.account_id == account_id,
        organisation_members.c.role.in_([OrgRole.OWNER.value, OrgRole.EDITOR.value]),
    )
    as_collaborator = select(collaborators.c.repository_id).filter_by(account_id=account_id)
    by_team = (
        select(team_roles.c.repository_id)
        .join(team_members, team_members.c.team_id == team_roles.c.team_id)
        .where(team_members.c.account_id == account_id)
    )
    return or_(
        repositories.c.namespace_id.in_(by_organisation),
        repositories.c.id.in_(as_collaborator),
        repositories.c.id.in_(by_team),
    )


def filter_visible_paths(
    connection: Connection, caller: Principal, paths: list[str]
) -> frozenset[str]:
    """Return those of the canonical names that the caller may read."""
    visible = set()
    for start in range(0, len(paths), 500):  # well below SQLite's parameter limit
        full_name = namespaces.c.name.concat(literal("/")).concat(repositories.c.name)
        rows = connection.execute(
            select(full_name.label("path"))
            .join(repositories, repositories.c.namespace_id == namespaces.c.id)
            .where(full_name.in_(paths[start : start + 500]), match_visible(caller))
        )
        visible |= {row.path for row in rows}
    return frozenset(visible)
