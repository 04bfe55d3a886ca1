"""The authorization policy: what a caller may do with a repository.

Pure. `AccessContext` holds the inputs for one caller and one repository, `find_level` turns them
into the highest level that any of them gives, `decide` compares that with what a right needs.

    level   what it allows                                     who has it
    none    nothing: the repository doesn't exist for them     other users, when it's private
    read    pull, see                                          everybody, when it's public
    write   + push                                             granted
    admin   + settings, collaborators, webhooks, deleting tags granted; an organisation's editors
    owner   + removal of the repository                        the account or organisation itself

Invariants: an access token never grants more than its scope, regardless of its creator. A caller
without access cannot distinguish a repository from a missing one (`AccessDecision.hidden`). A
disabled account has only anonymous access. An organisation member has only the roles granted
through teams.
"""

from enum import IntEnum, StrEnum

from msgspec import Struct


class Level(IntEnum):
    NONE = 0
    READ = 1
    WRITE = 2
    ADMIN = 3
    OWNER = 4


class Role(StrEnum):
    """A role that is granted on a repository, to a collaborator or a team."""

    READ = "read"
    WRITE = "write"
    ADMIN = "admin"


class OrgRole(StrEnum):
    OWNER = "owner"
    EDITOR = "editor"
    MEMBER = "member"


class Right(StrEnum):
    PULL = "pull"
    PUSH = "push"
    CREATE = "create"
    DELETE_TAGS = "delete tags"
    EDIT = "edit"
    DELETE = "delete"


class TokenScope(StrEnum):
    """The maximum access that an access token allows."""

    PUBLIC_READ = "repo:public_read"
    READ = "repo:read"
    WRITE = "repo:write"
    ADMIN = "repo:admin"


ROLE_LEVEL = {Role.READ: Level.READ, Role.WRITE: Level.WRITE, Role.ADMIN: Level.ADMIN}
ORG_LEVEL = {
    OrgRole.OWNER: Level.OWNER,
    OrgRole.EDITOR: Level.ADMIN,
    OrgRole.MEMBER: Level.NONE,
}
SCOPE_LEVEL = {
    TokenScope.PUBLIC_READ: Level.READ,
    TokenScope.READ: Level.READ,
    TokenScope.WRITE: Level.WRITE,
    TokenScope.ADMIN: Level.OWNER,
}
REQUIRED_LEVEL = {
    Right.PULL: Level.READ,
    Right.PUSH: Level.WRITE,
    Right.CREATE: Level.ADMIN,
    Right.DELETE_TAGS: Level.ADMIN,
    Right.EDIT: Level.ADMIN,
    Right.DELETE: Level.OWNER,
}


class AccessContext(Struct, frozen=True):
    """The inputs of an authorization decision for one caller and one repository.

    `owner`: the namespace is the caller's own account. `org_role`: the caller's role in the
    organisation that owns the namespace. `granted`: the highest role from being a collaborator and
    from teams. `scope`: the access token's scope; None for a password or a session.
    `by_foreign_name`: the repository was requested by a previous name in a namespace where the
    caller has no role.
    """

    private: bool
    exists: bool = True
    signed_in: bool = False
    site_admin: bool = False
    owner: bool = False
    org_role: OrgRole | None = None
    granted: Role | None = None
    scope: TokenScope | None = None
    by_foreign_name: bool = False


class AccessDecision(Struct, frozen=True):
    """An authorization result. If `hidden`, a denial must look like a missing repository."""

    allowed: bool
    reason: str
    hidden: bool = False


def find_level(context: AccessContext) -> tuple[Level, str]:
    """Return the caller's highest level on the repository, and the reason for it.

    Roles count only if the caller is signed in. The level is capped by the access token's scope.
    """
    levels = [(Level.NONE, "no role here")]
    if context.exists and not context.private:
        levels.append((Level.READ, "public repository"))
    if context.signed_in:
        levels += _list_account_levels(context)
    level, reason = max(levels, key=lambda pair: pair[0])
    return _limit_to_scope(context, level, reason)


def _list_account_levels(context: AccessContext) -> list[tuple[Level, str]]:
    """List each access level that ownership, roles and grants give, with its reason."""
    levels = []
    if context.owner:
        levels.append((Level.OWNER, "own repository"))
    if context.site_admin:
        levels.append((Level.OWNER, "site administrator"))
    if context.org_role is not None:
        levels.append((ORG_LEVEL[context.org_role], f"organization {context.org_role}"))
    if context.granted is not None and context.exists:
        levels.append((ROLE_LEVEL[context.granted], f"granted {context.granted}"))
    return levels


def _limit_to_scope(context: AccessContext, level: Level, reason: str) -> tuple[Level, str]:
    """Lower a level to the most that the caller's access token allows, with the scope as reason.

    The public-read scope gives no access to a private or missing repository.
    """
    scope = context.scope
    if scope is None:
        return level, reason
    if scope is TokenScope.PUBLIC_READ and (context.private or not context.exists):
        return Level.NONE, f"token scope {scope}"
    max_level = SCOPE_LEVEL[scope]
    return (max_level, f"token scope {scope}") if max_level < level else (level, reason)


def decide(context: AccessContext, right: Right) -> AccessDecision:
    """Decide whether the caller has the right; a missing repository can only be created.

    A push through `by_foreign_name` is always denied. A token with the write scope needs only the
    write level to create.
    """
    level, reason = find_level(context)
    if not context.exists and right is not Right.CREATE:
        return AccessDecision(allowed=False, reason="no such repository", hidden=True)
    if context.by_foreign_name and right is Right.PUSH:
        reason = "the name belongs to another owner"
        return AccessDecision(allowed=False, reason=reason, hidden=level is Level.NONE)
    required = _get_creation_level(context) if right is Right.CREATE else REQUIRED_LEVEL[right]
    return AccessDecision(allowed=level >= required, reason=reason, hidden=level is Level.NONE)


def _get_creation_level(context: AccessContext) -> Level:
    """Return the level needed to create a repository: less for a token that may push."""
    return Level.WRITE if context.scope is TokenScope.WRITE else REQUIRED_LEVEL[Right.CREATE]
