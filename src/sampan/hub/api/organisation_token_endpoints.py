"""Docker Hub-compatible endpoints for organisation access tokens. Owners only."""

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts import organisation_tokens as tokens
from sampan.hub.accounts.limits import RepositoryLimit, make_limits
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.api import serializers
from sampan.hub.api.calls import ApiCall, Json, parse_time_ns

PULL_SCOPE = "scope-image-pull"
PUSH_SCOPE = "scope-image-push"
ALL_PUBLIC_PATH = "*/*/public"  # readable by every token


class _Resource(msgspec.Struct, frozen=True):
    type: str
    path: str
    scopes: list[str]


class _NewToken(msgspec.Struct, frozen=True):
    label: str
    resources: list[_Resource]
    description: str = ""
    expires_at: str | None = None


class _TokenChange(msgspec.Struct, frozen=True):
    label: str | None = None
    description: str | None = None
    is_active: bool | None = None
    resources: list[_Resource] | None = None


def _make_limits(resources: list[_Resource]) -> list[RepositoryLimit]:
    """Convert Docker Hub token resources to repository limits, skipping ALL_PUBLIC_PATH.

    The push scope gives write access, otherwise read. Raises InvalidArgument for an unsupported
    type or scope, or an invalid path.
    """
    limits: list[RepositoryLimit] = []
    for resource in resources:
        if (
            resource.type != "TYPE_REPO"
            or not resource.scopes
            or not set(resource.scopes) <= {PULL_SCOPE, PUSH_SCOPE}
        ):
            raise InvalidArgument(
                f"resources have the type TYPE_REPO and scopes {PULL_SCOPE}, {PUSH_SCOPE}"
            )
        if resource.path != ALL_PUBLIC_PATH:
            limits += make_limits(
                [resource.path],
                TokenScope.WRITE if PUSH_SCOPE in resource.scopes else TokenScope.READ,
            )
    return limits


def list_tokens(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the organisation's tokens, newest first; `total` repeats `count`."""
    paging = call.parse_paging()
    listed_tokens, count = tokens.list_tokens(
        connection, call.require_ownership(connection), **paging.limit_offset
    )
    return call.page(
        paging, count, map(serializers.describe_organisation_token, listed_tokens), total=count
    )


def create_token(call: ApiCall, connection: Connection, body: _NewToken) -> Json:
    """Create an access token of the organisation, and describe it with its secret value."""
    token, value = tokens.create(
        connection,
        call.require_ownership(connection),
        label=body.label,
        token_limits=_make_limits(body.resources),
        description=body.description,
        expires_ns=parse_time_ns(body.expires_at or "", "expires_at") or None,
    )
    return serializers.describe_organisation_token(token, value=value)


def get_token(call: ApiCall, connection: Connection) -> Json:
    """Describe the path's token without its secret. Raises TokenNotFound."""
    token = tokens.get(connection, call.require_ownership(connection), call.get_path_param("uuid"))
    return serializers.describe_organisation_token(token)


def edit_token(call: ApiCall, connection: Connection, body: _TokenChange) -> Json:
    """Change the given fields and describe the token; `resources` replaces all its limits."""
    changes = {
        key: value for key, value in msgspec.structs.asdict(body).items() if value is not None
    }
    if "resources" in changes:
        changes["limits"] = _make_limits(changes.pop("resources"))
    token = tokens.edit(
        connection, call.require_ownership(connection), call.get_path_param("uuid"), **changes
    )
    return serializers.describe_organisation_token(token)


def remove_token(call: ApiCall, connection: Connection) -> None:
    """Delete the path's token and write an audit entry. Raises TokenNotFound."""
    tokens.remove(connection, call.require_ownership(connection), call.get_path_param("uuid"))
