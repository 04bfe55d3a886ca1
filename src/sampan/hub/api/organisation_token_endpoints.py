"""Access tokens of an organisation, as Docker Hub has them; for its owners."""

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisation_tokens as tokens
from sampan.hub.accounts.limits import RepositoryLimit, make_limits
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.api import shapes
from sampan.hub.api.calls import ApiCall, Json, parse_time_ns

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


def list_tokens(call: ApiCall, connection: Connection) -> Json:
    part = call.part()
    found, count = tokens.list_tokens(connection, call.own(connection), **part.window)
    return call.page(part, count, map(shapes.describe_organisation_token, found), total=count)


def create_token(call: ApiCall, connection: Connection, given: _New) -> Json:
    """Create an access token of the organisation, and describe it with its secret value."""
    token, value = tokens.create(
        connection,
        call.own(connection),
        label=given.label,
        given=_make_limits(given.resources),
        description=given.description,
        expires_ns=parse_time_ns(given.expires_at or "", "expires_at") or None,
    )
    return shapes.describe_organisation_token(token, value=value)


def get_token(call: ApiCall, connection: Connection) -> Json:
    found = tokens.get(connection, call.own(connection), call.text("uuid"))
    return shapes.describe_organisation_token(found)


def edit_token(call: ApiCall, connection: Connection, given: _Change) -> Json:
    changes = {key: each for key, each in msgspec.structs.asdict(given).items() if each is not None}
    if "resources" in changes:
        changes["limits"] = _make_limits(changes.pop("resources"))
    found = tokens.edit(connection, call.own(connection), call.text("uuid"), **changes)
    return shapes.describe_organisation_token(found)


def remove_token(call: ApiCall, connection: Connection) -> None:
    tokens.remove(connection, call.own(connection), call.text("uuid"))
