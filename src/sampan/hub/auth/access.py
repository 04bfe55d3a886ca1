"""Registry authorization (v2/access.py) based on tokens and accounts.

A Bearer token's access list is trusted: it is at most five minutes old, and querying the database
for every blob would be slow. A revoked permission therefore remains usable until the token expires.
Basic credentials and tokens that live longer are checked against the database at each request.

Refusals don't reveal whether a repository exists. A token without the action always gets 401 with
the missing scope; Basic credentials get 404 for missing and hidden repositories, and 403 only for
those that the caller may see.
"""

from collections.abc import Sequence

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import Unauthenticated
from sampan.hub.accounts import users
from sampan.hub.accounts.logins import Authenticator
from sampan.hub.accounts.permissions import Right, TokenScope, decide
from sampan.hub.accounts.repository_access import (
    MissingRight,
    RepositoryNotFound,
    filter_visible_paths,
    read_access_context,
)
from sampan.hub.accounts.scopes import (
    ALL,
    CATALOG,
    DELETE,
    PULL,
    PUSH,
    REGISTRY,
    REPOSITORY,
    Grant,
    make_challenge,
)
from sampan.hub.accounts.signing import BadSignedToken, Claims, Signer
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.token_callers import find_caller
from sampan.hub.accounts.users import ANONYMOUS, Principal
from sampan.hub.audit.actors import identify_actor
from sampan.hub.auth.credentials import decode_basic, parse_authorization
from sampan.hub.auth.grants import CreationPolicy, ensure_repository, list_allowed_actions
from sampan.hub.db.engine import HubDatabase
from sampan.hub.v2.access import AuthChallenge, RegistryAction
from sampan.hub.v2.names import canonicalize, split_repository
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent

SERVICE = "sampan-hub"
RIGHT_BY_ACTION: dict[RegistryAction, Right] = {
    "pull": Right.PULL,
    "push": Right.PUSH,
    "delete": Right.DELETE_TAGS,
}
# To request in a scope.
_SCOPE_ACTIONS = {"pull": (PULL,), "push": (PULL, PUSH), "delete": (DELETE,)}
_CATALOG_GRANT = Grant(REGISTRY, CATALOG, (ALL,))
_INSUFFICIENT_SCOPE = "insufficient_scope"
_INVALID_TOKEN = "invalid_token"  # noqa: S105 - an error code


class RegistryAccess(BaseComponent, kw_only=True):
    """Implements RegistryAuthorizer (v2/access.py).

    Challenges point to `public_url`. They use the request's own address if `public_url` is empty or
    the request is for `builder_host`, the only host that the build engine may reach.
    """

    database: HubDatabase
    workers: Workers
    authenticator: Authenticator
    signer: Signer
    creation: CreationPolicy
    public_url: str = ""
    builder_host: str = ""

    async def authenticate(self, request: web.Request) -> str | None:
        """Return the caller's name, or None for an anonymous token.

        Raises AuthChallenge if credentials are missing or invalid, and TooManyAttempts if
        throttled.
        """
        claims, caller = await self._read_credentials(request, ())
        if claims is not None:
            return claims.subject or None
        if caller.account is None:
            raise self._make_challenge(request, ())
        return caller.name

    async def require(
        self, request: web.Request, repository: str, action: RegistryAction
    ) -> str | None:
        """Authorize the action and return the caller's name, or None for an anonymous token.

        Raises AuthChallenge, TooManyAttempts, RepositoryNotFound or MissingRight. The first request
        of a push also creates the repository, which can raise StorageQuotaExceeded or
        PrivateQuotaExceeded.
        """
        requested = Grant(
            REPOSITORY, _get_requested_name(request, repository), _SCOPE_ACTIONS[action]
        )
        claims, caller = await self._read_credentials(request, (requested,))
        if claims is not None:
            if not _is_granted(claims, repository, action):
                is_push = action == "push" or request.method == "HEAD"  # a push starts with HEAD
                reason = (
                    _format_push_hint(request, requested.name, claims.subject) if is_push else ""
                )
                raise self._make_challenge(
                    request, (requested,), error=_INSUFFICIENT_SCOPE, reason=reason
                )
            if claims.needs_recheck:
                await self.database.read(
                    lambda connection: self._authorize(
                        connection, _find_caller(connection, claims), repository, action
                    )
                )
            name = claims.subject or None
        elif caller.account is None:
            raise self._make_challenge(request, (requested,))
        else:
            await self.database.read(self._authorize, caller, repository, action)
            name = caller.name
        if action == "push" and _can_create(request):
            await ensure_repository(self.database, repository, self.creation)
        return name

    async def filter_listable(
        self, request: web.Request, repositories: Sequence[str]
    ) -> frozenset[str]:
        """Return those of `repositories` that the caller may see.

        Raises AuthChallenge for an anonymous caller or a token without the catalog scope.
        """
        claims, caller = await self._read_credentials(request, (_CATALOG_GRANT,))
        if claims is not None:
            if _CATALOG_GRANT not in claims.grants:
                raise self._make_challenge(request, (_CATALOG_GRANT,), error=_INSUFFICIENT_SCOPE)
            caller = await self.database.read(_find_caller, claims)
        if caller.account is None:
            raise self._make_challenge(request, (_CATALOG_GRANT,))
        paths = list(repositories)
        return await self.database.read(filter_visible_paths, caller, paths)

    async def _read_credentials(
        self, request: web.Request, requested: Sequence[Grant]
    ) -> tuple[Claims | None, Principal]:
        """Return (claims, ANONYMOUS) for a Bearer token, or (None, caller) otherwise.

        Also sets the request's audit identity. Raises AuthChallenge or TooManyAttempts.
        """
        try:
            authorization = parse_authorization(request)
            if authorization.scheme == "bearer":
                claims = self.signer.verify_registry_token(authorization.value, SERVICE)
                identify_actor(claims.subject, claims.token_id)
                return claims, ANONYMOUS
            if authorization.scheme == "basic":
                attempt = decode_basic(request, authorization.value)
                caller = await self.workers.run(self.authenticator.authenticate, attempt)
                identify_actor(caller.name, caller.token_id)
                return None, caller
        except TooManyAttempts:
            raise
        except BadSignedToken as error:
            raise self._make_challenge(request, requested, error=_INVALID_TOKEN) from error
        except Unauthenticated as error:
            raise self._make_challenge(request, requested) from error
        return None, ANONYMOUS

    def _authorize(
        self, connection: Connection, caller: Principal, repository: str, action: RegistryAction
    ) -> None:
        """Raise RepositoryNotFound or MissingRight unless the caller may do the action.

        For a missing repository, `list_allowed_actions` decides. MissingRight is raised only if the
        caller may see the repository.
        """
        stored_repository, context = read_access_context(
            connection, caller, *split_repository(repository)
        )
        if stored_repository is None and list_allowed_actions(context, (action,)):
            return
        decision = decide(context, RIGHT_BY_ACTION[action])
        if decision.allowed:
            return
        if decision.hidden or stored_repository is None:
            raise RepositoryNotFound(repository)
        raise MissingRight(repository, RIGHT_BY_ACTION[action])

    def _make_challenge(
        self, request: web.Request, requested: Sequence[Grant], *, error: str = "", reason: str = ""
    ) -> AuthChallenge:
        """Build the error that sends the client to the token endpoint for `requested` scopes."""
        public_url = "" if request.host == self.builder_host else self.public_url
        base = public_url or f"{request.scheme}://{request.host}"
        return AuthChallenge(
            make_challenge(f"{base}/token", SERVICE, requested, error=error, reason=reason)
        )


def _format_push_hint(request: web.Request, name: str, subject: str) -> str:
    """Return the "access denied" reason for a refused push.

    It says that the caller is not logged in or may not push to `name`. For a name without a
    namespace, the usual mistake, it suggests HOST/USER/NAME.
    """
    if not subject:
        return "requested access to the resource is denied: you are not logged in"
    if "/" in name:
        return f"requested access to the resource is denied: this login may not push to {name}"
    host = "".join(
        character for character in request.host if character.isalnum() or character in ".:-[]"
    )
    suggestion = f"{host}/{subject}/{name}"
    return f"requested access to the resource is denied: name your own images {suggestion}"


def _get_requested_name(request: web.Request, repository: str) -> str:
    """Return the repository's name as the client wrote it, since clients compare it."""
    short = repository.removeprefix("library/")
    return short if request.path.startswith(f"/v2/{short}/") else repository


def _can_create(request: web.Request) -> bool:
    """Return whether the request can create a repository: an upload, or a manifest."""
    return request.method == "POST" or (request.method == "PUT" and "/manifests/" in request.path)


def _is_granted(claims: Claims, repository: str, action: RegistryAction) -> bool:
    """Return whether the token grants the action on the repository, comparing canonical names."""
    return any(
        grant.type == REPOSITORY
        and canonicalize(grant.name) == repository
        and action in grant.actions
        for grant in claims.grants
    )


def _find_caller(connection: Connection, claims: Claims) -> Principal:
    """Return the current caller behind a registry token; anonymous if its account is missing.

    A token obtained with an access token is also anonymous if that access token is no longer valid.
    """
    if claims.token_id:
        return find_caller(connection, claims.subject, token_id=claims.token_id) or ANONYMOUS
    account = users.find(connection, claims.subject) if claims.subject else None
    return Principal(account, TokenScope(claims.scope) if claims.scope else None)
