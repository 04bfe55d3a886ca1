"""The rights with which webhooks and builds act, checked each time that they act.

Each source and webhook has a holder, which is the identity that it runs as:

    an account          which may lose its role, be disabled or be removed: then nothing more is
                        done in its name until somebody who may change the repository takes it over
    the organisation    that the repository is in: unaffected when a member leaves

The organisation holds all that an owner sets up, and an editor's webhooks. Builds read images, so
an editor's builds need an owner's consent (ownership_transfer.py).
"""

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import users
from sampan.hub.accounts.organisation_tokens import find_build_principal
from sampan.hub.accounts.permissions import Level, OrgRole, Right, decide
from sampan.hub.accounts.repository_access import (
    HubRepository,
    RepositoryNotFound,
    VisibleRepository,
    get_repository,
    read_access_context,
)
from sampan.hub.accounts.users import Principal
from sampan.hub.db.schema import ORGANISATION


class HolderLostAccess(InvalidArgument):
    """The holder of a source may no longer change its repository."""

    def __init__(self, holder: str, path: str) -> None:
        super().__init__(
            f"{holder} linked the source and may no longer change {path}: "
            "link it again to build it with your rights"
        )


def choose_source_holder(visible: VisibleRepository, caller: Principal) -> str:
    """Return a new source's holder: the organisation if the caller owns it, else the caller."""
    is_owner = visible.level is Level.OWNER and visible.repository.kind == ORGANISATION
    return visible.repository.namespace if is_owner else caller.name


def choose_webhook_holder(visible: VisibleRepository, caller: Principal) -> str:
    """Return a new webhook's holder: the organisation for owners and editors, else the caller."""
    if visible.access_context.org_role is OrgRole.EDITOR:
        return visible.repository.namespace
    return choose_source_holder(visible, caller)


def require_holder(
    connection: Connection, holder: str, repository_id: int
) -> tuple[Principal, HubRepository]:
    """Return `holder` as a caller, with the repository, if they may still change it.

    The repository's own organisation always may, and acts as its build principal. Raises
    HolderLostAccess; RepositoryNotFound for a repository that has just been removed.
    """
    repository = get_repository(connection, repository_id)
    if holder == repository.namespace and (owner := find_build_principal(connection, holder)):
        return owner, repository
    caller = Principal(users.find(connection, holder))
    _, context = read_access_context(connection, caller, repository.namespace, repository.name)
    if not decide(context, Right.EDIT).allowed:
        raise HolderLostAccess(holder, repository.path)
    return caller, repository


def explain_lost_access(connection: Connection, holder: str, repository_id: int) -> str:
    """Return why `holder` may no longer act for the repository, or "" if they may."""
    try:
        require_holder(connection, holder, repository_id)
    except (HolderLostAccess, RepositoryNotFound) as error:
        return error.message
    return ""


def can_act(connection: Connection, holder: str, repository_id: int) -> bool:
    """Return whether the repository's webhooks and builds may still act in the name of `holder`."""
    return not explain_lost_access(connection, holder, repository_id)
