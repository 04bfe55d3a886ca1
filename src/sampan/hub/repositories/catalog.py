"""Repository listings and search. Results and counts omit repositories hidden from the caller."""

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import Struct
from sqlalchemy import ColumnElement, Connection, case, false, func, or_, select

from sampan.hub.accounts.repository_access import (
    HubRepository,
    match_shared_with,
    match_visible,
    select_repositories,
)
from sampan.hub.accounts.schema import stars
from sampan.hub.accounts.users import Principal
from sampan.hub.automation.schema import build_sources
from sampan.hub.db.rows import has_rows, list_page
from sampan.hub.db.schema import blobs, namespaces, repositories, repository_blobs, tags

PAGE_SIZE = 25
BEST_MATCH = "best"
_NAME = repositories.c.name
_PATH = namespaces.c.name + "/" + _NAME
ORDERINGS: dict[str, tuple[ColumnElement[Any], ...]] = {
    "updated": (repositories.c.updated_ns.desc(),),
    "-updated": (repositories.c.updated_ns,),
    "name": (namespaces.c.name, _NAME),
    "-name": (namespaces.c.name.desc(), _NAME.desc()),
    "stars": (repositories.c.star_count.desc(), repositories.c.pull_count.desc()),
    "pulls": (repositories.c.pull_count.desc(), repositories.c.star_count.desc()),
}


RepositoryPage = tuple[list[HubRepository], int]  # one page and the total count


class LastPush(Struct, frozen=True):
    """The newest tag of a repository."""

    tag: str
    pusher: str | None
    pushed_ns: int


def list_in_namespace(
    connection: Connection,
    caller: Principal,
    namespace: str,
    *,
    words: str = "",
    ordering: str = "updated",
    limit: int = PAGE_SIZE,
    offset: int = 0,
) -> RepositoryPage:
    """Return a page of the namespace's repositories whose name contains `words`, and the count."""
    condition = namespaces.c.name == namespace
    if words:
        condition &= _NAME.contains(words, autoescape=True)
    return _list_visible(
        connection, caller, condition, _make_order(ordering, words), (limit, offset)
    )


def search(
    connection: Connection,
    caller: Principal,
    words: str,
    *,
    ordering: str = BEST_MATCH,
    limit: int = PAGE_SIZE,
    offset: int = 0,
) -> RepositoryPage:
    """Find the repositories that have every word in their name, namespace or short description.

    Ignores letter case and any words after the eighth. Without words, all repositories match.
    """
    condition: ColumnElement[bool] = repositories.c.id.is_not(None)
    for word in words.lower().split()[:8]:
        condition &= or_(
            _PATH.contains(word, autoescape=True),
            func.lower(repositories.c.description).contains(word, autoescape=True),
        )
    return _list_visible(
        connection, caller, condition, _make_order(ordering, words), (limit, offset)
    )


def list_for_account(
    connection: Connection,
    caller: Principal,
    *,
    words: str = "",
    ordering: str = "updated",
    limit: int = PAGE_SIZE,
    offset: int = 0,
) -> RepositoryPage:
    """List the caller's own repositories and those that they have a role in; none if anonymous.

    `words` filters by a substring of the path, ignoring case.
    """
    if caller.account is None:
        return [], 0
    condition = or_(repositories.c.namespace_id == caller.id, match_shared_with(caller.account))
    if words:
        condition &= _PATH.contains(words.lower(), autoescape=True)
    return _list_visible(
        connection, caller, condition, _make_order(ordering, words), (limit, offset)
    )


def list_starred(
    connection: Connection, caller: Principal, *, limit: int = PAGE_SIZE
) -> RepositoryPage:
    """Return the first page of the caller's starred repositories, most recently updated first.

    An anonymous caller has none.
    """
    if caller.id is None:
        return [], 0
    starred_ids = select(stars.c.repository_id).filter_by(account_id=caller.id)
    condition = repositories.c.id.in_(starred_ids)
    return _list_visible(connection, caller, condition, ORDERINGS["updated"], (limit, 0))


def _make_order(ordering: str, words: str) -> Sequence[ColumnElement[Any]]:
    """Return the SQL sort keys for `ordering`.

    BEST_MATCH ranks exact name matches first, then name prefixes, then path prefixes, each by most
    recent push. BEST_MATCH without search words, or an unknown ordering, sorts by the last update.
    """
    term = "-".join(words.lower().split())
    if ordering != BEST_MATCH or not term:
        return ORDERINGS.get(ordering, ORDERINGS["updated"])
    rank = case(
        (("/" + _PATH).endswith(f"/{term}", autoescape=True), 0),
        (_NAME.startswith(term, autoescape=True), 1),
        (_PATH.startswith(term, autoescape=True), 2),
        else_=3,
    )
    pushed = select(func.max(tags.c.pushed_ns)).where(tags.c.repository_id == repositories.c.id)
    return rank, func.coalesce(pushed.scalar_subquery(), 0).desc()


def _list_visible(
    connection: Connection,
    caller: Principal,
    condition: ColumnElement[bool],
    order: Sequence[ColumnElement[Any]],
    window: tuple[int, int],
) -> RepositoryPage:
    """Return the `window` (limit, offset) of matching repositories that the caller may read."""
    query = select_repositories().where(condition, match_visible(caller))
    query = query.order_by(*order, repositories.c.id)
    return list_page(connection, HubRepository, query, *window)


def find_last_pushes(
    connection: Connection, listed_repositories: Iterable[HubRepository]
) -> dict[int, LastPush]:
    """Return each repository's newest tag, excluding cosign tags, by repository ID.

    A repository without such a tag is omitted.
    """
    other = tags.alias()
    newest = (
        select(other.c.name)
        .where(other.c.repository_id == repositories.c.id, ~other.c.name.like("sha256-%"))
        .order_by(other.c.pushed_ns.desc())
        .limit(1)
        .correlate(repositories)
        .scalar_subquery()
    )
    condition = repositories.c.id.in_([repository.id for repository in listed_repositories])
    names = connection.execute(select(repositories.c.id, newest).where(condition))
    keys = [(tags.c.repository_id == key) & (tags.c.name == name) for key, name in names if name]
    rows = connection.execute(select(tags).where(or_(false(), *keys)))
    return {row.repository_id: LastPush(row.name, row.pusher, row.pushed_ns) for row in rows}


def filter_automated(
    connection: Connection, listed_repositories: Iterable[HubRepository]
) -> frozenset[int]:
    """Return the ids of the repositories that are built from a source."""
    ids = [repository.id for repository in listed_repositories]
    linked = select(build_sources.c.repository_id).where(build_sources.c.repository_id.in_(ids))
    return frozenset(connection.scalars(linked))


def count_stored_bytes(
    connection: Connection, listed_repositories: Iterable[HubRepository]
) -> dict[int, int]:
    """Return the size of each repository's blobs by its id, including released blobs; 0 if none."""
    ids = [repository.id for repository in listed_repositories]
    rows = connection.execute(
        select(repository_blobs.c.repository_id, func.sum(blobs.c.size).label("size"))
        .join(blobs, blobs.c.digest == repository_blobs.c.digest)
        .where(repository_blobs.c.repository_id.in_(ids))
        .group_by(repository_blobs.c.repository_id)
    )
    return dict.fromkeys(ids, 0) | {row.repository_id: int(row.size) for row in rows}


def has_starred(connection: Connection, caller: Principal, repository_id: int) -> bool:
    if caller.id is None:
        return False
    condition = (stars.c.account_id == caller.id) & (stars.c.repository_id == repository_id)
    return has_rows(connection, select(stars.c.account_id).where(condition))
