"""Repositories and tags: list, search, get, create, change, remove."""

from collections.abc import Callable
from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import teams
from sampan.hub.accounts.repository_access import Seen, require_readable
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, answer, answer_empty
from sampan.hub.exchange import Paging
from sampan.hub.repositories import attachments, catalog, edits, moves, tags
from sampan.hub.tidying import rules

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


class _Settings(msgspec.Struct, frozen=True):
    enabled: bool = False
    rules: list[str] = []


class _Change(msgspec.Struct, frozen=True):
    name: str | None = None  # beyond Docker Hub
    namespace: str | None = None  # its new owner; beyond Docker Hub
    description: str | None = None
    full_description: str | None = None
    is_private: bool | None = None
    immutable_tags: bool | None = None
    immutable_tags_rules: list[str] | str = []
    immutable_tags_settings: _Settings | None = None

    @property
    def immutable(self) -> list[str] | None:
        """The patterns of immutable tags, from the older or newer fields; None: unchanged."""
        if self.immutable_tags_settings is not None:
            on, given = self.immutable_tags_settings.enabled, self.immutable_tags_settings.rules
        elif self.immutable_tags is not None:
            said = self.immutable_tags_rules
            on, given = self.immutable_tags, said.split(",") if isinstance(said, str) else said
        else:
            return None
        return ([each for each in given if each] or [rules.EVERY]) if on else []


class _Privacy(msgspec.Struct, frozen=True):
    is_private: bool


async def list_repositories(call: ApiCall) -> web.Response:
    namespace, part = call.text("namespace"), call.part()

    def work(connection: Connection) -> tuple[list[dict[str, Any]], int]:
        found = catalog.list_in_namespace(
            connection,
            call.caller,
            namespace,
            name=call.query("name"),
            ordering=_LIST_ORDER.get(call.query("ordering"), "updated"),
            limit=part.size,
            offset=part.offset,
        )
        sizes = catalog.count_stored_bytes(connection, found.repositories)
        rows = [
            shapes.describe_listed_repository(each, storage_size=sizes[each.id])
            for each in found.repositories
        ]
        return rows, found.count

    rows, count = await call.read(work)
    return call.page(part, count, rows)


async def create_repository(call: ApiCall, given: _NewRepository) -> web.Response:
    namespace = call.request.match_info.get("namespace") or given.namespace
    account = call.account()

    def work(connection: Connection) -> dict[str, object]:
        made = edits.create(
            connection,
            call.caller,
            namespace or account.name,
            given.name,
            is_private=given.is_private,
            description=given.description,
            full_description=given.full_description or "",
            plan=call.services.plan,
        )
        return read_details(
            connection, call, require_readable(connection, call.caller, made.namespace, made.name)
        )

    return answer(await call.write(work), 201)


async def get_repository(call: ApiCall) -> web.Response:
    def work(connection: Connection) -> dict[str, object]:
        return read_details(connection, call, call.see(connection))

    shape = await call.read(work)
    return answer_empty(200) if call.request.method == "HEAD" else answer(shape)


def read_details(connection: Connection, call: ApiCall, seen: Seen) -> dict[str, object]:
    """Return the repository's full API object, with its collaborator count, size and rules."""
    repository_id, mine = seen.repository.id, [seen.repository]
    return shapes.describe_repository(
        seen,
        collaborators=len(teams.list_collaborators(connection, repository_id)),
        starred=catalog.has_starred(connection, call.caller, repository_id),
        storage_size=catalog.count_stored_bytes(connection, mine)[repository_id],
        automated=bool(catalog.filter_automated(connection, mine)),
        immutable=rules.read_immutable(connection, repository_id),
    )


async def edit_repository(call: ApiCall, given: _Change) -> web.Response:
    call.account()

    def work(connection: Connection) -> dict[str, object]:
        path = call.repository
        if given.name is not None:
            moves.rename(connection, call.caller, *path, to=given.name)
        if given.namespace is not None:
            to, plan = given.namespace, call.services.plan
            moves.transfer(connection, call.caller, *path, to=to, plan=plan)
        edits.edit(
            connection,
            call.caller,
            *call.repository,
            description=given.description,
            full_description=given.full_description,
            is_private=given.is_private,
            plan=call.services.plan,
        )
        if given.immutable is not None:
            found = call.see(connection).repository
            rules.set_immutable(connection, found.id, given.immutable)
        return read_details(connection, call, call.see(connection))

    return answer(await call.write(work))


async def set_privacy(call: ApiCall, given: _Privacy) -> web.Response:
    """Make the repository private or public."""
    call.account()
    await call.write(
        lambda connection: edits.edit(
            connection,
            call.caller,
            *call.repository,
            is_private=given.is_private,
            plan=call.services.plan,
        )
    )
    return answer({})


async def remove_repository(call: ApiCall) -> web.Response:
    call.account()
    uploads = await call.write(
        lambda connection: edits.remove(connection, call.caller, *call.repository)
    )
    await call.services.drop_uploads(uploads)
    return answer({}, 202)


async def set_star(call: ApiCall) -> web.Response:
    """Star the repository for the caller, or remove the star if the method is DELETE."""
    on = call.request.method != "DELETE"
    await call.write(
        lambda connection: edits.set_star(connection, call.caller, *call.repository, on=on)
    )
    return answer_empty()


async def list_tags(call: ApiCall) -> web.Response:
    part = call.part()

    def work(connection: Connection) -> tuple[list[dict[str, object]], int]:
        repository = call.see(connection).repository
        found, count = tags.list_tags(
            connection,
            repository.id,
            name=call.query("name"),
            ordering=_TAG_ORDER.get(call.query("ordering"), "newest"),
            limit=part.size,
            offset=part.offset,
        )
        beside = attachments.list_for_tags(connection, repository.id, found)
        return [shapes.describe_tag(repository, tag, beside[tag.name]) for tag in found], count

    rows, count = await call.read(work)
    if call.request.method == "HEAD":
        return answer_empty(200)
    return call.page(part, count, rows)


async def get_tag(call: ApiCall) -> web.Response:
    def work(connection: Connection) -> dict[str, object]:
        repository = call.see(connection).repository
        tag = tags.get_tag(connection, repository.id, repository.path, call.text("tag"))
        beside = attachments.list_for_tags(connection, repository.id, [tag])
        return shapes.describe_tag(repository, tag, beside[tag.name])

    shape = await call.read(work)
    return answer_empty(200) if call.request.method == "HEAD" else answer(shape)


async def remove_tag(call: ApiCall) -> web.Response:
    call.account()
    short = call.services.room.is_short()
    await call.write(
        lambda connection: edits.remove_tag(
            connection,
            call.caller,
            *call.repository,
            call.text("tag"),
            plan=call.services.plan,
            disk_is_short=short,
        )
    )
    return answer_empty()


async def search_repositories(call: ApiCall) -> web.Response:
    part = call.part()
    rows, count = await _search(call, call.query("query"), shapes.describe_search_result, part)
    return call.page(part, count, rows)


async def _search(
    call: ApiCall, words: str, shape: Callable[..., dict[str, Any]], part: Paging
) -> tuple[list[dict[str, Any]], int]:
    """Return a page of matching repositories, each formatted by `shape`, and their total count."""

    def work(connection: Connection) -> tuple[list[dict[str, Any]], int]:
        found = catalog.search(connection, call.caller, words, limit=part.size, offset=part.offset)
        linked = catalog.filter_automated(connection, found.repositories)
        return [
            shape(each, automated=each.id in linked) for each in found.repositories
        ], found.count

    return await call.read(work)


async def search_index(call: ApiCall) -> web.Response:
    """Answer `docker search`."""
    asked = call.query("n", "25")
    if not (asked.isdecimal() and len(asked) <= 3 and 1 <= int(asked) <= 100):
        raise InvalidArgument("n is a number from 1 to 100")
    rows, count = await _search(
        call, call.query("q"), shapes.describe_v1_search_result, Paging(1, int(asked))
    )
    return answer(
        {
            "num_results": count,
            "num_pages": max(1, -(-count // int(asked))),
            "page": 1,
            "page_size": int(asked),
            "query": call.query("q"),
            "results": rows,
        }
    )
