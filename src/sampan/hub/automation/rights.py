"""The rights with which webhooks and builds act, checked each time that they act.

Each source and webhook has a holder:

    an account          which may lose its role, be disabled or be removed: then nothing more is
                        done in its name until somebody who may change the repository takes it over
    the organisation    that the repository is in: unaffected when a member leaves

The organisation holds all that an owner sets up, and an editor's webhooks. Builds read images, so
an editor's builds need an owner's consent (handover.py).
"""

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import users
from sampan.hub.accounts.organisation_tokens import find_itself
from sampan.hub.accounts.permissions import Level, OrgRole, Right, decide
from sampan.hub.accounts.repository_access import (
    HubRepository,
    RepositoryNotFound,
    Seen,
    get_repository,
    read_standing,
)
from sampan.hub.accounts.users import Principal
from sampan.hub.db.schema import ORGANISATION


class LostRight(InvalidArgument):
    """The holder of a source may no longer change its repository."""

    def __init__(self, who: str, path: str) -> None:
        super().__init__(
            f"{who} linked the source and may no longer change {path}: link it again to build it "
            "with your rights"
        )


def name_source_holder(seen: Seen, caller: Principal) -> str:
    """Return a new source's holder: the organisation if the caller owns it, else the caller."""
    is_owner = seen.level is Level.OWNER and seen.repository.kind == ORGANISATION
    return seen.repository.namespace if is_owner else caller.name


def name_webhook_holder(seen: Seen, caller: Principal) -> str:
    """Return a new webhook's holder: the organisation for owners and editors, else the caller."""
    if seen.standing.org_role is OrgRole.EDITOR:
        return seen.repository.namespace
    return name_source_holder(seen, caller)


def get_actor(
    connection: Connection, who: str, repository_id: int
) -> tuple[Principal, HubRepository]:
    """Return `holder` as a caller, with the repository, if they may still change it.

    Raises LostRight; RepositoryNotFound for a repository that has just been removed.
    """
    repository = get_repository(connection, repository_id)
    if who == repository.namespace and (owner := find_itself(connection, who)):
        return owner, repository
    caller = Principal(users.find(connection, who))
    _, facts = read_standing(connection, caller, repository.namespace, repository.name)
    if not decide(facts, Right.EDIT).allowed:
        raise LostRight(who, repository.path)
    return caller, repository


def find_lost_right(connection: Connection, who: str, repository_id: int) -> str:
    """Return why `who` may no longer act for the repository, or "" if they may."""
    try:
        get_actor(connection, who, repository_id)
    except (LostRight, RepositoryNotFound) as error:
        return error.message
    return ""


def can_act(connection: Connection, who: str, repository_id: int) -> bool:
    """Return whether the repository's webhooks and builds may still act in the name of `who`."""
    return not find_lost_right(connection, who, repository_id)
