"""Rules for tags: immutable ones as Docker Hub has them, retention in a shape of this hub."""

from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.accounts.repository_access import require_readable
from sampan.hub.api.calls import ApiCall, answer, answer_empty
from sampan.hub.api.repository_endpoints import read_details
from sampan.hub.tidying import rules, tidier
from sampan.hub.tidying.retention import Retention, check


class _Immutable(msgspec.Struct, frozen=True):
    immutable_tags: bool
    immutable_tags_rules: list[str] = []


class _Pattern(msgspec.Struct, frozen=True):
    regex: str


async def set_immutable(call: ApiCall, given: _Immutable) -> web.Response:
    """Set the patterns of the repository's immutable tags, and answer with the repository."""

    def work(connection: Connection) -> dict[str, object]:
        found = call.demand(connection).repository
        patterns = given.immutable_tags_rules or [rules.EVERY]
        rules.set_immutable(connection, found.id, patterns if given.immutable_tags else [])
        return read_details(
            connection, call, require_readable(connection, call.caller, found.namespace, found.name)
        )

    return answer(await call.write(work))


async def verify_immutable(call: ApiCall, given: _Pattern) -> web.Response:
    """List the tags that a pattern matches."""
    names = await call.read(
        lambda connection: rules.list_fitting(
            connection, call.demand(connection).repository.id, [given.regex]
        )
    )
    return answer({"tags": names})


async def get_retention(call: ApiCall) -> web.Response:
    """Answer with the repository's tag retention rule, or else with its namespace's."""

    def work(connection: Connection) -> dict[str, Any]:
        found = call.demand(connection).repository
        own = rules.read_retention(connection, found.id)
        inherited = rules.read_namespace_retention(connection, found.namespace)
        return {
            "retention": own or inherited,
            "is_inherited": own is None and inherited is not None,
        }

    return answer(await call.read(work))


async def set_retention(call: ApiCall, given: Retention) -> web.Response:
    """Set the repository's rule; DELETE removes it, so that the namespace's applies."""
    rule = None if call.request.method == "DELETE" else given
    await call.write(
        lambda connection: rules.set_retention(
            connection, call.demand(connection).repository.id, rule
        )
    )
    return answer({"retention": rule}) if rule else answer_empty()


async def preview_retention(call: ApiCall, given: Retention) -> web.Response:
    """List the tags that a rule would remove and keep now, without changing anything."""
    rule = check(given)
    found = await call.read(
        lambda connection: tidier.preview(connection, call.demand(connection).repository.id, rule)
    )
    kept = [{"name": each.tag.name, "kept_by": each.kept_by} for each in found if each.kept_by]
    return answer({"removed": [each.tag.name for each in found if not each.kept_by], "kept": kept})


async def get_namespace_retention(call: ApiCall) -> web.Response:
    call.account()
    name = call.text("namespace")

    def work(connection: Connection) -> Retention | None:
        rules.check_governs(connection, call.caller, name)
        return rules.read_namespace_retention(connection, name)

    return answer({"retention": await call.read(work)})


async def set_namespace_retention(call: ApiCall, given: Retention) -> web.Response:
    """Set the namespace's tag retention rule, or remove it if the method is DELETE."""
    call.account()
    name = call.text("namespace")
    rule = None if call.request.method == "DELETE" else given

    def work(connection: Connection) -> None:
        rules.check_governs(connection, call.caller, name)
        rules.set_namespace_retention(connection, name, rule)

    await call.write(work)
    return answer({"retention": rule}) if rule else answer_empty()
