"""Docker's token scopes: `repository:team/app:pull,push`, `registry:catalog:*`. Pure.

A malformed scope is ignored, as by Docker's token servers. The client receives a token without that
scope, and the registry rejects the operation. Actions of the registry are pull, push, delete; `*`
stands for all three.
"""

from collections.abc import Iterable

from msgspec import Struct

PULL = "pull"
PUSH = "push"
DELETE = "delete"
ALL = "*"
ACTIONS = (PULL, PUSH, DELETE)
REPOSITORY = "repository"
REGISTRY = "registry"
CATALOG = "catalog"
MAX_SCOPES = 20  # one for the repository, the rest for blob mount sources
MAX_NAME_LENGTH = 255


class Grant(Struct, frozen=True):
    """One entry of a token's access list, or of a request for one."""

    type: str
    name: str
    actions: tuple[str, ...]


def parse_scopes(values: Iterable[str]) -> tuple[Grant, ...]:
    """Parse repeated `scope` parameters, each of which may hold several scopes.

    Only the first MAX_SCOPES scopes are read. Scopes for one resource are merged, with sorted
    actions; a scope without a supported action is dropped.
    """
    requested: dict[tuple[str, str], set[str]] = {}
    for scope in " ".join(values).split()[:MAX_SCOPES]:
        kind, _, rest = scope.partition(":")
        name, _, actions = rest.rpartition(":")  # a name may hold a port: host:5000/app
        kind = kind.partition("(")[0]  # repository(plugin): the resource class is ignored
        if kind in {REPOSITORY, REGISTRY} and name and len(name) <= MAX_NAME_LENGTH:
            requested.setdefault((kind, name), set()).update(_parse_actions(kind, actions))
    return tuple(
        Grant(kind, name, tuple(sorted(actions)))
        for (kind, name), actions in requested.items()
        if actions
    )


def _parse_actions(kind: str, actions: str) -> set[str]:
    """Return the supported actions in a comma-separated list, expanding `*` for a repository.

    For the registry, `*` is the only supported action.
    """
    requested = set(actions.split(","))
    if kind == REGISTRY:
        return requested & {ALL}
    return set(ACTIONS) if ALL in requested else requested & set(ACTIONS)


def make_challenge(
    realm: str, service: str, grants: Iterable[Grant], *, error: str = "", reason: str = ""
) -> str:
    """Make a Bearer challenge for WWW-Authenticate, omitting an empty scope, error or reason.

    `reason` becomes `error_description`, which Docker's clients print. Names must have been
    checked: nothing is escaped.
    """
    parts = [f'realm="{realm}"', f'service="{service}"']
    scopes = [f"{grant.type}:{grant.name}:{','.join(grant.actions)}" for grant in grants]
    if scopes:
        parts.append(f'scope="{" ".join(scopes)}"')
    if error:
        parts.append(f'error="{error}"')
    if reason:
        parts.append(f'error_description="{reason}"')
    return "Bearer " + ",".join(parts)
