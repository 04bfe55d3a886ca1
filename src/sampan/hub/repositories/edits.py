"""Repository changes. Functions that take a caller check permissions (repository_access.py).

Every function runs inside the caller's transaction, so the permission check and the change are
atomic.
"""

import time
from collections.abc import Sequence

from sqlalchemy import Connection, delete, func, insert, select, update

from sampan.errors import Denied, NotFound
from sampan.hub.accounts.names import check_description, check_overview
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.quota_settings import DefaultQuotas, check_private_quota, find_quota
from sampan.hub.accounts.repository_access import (
    HubRepository,
    get_repository,
    require_readable,
    require_right,
)
from sampan.hub.accounts.schema import stars
from sampan.hub.accounts.users import Principal
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.schema import repositories, uploads
from sampan.hub.repositories.moves import claim_name
from sampan.hub.retention.rules import check_tags_removable
from sampan.hub.v2 import manifests
from sampan.hub.v2 import repositories as registry
from sampan.hub.v2.disk_reserve import DiskSpaceMonitor


class TagNotFound(NotFound):
    def __init__(self, path: str, tag: str) -> None:
        super().__init__(f"no such tag: {path}:{tag}")


def create(
    connection: Connection,
    caller: Principal,
    namespace: str,
    name: str,
    *,
    is_private: bool,
    description: str = "",
    full_description: str = "",
    quotas: DefaultQuotas,
) -> HubRepository:
    """Create a repository after checking the caller's permission, and write an audit entry.

    Takes over the pending repository of an unfinished push, and deletes an alias of that name.
    Raises InvalidField, AlreadyExists, MissingRight, NamespaceNotFound or PrivateQuotaExceeded.
    """
    path = f"{namespace}/{name}"
    claim_name(connection, caller, namespace, name)
    if is_private:
        check_private_quota(connection, namespace, quotas)
    repository_id = registry.ensure(connection, path, is_private=is_private)
    connection.execute(
        update(repositories)
        .filter_by(id=repository_id)
        .values(
            is_pending=False,
            is_private=is_private,  # a push may have created a pending row
            description=check_description(description),
            full_description=check_overview(full_description),
        )
    )
    audit_action(connection, "repo.create", path)
    return get_repository(connection, repository_id)


def edit(
    connection: Connection,
    repository: HubRepository,
    *,
    description: str | None = None,
    full_description: str | None = None,
    is_private: bool | None = None,
    quotas: DefaultQuotas,
) -> None:
    """Change the settings that aren't None, with audit entries.

    Does not check permissions. Always sets the update time. Raises InvalidField, or
    PrivateQuotaExceeded when making a public repository private.
    """
    values: dict[str, object] = {"updated_ns": time.time_ns()}
    if description is not None:
        values["description"] = check_description(description)
    if full_description is not None:
        values["full_description"] = check_overview(full_description)
    if is_private and not repository.is_private:
        check_private_quota(connection, repository.namespace, quotas)
    if is_private is not None:
        values["is_private"] = is_private
    connection.execute(update(repositories).filter_by(id=repository.id).values(**values))
    if description is not None or full_description is not None:
        audit_action(connection, "repo.edit", repository.path)
    if is_private not in {None, repository.is_private}:
        visibility = "private" if is_private else "public"
        audit_action(connection, "repo.change_privacy", repository.path, visibility=visibility)


def remove(connection: Connection, caller: Principal, namespace: str, name: str) -> list[str]:
    """Delete a repository, write an audit entry, and return the IDs of its unfinished uploads.

    The caller must delete the uploads' files. Blobs are left to garbage collection. Raises
    RepositoryNotFound or MissingRight.
    """
    repository = require_right(connection, caller, namespace, name, Right.DELETE).repository
    unfinished = select(uploads.c.id).filter_by(repository_id=repository.id)
    ids = list(connection.scalars(unfinished))
    connection.execute(delete(repositories).filter_by(id=repository.id))
    audit_action(connection, "repo.delete", repository.path)
    return ids


def remove_tags(
    connection: Connection,
    repository: HubRepository,
    names: Sequence[str],
    quotas: DefaultQuotas,
    disk_space: DiskSpaceMonitor,
) -> None:
    """Delete tags, releasing their content immediately under a quota or when disk space is low.

    Raises TagNotFound, or Denied for an immutable tag.
    """
    check_tags_removable(connection, repository.id, names)
    release_now = (
        disk_space.is_low() or find_quota(connection, repository.namespace, quotas) is not None
    )
    for name in names:
        if not manifests.remove_tag(connection, repository.id, name, release_now=release_now):
            raise TagNotFound(repository.path, name)


def set_star(
    connection: Connection, caller: Principal, namespace: str, name: str, *, starred: bool
) -> None:
    """Add or remove the caller's star, and recount the repository's stars.

    Idempotent. Raises RepositoryNotFound, or Denied for an anonymous caller, a read-only token or
    an organisation token.
    """
    repository_id = require_readable(connection, caller, namespace, name).repository.id
    if not caller.can_write or caller.is_organisation:  # checked second, to keep hidden ones hidden
        raise Denied("this access token can't star repositories")
    connection.execute(delete(stars).filter_by(repository_id=repository_id, account_id=caller.id))
    if starred:
        connection.execute(
            insert(stars).values(
                repository_id=repository_id, account_id=caller.id, starred_ns=time.time_ns()
            )
        )
    count = select(func.count()).where(stars.c.repository_id == repository_id).scalar_subquery()
    connection.execute(update(repositories).filter_by(id=repository_id).values(star_count=count))
