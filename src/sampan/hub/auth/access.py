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
    read_standing,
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
from sampan.hub.accounts.users import NOBODY, Principal
from sampan.hub.audit.senders import identify
from sampan.hub.auth.credentials import decode_basic, parse_authorization
from sampan.hub.auth.grants import Creation, ensure_repository, list_allowed_actions
from sampan.hub.db.engine import HubDatabase
from sampan.hub.v2.access import Action, Challenged
from sampan.hub.v2.names import canonicalize, split
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import Collaborator

SERVICE = "sampan-hub"
RIGHT: dict[Action, Right] = {
    "pull": Right.PULL,
    "push": Right.PUSH,
    "delete": Right.DELETE_TAGS,
}
_ASKED = {"pull": (PULL,), "push": (PULL, PUSH), "delete": (DELETE,)}  # to request in a scope
_CATALOG = Grant(REGISTRY, CATALOG, (ALL,))
_MISSING = "insufficient_scope"
_INVALID = "invalid_token"


class RegistryAccess(Collaborator, kw_only=True):
    """Implements RegistryAuthorizer (v2/access.py).

    Challenges point to `public_url`. They use the request's own address if `public_url` is empty or
    the request is for `inner`, the only host that the build engine may reach.
    """

    database: HubDatabase
    workers: Workers
    logins: Authenticator
    signer: Signer
    creation: Creation
    public_url: str = ""
    inner: str = ""

    async def authenticate(self, request: web.Request) -> str | None:
        """Return the caller's name, or None for an anonymous token.

        Raises Challenged if credentials are missing or invalid, and TooManyAttempts if throttled.
        """
        claims, caller = await self._read_credentials(request, ())
        if claims is not None:
            return claims.subject or None
        if caller.account is None:
            raise self._challenge(request, ())
        return caller.name

    async def require(self, request: web.Request, repository: str, action: Action) -> str | None:
        """Authorize the action and return the caller's name, or None if anonymous.

        Raises Challenged, TooManyAttempts, RepositoryNotFound or MissingRight. The first request of
        a push also creates the repository, which can raise StorageFull or PrivateFull.
        """
        asked = Grant(REPOSITORY, _spell_as_asked(request, repository), _ASKED[action])
        claims, caller = await self._read_credentials(request, (asked,))
        if claims is not None:
            if not _is_granted(claims, repository, action):
                is_push = action == "push" or request.method == "HEAD"  # a push starts with HEAD
                reason = _advise(request, asked.name, claims.subject) if is_push else ""
                raise self._challenge(request, (asked,), error=_MISSING, reason=reason)
            if claims.anew:
                await self.database.read(
                    lambda connection: self._decide(
                        connection, _find_caller(connection, claims), repository, action
                    )
                )
            name = claims.subject or None
        elif caller.account is None:
            raise self._challenge(request, (asked,))
        else:
            await self.database.read(self._decide, caller, repository, action)
            name = caller.name
        if action == "push" and _can_create(request):
            await ensure_repository(self.database, repository, self.creation)
        return name

    async def may_list(self, request: web.Request, repositories: Sequence[str]) -> frozenset[str]:
        """Return the repositories that the caller may see; challenge an anonymous caller."""
        claims, caller = await self._read_credentials(request, (_CATALOG,))
        if claims is not None:
            if _CATALOG not in claims.grants:
                raise self._challenge(request, (_CATALOG,), error=_MISSING)
            caller = await self.database.read(_find_caller, claims)
        if caller.account is None:
            raise self._challenge(request, (_CATALOG,))
        wanted = list(repositories)
        return await self.database.read(filter_visible_paths, caller, wanted)

    async def _read_credentials(
        self, request: web.Request, asked: Sequence[Grant]
    ) -> tuple[Claims | None, Principal]:
        """Return (claims, NOBODY) for a Bearer token, or (None, caller) otherwise.

        Also sets the request's audit identity. Raises Challenged or TooManyAttempts.
        """
        try:
            given = parse_authorization(request)
            if given.scheme == "bearer":
                claims = self.signer.check_registry(given.value, SERVICE)
                identify(claims.subject, claims.token_id)
                return claims, NOBODY
            if given.scheme == "basic":
                attempt = decode_basic(request, given.value)
                caller = await self.workers.run(self.logins.check, attempt)
                identify(caller.name, caller.token_id)
                return None, caller
        except TooManyAttempts:
            raise
        except BadSignedToken as error:
            raise self._challenge(request, asked, error=_INVALID) from error
        except Unauthenticated as error:
            raise self._challenge(request, asked) from error
        return None, NOBODY

    def _decide(
        self, connection: Connection, caller: Principal, repository: str, action: Action
    ) -> None:
        """Raise RepositoryNotFound or MissingRight unless the caller may do the action."""
        stored_repository, facts = read_standing(connection, caller, *split(repository))
        if stored_repository is None and list_allowed_actions(facts, (action,)):
            return
        decision = decide(facts, RIGHT[action])
        if decision.allowed:
            return
        if decision.hidden or stored_repository is None:
            raise RepositoryNotFound(repository)
        raise MissingRight(repository, RIGHT[action])

    def _challenge(
        self, request: web.Request, asked: Sequence[Grant], *, error: str = "", reason: str = ""
    ) -> Challenged:
        """Build the error that sends the client to the token endpoint for the `requested` scopes."""
        fixed = "" if request.host == self.inner else self.public_url
        base = fixed or f"{request.scheme}://{request.host}"
        return Challenged(
            make_challenge(f"{base}/token", SERVICE, asked, error=error, reason=reason)
        )


def _advise(request: web.Request, name: str, subject: str) -> str:
    """Return a hint for a refused push: most people forgot their account in the image's name."""
    if not subject:
        return "requested access to the resource is denied: you are not logged in"
    if "/" in name:
        return f"requested access to the resource is denied: this login may not push to {name}"
    host = "".join(
        character for character in request.host if character.isalnum() or character in ".:-[]"
    )
    mine = f"{host}/{subject}/{name}"
    return f"requested access to the resource is denied: name your own images {mine}"


def _spell_as_asked(request: web.Request, repository: str) -> str:
    """Return the repository's name as the client wrote it, since clients compare it."""
    short = repository.removeprefix("library/")
    return short if request.path.startswith(f"/v2/{short}/") else repository


def _can_create(request: web.Request) -> bool:
    """Return whether the request can create a repository: an upload, or a manifest."""
    return request.method == "POST" or (request.method == "PUT" and "/manifests/" in request.path)


def _is_granted(claims: Claims, repository: str, action: Action) -> bool:
    return any(
        grant.type == REPOSITORY
        and canonicalize(grant.name) == repository
        and action in grant.actions
        for grant in claims.grants
    )


def _find_caller(connection: Connection, claims: Claims) -> Principal:
    if claims.token_id:
        return find_caller(connection, claims.subject, token_id=claims.token_id) or NOBODY
    account = users.find(connection, claims.subject) if claims.subject else None
    return Principal(account, TokenScope(claims.scope) if claims.scope else None)
