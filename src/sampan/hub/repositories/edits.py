"""Changing repositories: each function decides first (repository_access.py), then writes.

Every function runs inside the caller's transaction, so that what was decided still holds.
"""

from sqlalchemy import Connection, delete, func, insert, select, update

from sampan.errors import Denied, NotFound, Unauthenticated
from sampan.hub.accounts import users
from sampan.hub.accounts.names import check_description, check_overview
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.quota_settings import DefaultQuotas, check_private, find_quota
from sampan.hub.accounts.repository_access import (
    HubRepository,
    RepositoryNotFound,
    find_repository,
    require_readable,
    require_right,
)
from sampan.hub.accounts.schema import stars
from sampan.hub.accounts.users import Principal
from sampan.hub.audit.entries import note
from sampan.hub.db.schema import repositories, uploads
from sampan.hub.repositories.moves import check_name_is_free
from sampan.hub.tidying.rules import check_removal
from sampan.hub.v2 import manifests, releases
from sampan.hub.v2 import repositories as registry


class TagNotFound(NotFound):
    def __init__(self, path: str, tag: str) -> None:
        super().__init__(f"no such tag: {path}:{tag}")


class SignInFirst(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("you need to sign in")


class ReadOnlyToken(Denied):
    def __init__(self) -> None:
        super().__init__("this access token leaves no stars")


def create(
    connection: Connection,
    caller: Principal,
    namespace: str,
    name: str,
    *,
    is_private: bool,
    description: str = "",
    full_description: str = "",
    plan: DefaultQuotas,
) -> HubRepository:
    """Create a repository, if the caller may. Raises BadName, RepositoryExists, NotAllowed,
    NamespaceNotFound, SignInFirst, PrivateFull.
    """
    if caller.account is None:
        raise SignInFirst
    path = f"{namespace}/{name}"
    check_name_is_free(connection, caller, namespace, name)
    if is_private:
        check_private(connection, namespace, plan)
    made = registry.ensure(connection, path, is_private=is_private)
    connection.execute(
        update(repositories)
        .where(repositories.c.id == made)
        .values(
            is_pending=False,
            is_private=is_private,  # a push may have begun it already
            description=check_description(description),
            full_description=check_overview(full_description),
        )
    )
    note(connection, "repo.create", path)
    return _read_again(connection, namespace, name)


def _read_again(connection: Connection, namespace: str, name: str) -> HubRepository:
    """Return the repository as it is now stored, or raise RepositoryNotFound."""
    found = find_repository(connection, namespace, name)
    if found is None:
        raise RepositoryNotFound(f"{namespace}/{name}")
    return found


def edit(
    connection: Connection,
    caller: Principal,
    namespace: str,
    name: str,
    *,
    description: str | None = None,
    full_description: str | None = None,
    is_private: bool | None = None,
    plan: DefaultQuotas,
) -> HubRepository:
    """Change the settings that aren't None. Raises RepositoryNotFound, NotAllowed, BadName,
    PrivateFull.
    """
    seen = require_right(connection, caller, namespace, name, Right.EDIT)
    values: dict[str, object] = {"updated_ns": users.get_now_ns()}
    if description is not None:
        values["description"] = check_description(description)
    if full_description is not None:
        values["full_description"] = check_overview(full_description)
    if is_private and not seen.repository.is_private:
        check_private(connection, seen.repository.namespace, plan)
    if is_private is not None:
        values["is_private"] = is_private
    connection.execute(
        update(repositories).where(repositories.c.id == seen.repository.id).values(**values)
    )
    if description is not None or full_description is not None:
        note(connection, "repo.edit", seen.repository.path)
    if is_private not in {None, seen.repository.is_private}:
        visibility = "private" if is_private else "public"
        note(connection, "repo.change_privacy", seen.repository.path, visibility=visibility)
    return _read_again(connection, namespace, name)


def remove(connection: Connection, caller: Principal, namespace: str, name: str) -> list[str]:
    """Delete a repository and return the ids of its unfinished uploads, whose files the caller
    removes.

    Its blobs are left to the garbage collection. Raises RepositoryNotFound, NotAllowed.
    """
    seen = require_right(connection, caller, namespace, name, Right.DELETE)
    under_way = select(uploads.c.id).where(uploads.c.repository_id == seen.repository.id)
    found = list(connection.execute(under_way).scalars())
    connection.execute(delete(repositories).where(repositories.c.id == seen.repository.id))
    note(connection, "repo.delete", seen.repository.path)
    return found


def remove_tag(
    connection: Connection,
    caller: Principal,
    namespace: str,
    name: str,
    tag: str,
    *,
    plan: DefaultQuotas,
    disk_is_short: bool = False,
) -> None:
    """Raises RepositoryNotFound, TagNotFound, NotAllowed, TagImmutable."""
    seen = require_right(connection, caller, namespace, name, Right.DELETE_TAGS)
    check_removal(connection, seen.repository.id, [tag])
    quota = find_quota(connection, seen.repository.namespace, plan)
    releases_now = disk_is_short or quota is not None
    if not manifests.remove_tag(connection, seen.repository.id, tag, releases_now=releases_now):
        raise TagNotFound(seen.repository.path, tag)


def remove_untagged(connection: Connection, caller: Principal, namespace: str, name: str) -> None:
    """Release the images without a tag: they no longer count, and are collected after a lease.
    Raises RepositoryNotFound, NotAllowed.
    """
    found = require_right(connection, caller, namespace, name, Right.DELETE_TAGS).repository
    releases.release_manifests(connection, found.id, releases.list_untagged(connection, found.id))


def set_star(
    connection: Connection, caller: Principal, namespace: str, name: str, *, on: bool
) -> None:
    """Add or remove the caller's star. Raises RepositoryNotFound, SignInFirst, ReadOnlyToken."""
    if caller.id is None:
        raise SignInFirst
    repository_id = require_readable(connection, caller, namespace, name).repository.id
    if not caller.may_write or caller.is_organisation:  # after looking: a hidden one stays hidden
        raise ReadOnlyToken
    mine = (stars.c.repository_id == repository_id) & (stars.c.account_id == caller.id)
    connection.execute(delete(stars).where(mine))
    if on:
        connection.execute(
            insert(stars).values(
                repository_id=repository_id, account_id=caller.id, starred_ns=users.get_now_ns()
            )
        )
    count = select(func.count()).where(stars.c.repository_id == repository_id).scalar_subquery()
    connection.execute(
        update(repositories).where(repositories.c.id == repository_id).values(star_count=count)
    )
