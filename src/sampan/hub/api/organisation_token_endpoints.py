"""Access tokens of an organisation, as Docker Hub has them; for its owners."""

from typing import Any

import msgspec
from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisation_tokens as tokens
from sampan.hub.accounts.limits import RepositoryLimit, make_limits
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, answer, answer_empty, parse_time_ns
from sampan.hub.api.organisation_endpoints import change

PULL, PUSH = "scope-image-pull", "scope-image-push"
EVERY_PUBLIC = "*/*/public"  # readable by every token


class _Resource(msgspec.Struct, frozen=True):
    type: str
    path: str
    scopes: list[str]


class _New(msgspec.Struct, frozen=True):
    label: str
    resources: list[_Resource]
    description: str = ""
    expires_at: str | None = None


class _Change(msgspec.Struct, frozen=True):
    label: str | None = None
    description: str | None = None
    is_active: bool | None = None
    resources: list[_Resource] | None = None


def _make_limits(resources: list[_Resource]) -> list[RepositoryLimit]:
    """Raises InvalidArgument."""
    found: list[RepositoryLimit] = []
    for each in resources:
        if each.type != "TYPE_REPO" or not each.scopes or not set(each.scopes) <= {PULL, PUSH}:
            raise InvalidArgument(f"resources have the type TYPE_REPO and scopes {PULL}, {PUSH}")
        if each.path != EVERY_PUBLIC:
            found += make_limits(
                [each.path], TokenScope.WRITE if PUSH in each.scopes else TokenScope.READ
            )
    return found


async def list_tokens(call: ApiCall) -> web.Response:
    """Answer with a page of the organisation's access tokens."""
    part = call.part()
    found, count = await change(
        call,
        lambda connection, org: tokens.list_tokens(
            connection, org, limit=part.size, offset=part.offset
        ),
    )
    return call.page(part, count, list(map(shapes.describe_organisation_token, found)), total=count)


async def create_token(call: ApiCall, given: _New) -> web.Response:
    """Create an access token of the organisation, and answer with it and its secret value."""
    expires_ns = parse_time_ns(given.expires_at or "", "expires_at") or None
    token, value = await change(
        call,
        lambda connection, org: tokens.create(
            connection,
            org,
            label=given.label,
            given=_make_limits(given.resources),
            description=given.description,
            expires_ns=expires_ns,
        ),
    )
    return answer(shapes.describe_organisation_token(token, value=value), 201)


async def get_token(call: ApiCall) -> web.Response:
    """Answer with one access token of the organisation, without its secret value."""
    found = await change(
        call, lambda connection, org: tokens.get(connection, org, call.text("uuid"))
    )
    return answer(shapes.describe_organisation_token(found))


async def edit_token(call: ApiCall, given: _Change) -> web.Response:
    changes: dict[str, Any] = {
        name: getattr(given, name)
        for name in ("label", "description", "is_active")
        if getattr(given, name) is not None
    }
    if given.resources is not None:
        changes["limits"] = _make_limits(given.resources)
    found = await change(
        call, lambda connection, org: tokens.edit(connection, org, call.text("uuid"), **changes)
    )
    return answer(shapes.describe_organisation_token(found))


async def remove_token(call: ApiCall) -> web.Response:
    await change(call, lambda connection, org: tokens.remove(connection, org, call.text("uuid")))
    return answer_empty()
