"""Storage of retention rules and immutable-tag patterns.

    repositories.immutable_tags   NULL, or a JSON list of patterns
    repositories.retention        NULL, or a RetentionRule as JSON: overrides the namespace's
    namespaces.retention          the same, for repositories without one

Functions run in the caller's transaction. Every change writes an audit entry.
"""

import time
from collections.abc import Sequence

import msgspec
from sqlalchemy import Connection, insert, select, update

from sampan.errors import Denied
from sampan.hub.accounts.names import OFFICIAL_NAMESPACE
from sampan.hub.accounts.permissions import Level, find_level
from sampan.hub.accounts.repository_access import read_access_context
from sampan.hub.accounts.users import Principal
from sampan.hub.audit.entries import audit_action, audit_repository
from sampan.hub.db.schema import ORGANISATION, namespaces, repositories, tags
from sampan.hub.retention.patterns import matches_any
from sampan.hub.retention.retention import RetentionRule, check_patterns, check_rule

MATCH_ALL = ".*"


def check_namespace_owner(connection: Connection, caller: Principal, namespace: str) -> None:
    """Raise Denied unless the caller owns the account or organisation, or administers the hub.

    An access token needs the admin scope.
    """
    _, context = read_access_context(connection, caller, namespace, "-")  # never a repository name
    if find_level(context)[0] < Level.OWNER:
        raise Denied(f"only owners can set rules for {namespace}")


def parse_immutable(stored: str | None) -> tuple[str, ...]:
    """Decode the stored JSON list of the patterns of immutable tags."""
    return msgspec.json.decode(stored, type=tuple[str, ...]) if stored else ()


def parse_retention(stored: str | None) -> RetentionRule | None:
    return msgspec.json.decode(stored, type=RetentionRule) if stored else None


def read_immutable(connection: Connection, repository_id: int) -> tuple[str, ...]:
    """Return the patterns of the repository's immutable tags."""
    condition = repositories.c.id == repository_id
    return parse_immutable(
        connection.scalar(select(repositories.c.immutable_tags).where(condition))
    )


def set_immutable(connection: Connection, repository_id: int, patterns: Sequence[str]) -> None:
    """Replace the immutable-tag patterns, without duplicates; an empty list makes all mutable.

    Raises BadTagRule or BadTagPattern.
    """
    check_patterns(patterns)
    stored = msgspec.json.encode(list(dict.fromkeys(patterns))).decode() if patterns else None
    condition = repositories.c.id == repository_id
    audit_repository(connection, repository_id, "repo.rules", immutable=" ".join(patterns))
    connection.execute(update(repositories).where(condition).values(immutable_tags=stored))


def list_matching_tags(
    connection: Connection, repository_id: int, patterns: Sequence[str]
) -> list[str]:
    """Return the sorted tags that match any pattern. Raises BadTagRule, BadTagPattern."""
    check_patterns(patterns)
    query = select(tags.c.name).filter_by(repository_id=repository_id).order_by(tags.c.name)
    return [name for name in connection.scalars(query) if matches_any(name, patterns)]


def check_tag_movable(connection: Connection, repository_id: int, name: str, digest: str) -> None:
    """Raise Denied if an immutable tag would move to another digest."""
    condition = (tags.c.repository_id == repository_id) & (tags.c.name == name)
    current_digest = connection.scalar(select(tags.c.digest).where(condition))
    if current_digest not in {None, digest}:
        check_tags_removable(connection, repository_id, [name])


def check_tags_removable(connection: Connection, repository_id: int, names: Sequence[str]) -> None:
    """Raise Denied if one of the tags is immutable."""
    patterns = read_immutable(connection, repository_id)
    for name in names:
        if matches_any(name, patterns):
            raise Denied(f"the tag {name} is immutable in this repository: push under another one")


def read_retention(connection: Connection, repository_id: int) -> RetentionRule | None:
    """Return the repository's own rule, not its namespace's."""
    condition = repositories.c.id == repository_id
    return parse_retention(connection.scalar(select(repositories.c.retention).where(condition)))


def read_namespace_retention(connection: Connection, name: str) -> RetentionRule | None:
    condition = namespaces.c.name == name
    return parse_retention(connection.scalar(select(namespaces.c.retention).where(condition)))


def set_retention(connection: Connection, repository_id: int, rule: RetentionRule | None) -> None:
    """Set the repository's retention rule; None removes it. Raises BadTagRule, BadTagPattern."""
    condition = repositories.c.id == repository_id
    stored = _encode_rule(rule)
    audit_repository(connection, repository_id, "repo.rules", retention=stored or "")
    connection.execute(update(repositories).where(condition).values(retention=stored))


def set_namespace_retention(connection: Connection, name: str, rule: RetentionRule | None) -> bool:
    """Set the namespace's default retention rule; return False if the namespace does not exist.

    `library` is created if needed, so that its rule can be set before the first push. Raises
    BadTagRule or BadTagPattern.
    """
    statement = update(namespaces).filter_by(name=name)
    stored = _encode_rule(rule)
    if not connection.execute(statement.values(retention=stored)).rowcount:
        if name != OFFICIAL_NAMESPACE:
            return False
        connection.execute(
            insert(namespaces).values(
                name=name, kind=ORGANISATION, created_ns=time.time_ns(), retention=stored
            )
        )
    audit_action(connection, "repo.rules", name, retention=stored or "")
    return True


def _encode_rule(rule: RetentionRule | None) -> str | None:
    """Validate a rule and encode it as JSON. Raises BadTagRule, BadTagPattern."""
    return msgspec.json.encode(check_rule(rule)).decode() if rule else None
