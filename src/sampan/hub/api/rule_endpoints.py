"""Endpoints for immutable tags (Docker Hub-compatible) and retention (specific to this hub).

A repository's endpoints require the edit right, and a namespace's endpoints require ownership.
"""

import msgspec
from sqlalchemy import Connection

from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.api.repository_endpoints import get_repository
from sampan.hub.retention import enforcement, rules
from sampan.hub.retention.retention import RetentionRule, check_rule


class _ImmutableBody(msgspec.Struct, frozen=True):
    immutable_tags: bool
    immutable_tags_rules: list[str] = []


class _PatternBody(msgspec.Struct, frozen=True):
    regex: str


def set_immutable(call: ApiCall, connection: Connection, body: _ImmutableBody) -> Json:
    """Set the immutable-tag patterns and return the repository's full object.

    Enabling without patterns protects all tags; disabling removes the patterns.
    """
    patterns = (body.immutable_tags_rules or [rules.MATCH_ALL]) if body.immutable_tags else []
    rules.set_immutable(connection, call.require_right(connection).repository.id, patterns)
    return get_repository(call, connection)


def verify_immutable(call: ApiCall, connection: Connection, body: _PatternBody) -> Json:
    """Return the tags that a pattern matches, as `{"tags": [...]}`."""
    repository = call.require_right(connection).repository
    return {"tags": rules.list_matching_tags(connection, repository.id, [body.regex])}


def get_retention(call: ApiCall, connection: Connection) -> Json:
    """Return `{"retention", "is_inherited"}`: the repository's rule, its namespace's, or None."""
    repository = call.require_right(connection).repository
    explicit = rules.read_retention(connection, repository.id)
    inherited = rules.read_namespace_retention(connection, repository.namespace)
    return {
        "retention": explicit or inherited,
        "is_inherited": explicit is None and inherited is not None,
    }


def set_retention(call: ApiCall, connection: Connection, body: RetentionRule) -> Json | None:
    """Set the repository's rule and return `{"retention": rule}`.

    DELETE removes the rule, so that the namespace's applies, and returns None.
    """
    rule = None if call.request.method == "DELETE" else body
    rules.set_retention(connection, call.require_right(connection).repository.id, rule)
    return {"retention": rule} if rule else None


def preview_retention(call: ApiCall, connection: Connection, body: RetentionRule) -> Json:
    """List the tags that a rule would remove and keep now, without changing anything.

    Returns `{"removed": [name], "kept": [{"name", "kept_by"}]}`. The rule is validated first.
    """
    verdicts = enforcement.preview(
        connection, call.require_right(connection).repository.id, check_rule(body)
    )
    kept = [
        {"name": verdict.tag.name, "kept_by": verdict.kept_by}
        for verdict in verdicts
        if verdict.kept_by
    ]
    return {
        "removed": [verdict.tag.name for verdict in verdicts if not verdict.kept_by],
        "kept": kept,
    }


def get_namespace_retention(call: ApiCall, connection: Connection) -> Json:
    """Return `{"retention": rule}`, with None if the namespace has no rule."""
    name = call.require_namespace_owner(connection, "namespace")
    return {"retention": rules.read_namespace_retention(connection, name)}


def set_namespace_retention(
    call: ApiCall, connection: Connection, body: RetentionRule
) -> Json | None:
    """Set the namespace's rule and return `{"retention": rule}`.

    DELETE removes the rule and returns None.
    """
    rule = None if call.request.method == "DELETE" else body
    rules.set_namespace_retention(
        connection, call.require_namespace_owner(connection, "namespace"), rule
    )
    return {"retention": rule} if rule else None
