"""Repositories and tags: list, search, get, create, change, remove."""

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import teams
from sampan.hub.accounts.permissions import Level, Right
from sampan.hub.accounts.repository_access import VisibleRepository, require_readable
from sampan.hub.api import serializers
from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.exchange import Paging
from sampan.hub.repositories import attachments, catalog, edits, moves, tags
from sampan.hub.retention import rules

_LIST_ORDER = {
    "last_updated": "updated",
    "-last_updated": "-updated",
    "name": "name",
    "-name": "-name",
    "pull_count": "pulls",
    "-pull_count": "pulls",
}
_TAG_ORDER = {"last_updated": "newest", "-last_updated": "oldest", "name": "name", "-name": "-name"}


class _NewRepository(msgspec.Struct, frozen=True):
    name: str = ""
    namespace: str = ""
    description: str = ""
    full_description: str | None = None
    is_private: bool = False


class _ImmutableTagSettings(msgspec.Struct, frozen=True):
    enabled: bool = False
    rules: list[str] = []


class _RepositoryChange(msgspec.Struct, frozen=True):
    name: str | None = None  # not in Docker Hub's API
    namespace: str | None = None  # the new owner; not in Docker Hub's API
    description: str | None = None
    full_description: str | None = None
    is_private: bool | None = None
    immutable_tags: bool | None = None
    immutable_tags_rules: list[str] | str = []
    immutable_tags_settings: _ImmutableTagSettings | None = None

    @property
    def immutable_patterns(self) -> list[str] | None:
        """The patterns of immutable tags, from the newer or else the older fields.

        None means unchanged and [] disabled. Empty patterns are dropped; if none remain while
        enabled, the result is [MATCH_ALL].
        """
        if self.immutable_tags_settings is not None:
            enabled = self.immutable_tags_settings.enabled
            patterns = self.immutable_tags_settings.rules
        elif self.immutable_tags is not None:
            legacy_rules = self.immutable_tags_rules
            enabled = self.immutable_tags
            patterns = legacy_rules.split(",") if isinstance(legacy_rules, str) else legacy_rules
        else:
            return None
        return (
            ([pattern for pattern in patterns if pattern] or [rules.MATCH_ALL]) if enabled else []
        )


class _Privacy(msgspec.Struct, frozen=True):
    is_private: bool


def list_repositories(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the namespace's repositories that the caller may see, with their sizes.

    `?name=` filters and `?ordering=` sorts; a missing or unknown ordering means `last_updated`.
    """
    paging = call.parse_paging()
    ordering = _LIST_ORDER.get(call.query("ordering"), "updated")
    namespace = call.get_path_param("namespace")
    name = call.query("name")
    repositories, count = catalog.list_in_namespace(
        connection, call.caller, namespace, words=name, ordering=ordering, **paging.limit_offset
    )
    sizes = catalog.count_stored_bytes(connection, repositories)
    rows = [
        serializers.describe_listed_repository(repository, storage_size=sizes[repository.id])
        for repository in repositories
    ]
    return call.page(paging, count, rows)


def create_repository(call: ApiCall, connection: Connection, body: _NewRepository) -> Json:
    """Create a repository and return its full object.

    The namespace comes from the path, or else the body, or else is the caller's.
    """
    repository = edits.create(
        connection,
        call.caller,
        call.request.match_info.get("namespace") or body.namespace or call.caller.name,
        body.name,
        is_private=body.is_private,
        description=body.description,
        full_description=body.full_description or "",
        quotas=call.services.quotas,
    )
    visible = require_readable(connection, call.caller, repository.namespace, repository.name)
    return _describe(call, connection, visible)


def get_repository(call: ApiCall, connection: Connection) -> Json:
    """Return the repository's full object. Raises RepositoryNotFound if it is missing or hidden."""
    return _describe(call, connection, call.require_readable(connection))


def _describe(call: ApiCall, connection: Connection, visible: VisibleRepository) -> Json:
    """Return the repository's full object, with the caller's permissions."""
    repository = visible.repository
    level = visible.level
    size = catalog.count_stored_bytes(connection, [repository])[repository.id]
    immutable = rules.read_immutable(connection, repository.id)
    return {
        **serializers.describe_listed_repository(repository, storage_size=size),
        "user": repository.namespace,
        "full_description": repository.full_description or None,
        "is_automated": bool(catalog.filter_automated(connection, [repository])),
        "can_edit": level >= Level.ADMIN,
        "collaborator_count": len(teams.list_collaborators(connection, repository.id)),
        "affiliation": "owner" if level is Level.OWNER else None,
        "hub_user": repository.namespace,
        "has_starred": catalog.has_starred(connection, call.caller, repository.id),
        "permissions": {
            "read": level >= Level.READ,
            "write": level >= Level.WRITE,
            "admin": level >= Level.ADMIN,
        },
        "immutable_tags_settings": {"enabled": bool(immutable), "rules": immutable},
    }


def edit_repository(call: ApiCall, connection: Connection, body: _RepositoryChange) -> Json:
    """Rename, transfer and update the repository as requested, and return its full object.

    Updates the descriptions, visibility and immutable tags; omitted fields are unchanged. Requires
    the edit right.
    """
    path = call.repository
    quotas = call.services.quotas
    if body.name is not None:
        moves.rename(connection, call.caller, *path, to=body.name)
    if body.namespace is not None:
        moves.transfer(connection, call.caller, *path, to=body.namespace, quotas=quotas)
    repository = call.require_right(connection).repository
    edits.edit(
        connection,
        repository,
        description=body.description,
        full_description=body.full_description,
        is_private=body.is_private,
        quotas=quotas,
    )
    if body.immutable_patterns is not None:
        rules.set_immutable(connection, repository.id, body.immutable_patterns)
    return get_repository(call, connection)


def set_privacy(call: ApiCall, connection: Connection, body: _Privacy) -> Json:
    """Make the repository private or public, and return `{}`. Requires the edit right."""
    repository = call.require_right(connection).repository
    edits.edit(connection, repository, is_private=body.is_private, quotas=call.services.quotas)
    return {}


async def remove_repository(call: ApiCall) -> Json:
    """Delete the repository and its unfinished uploads, and return `{}`.

    Blobs are left to garbage collection.
    """
    call.require_account()
    uploads = await call.write(edits.remove, call.caller, *call.repository)
    await call.services.remove_uploads(uploads)
    return {}


def set_star(call: ApiCall, connection: Connection) -> None:
    """Star the repository, or remove the star if the method is DELETE."""
    edits.set_star(
        connection, call.caller, *call.repository, starred=call.request.method != "DELETE"
    )


def list_tags(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of a readable repository's tags, with their attached artifacts.

    `?name=` filters and `?ordering=` sorts; a missing or unknown ordering means newest first.
    """
    paging = call.parse_paging()
    repository = call.require_readable(connection).repository
    ordering = _TAG_ORDER.get(call.query("ordering"), "newest")
    listed_tags, count = tags.list_tags(
        connection, repository.id, name=call.query("name"), ordering=ordering, **paging.limit_offset
    )
    attachments_by_tag = attachments.list_for_tags(connection, repository.id, listed_tags)
    rows = [
        serializers.describe_tag(repository, tag, attachments_by_tag[tag.name])
        for tag in listed_tags
    ]
    return call.page(paging, count, rows)


def get_tag(call: ApiCall, connection: Connection) -> Json:
    """Describe the path's tag with its platforms and attached artifacts. Requires read access."""
    repository = call.require_readable(connection).repository
    tag = tags.get_tag(connection, repository.id, repository.path, call.get_path_param("tag"))
    attachments_by_tag = attachments.list_for_tags(connection, repository.id, [tag])
    return serializers.describe_tag(repository, tag, attachments_by_tag[tag.name])


def remove_tag(call: ApiCall, connection: Connection) -> None:
    """Remove the path's tag with `edits.remove_tags`. Requires the right to delete tags."""
    repository = call.require_right(connection, Right.DELETE_TAGS).repository
    services = call.services
    edits.remove_tags(
        connection, repository, [call.get_path_param("tag")], services.quotas, services.disk_space
    )


def search_repositories(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the repositories that match `?query=` and that the caller may see."""
    paging = call.parse_paging()
    repositories, count = catalog.search(
        connection, call.caller, call.query("query"), **paging.limit_offset
    )
    automated_ids = catalog.filter_automated(connection, repositories)
    rows = [
        serializers.describe_search_result(repository, automated=repository.id in automated_ids)
        for repository in repositories
    ]
    return call.page(paging, count, rows)


def search_index(call: ApiCall, connection: Connection) -> Json:
    """Serve `docker search`: the first `n` (default 25) visible matches for `q`, in the v1 format.

    Raises InvalidArgument unless `n` is from 1 to 100.
    """
    limit = call.query("n", "25")
    if not (limit.isdecimal() and len(limit) <= 3 and 1 <= int(limit) <= 100):
        raise InvalidArgument("n must be a number from 1 to 100")
    repositories, count = catalog.search(connection, call.caller, call.query("q"), limit=int(limit))
    automated_ids = catalog.filter_automated(connection, repositories)
    rows = [
        serializers.describe_v1_search_result(repository, automated=repository.id in automated_ids)
        for repository in repositories
    ]
    return {
        "num_results": count,
        "num_pages": Paging(1, int(limit), count).last,
        "page": 1,
        "page_size": int(limit),
        "query": call.query("q"),
        "results": rows,
    }
