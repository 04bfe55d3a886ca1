"""Restriction of access tokens to specific repositories. No I/O.

    yard/app    repo:read      this repository
    yard/*      repo:write     all repositories of the organisation, including new ones

Elsewhere such a token can only read public repositories. It cannot change settings, delete anything
or manage other tokens.
"""

import re
from collections.abc import Iterable, Sequence

import msgspec

from sampan.hub.accounts.names import InvalidField
from sampan.hub.accounts.permissions import TokenScope

MAX_PATHS = 50
MAX_WILDCARDS = 3
_PATH_PATTERN = re.compile(r"[a-z0-9]+(?:[-_.][a-z0-9]+)*/[a-z0-9._/*-]{1,200}")


class RepositoryLimit(msgspec.Struct, frozen=True):
    """A scope for repositories matching `path`: NAMESPACE/NAME, where NAME may contain `*`."""

    path: str
    scope: TokenScope


def make_limits(paths: Sequence[str], scope: TokenScope) -> tuple[RepositoryLimit, ...]:
    """Return one limit per distinct path.

    Raises InvalidField for an invalid path, too many paths, or paths combined with the admin scope.
    """
    if len(paths) > MAX_PATHS:
        raise InvalidField(
            "repositories", f"a token can be limited to at most {MAX_PATHS} repositories"
        )
    if paths and scope is TokenScope.ADMIN:
        raise InvalidField(
            "scope", "a token that is limited to specific repositories can only read or push"
        )
    for path in paths:
        if not _PATH_PATTERN.fullmatch(path) or path.count("*") > MAX_WILDCARDS:
            raise InvalidField("repositories", f"{path!r} isn't NAME/REPOSITORY or NAME/*")
    return tuple(RepositoryLimit(path, scope) for path in dict.fromkeys(paths))


def encode_limits(limits: Sequence[RepositoryLimit]) -> str | None:
    """Encode a token's repository limits as JSON for the database; None if it has none."""
    return msgspec.json.encode(limits).decode() if limits else None


def decode_limits(encoded: str | None) -> tuple[RepositoryLimit, ...]:
    """Decode a token's repository limits from the database's JSON."""
    return msgspec.json.decode(encoded, type=tuple[RepositoryLimit, ...]) if encoded else ()


def find_scope(limits: Iterable[RepositoryLimit], path: str) -> TokenScope:
    """Return the widest scope among the limits that match the path, or PUBLIC_READ."""
    order = list(TokenScope)
    scopes = [limit.scope for limit in limits if _is_match(limit.path, path)]
    return max(scopes, key=order.index, default=TokenScope.PUBLIC_READ)


def find_widest_scope(limits: Iterable[RepositoryLimit]) -> TokenScope:
    """Return the widest scope among the limits. Raises ValueError if there are none."""
    return max((limit.scope for limit in limits), key=list(TokenScope).index)


def make_like_pattern(path: str) -> str:
    """Turn a path with * into a pattern for SQL's LIKE, with a backslash as its escape."""
    return path.replace("\\", "\\\\").replace("_", "\\_").replace("%", "\\%").replace("*", "%")


def _is_match(pattern: str, path: str) -> bool:
    """Return whether a repository's path matches a pattern with `*` wildcards."""
    return bool(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), path))
