"""Registry authentication: Basic, or a Bearer token from the registry's token server.

A registry that requires authentication responds 401 with `WWW-Authenticate`. For Bearer, we request
a token with the needed scopes from the named realm, anonymously if there are no credentials, and
cache it until shortly before it expires. Tokens are cached in memory only, per set of credentials.
Concurrent requests for the same token share one exchange.
"""

import base64
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from urllib.parse import urlencode

import aiohttp
import msgspec
from msgspec import field

from sampan.lib.concurrency.locks import KeyedLocks
from sampan.registry.failures import (
    ErrorItem,
    ErrorResponse,
    NoBasicCredentials,
    is_temporary,
    read_error,
    sleep_backoff,
)
from sampan.registry.keychain import Credentials
from sampan.registry.transport import Transport, read_limited

CLIENT_ID = "sampan"
MIN_TOKEN_LIFETIME_S = 60  # the default token lifetime, and the protocol's minimum
EXPIRY_MARGIN_S = 10  # a token this close to expiry is no longer used
MAX_CACHED_TOKENS = 256  # maximum number of cached tokens
MAX_TOKEN_RESPONSE_BYTES = 1 << 20  # maximum size of a token response

_PARAMETER_PATTERN = re.compile(
    r'\s*([A-Za-z0-9_-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,"]+))\s*,?'
)
_SCHEME_PATTERN = re.compile(r"\s*([A-Za-z][A-Za-z0-9_-]*)(?:[\s,]+|$)(?!=)")


class Challenge(msgspec.Struct, frozen=True):
    """One scheme that a registry offers; `scheme` in lower case, `host` is the registry."""

    scheme: str
    parameters: Mapping[str, str] = field(default_factory=dict)
    host: str = ""


def parse_challenges(values: Iterable[str], host: str = "") -> tuple[Challenge, ...]:
    """Parse the challenges of `WWW-Authenticate` headers, leaving out unreadable parts."""
    challenges: list[Challenge] = []
    for value in values:
        position = 0
        while match := _SCHEME_PATTERN.match(value, position):
            position = match.end()
            parameters: dict[str, str] = {}
            while parameter := _PARAMETER_PATTERN.match(value, position):
                quoted = parameter[2]
                unquoted = parameter[3]
                text = unquoted if quoted is None else re.sub(r"\\(.)", r"\1", quoted)
                parameters[parameter[1].lower()] = text
                position = parameter.end()
            challenges.append(Challenge(match[1].lower(), parameters, host))
    return tuple(challenges)


def read_challenges(response: aiohttp.ClientResponse) -> tuple[Challenge, ...]:
    """Return the challenges of a 401 response; none for any other status."""
    values = response.headers.getall("WWW-Authenticate", [])
    host = response.url.raw_authority
    return parse_challenges(values, host) if response.status == 401 else ()


def format_repository_scope(name: str, actions: str) -> str:
    return f"repository:{name}:{actions}"


def add_challenge_scopes(scopes: Sequence[str], challenges: Iterable[Challenge]) -> tuple[str, ...]:
    """Return `scopes`, preceded by any additional scopes that the challenges demand.

    ACR has a separate action for listing tags, and gateways know repositories by other names.
    Some token servers read only the first scope.
    """
    required = [
        scope for challenge in challenges for scope in challenge.parameters.get("scope", "").split()
    ]
    covered = _split_actions(scopes)
    return (*(scope for scope in required if not _split_actions([scope]) <= covered), *scopes)


def _split_actions(scopes: Iterable[str]) -> set[tuple[str, str]]:
    """Return each resource of the scopes with each of its actions."""
    parts = (scope.rpartition(":") for scope in scopes)
    return {(resource, action) for resource, _, actions in parts for action in actions.split(",")}


class _TokenRequest(msgspec.Struct, frozen=True):
    url: str
    headers: dict[str, str]
    body: bytes | None = None


class _TokenResponse(msgspec.Struct, frozen=True):
    token: str | None = None
    access_token: str | None = None
    expires_in: int | None = None
    refresh_token: str | None = None


class Token(msgspec.Struct, frozen=True):
    """A bearer token. `refresh_token` is set only if an offline token was granted."""

    value: str
    expires_s: float
    refresh_token: str = ""


class Authorizer:
    """Builds Authorization headers; one per daemon. `clock` returns monotonic seconds."""

    def __init__(
        self, transport: Transport, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._transport = transport
        self._clock = clock
        self._tokens: dict[tuple[str, ...], Token] = {}
        self._locks = KeyedLocks()

    async def build_header(
        self,
        challenges: Sequence[Challenge],
        *,
        scopes: Sequence[str],
        credentials: Credentials,
        request: tuple[str, str],
        fresh: bool = False,
    ) -> str | None:
        """Return the Authorization value that answers the challenges; None if none is needed.

        The credentials' registry token takes precedence, then Bearer, then Basic. Fetches a token
        unless one is cached; `fresh` bypasses a token that was just refused. `request` (method,
        URL) is for error messages. Raises ErrorResponse, Unreachable, NoBasicCredentials.
        """
        by_scheme = {challenge.scheme: challenge for challenge in reversed(challenges)}
        if not by_scheme:
            return None
        if credentials.registry_token:
            return f"Bearer {credentials.registry_token}"
        if "bearer" in by_scheme:
            token = await self._ensure_token(by_scheme["bearer"], scopes, credentials, fresh=fresh)
            return f"Bearer {token.value}"
        if "basic" in by_scheme and not credentials.username:
            raise NoBasicCredentials(method=request[0], url=request[1])
        return format_basic_auth(credentials) if "basic" in by_scheme else None

    async def fetch_token(
        self,
        challenge: Challenge,
        scopes: Sequence[str],
        credentials: Credentials,
        *,
        offline: bool = False,
        client_id: str = CLIENT_ID,
    ) -> Token:
        """Fetch a new token from the token server, bypassing the cache.

        An identity token is exchanged by an OAuth2 POST, with a fallback to GET after 404 or 405.
        `offline` makes the GET ask for a refresh token. Raises Unreachable, or ErrorResponse, also
        for an invalid realm, or if credentials would be sent over plain HTTP to a host that isn't
        configured as insecure.
        """
        realm = challenge.parameters.get("realm", "")
        if not realm.startswith(("http://", "https://")):
            raise _make_auth_error(f"invalid token server address {realm!r}")
        if (
            credentials.username or credentials.identity_token
        ) and not self._transport.is_url_allowed(realm):
            raise _make_auth_error(f"credentials aren't sent to {realm}: it isn't encrypted")
        query = [("service", service)] if (service := challenge.parameters.get("service")) else []
        query += [("client_id", client_id)]
        if credentials.identity_token:
            try:
                return await self._request_token(
                    _make_oauth_request(realm, scopes, credentials, query), challenge
                )
            except ErrorResponse as error:
                if error.status not in {404, 405}:  # not every token server speaks OAuth2
                    raise
            name = credentials.username or "<token>"
            secret = credentials.identity_token
            credentials = Credentials(name, credentials.password or secret)
        if offline:
            query.append(("offline_token", "true"))
        return await self._request_token(
            _make_get_request(realm, scopes, credentials, query), challenge
        )

    async def _ensure_token(
        self,
        challenge: Challenge,
        scopes: Sequence[str],
        credentials: Credentials,
        *,
        fresh: bool,
    ) -> Token:
        """Return an unexpired cached token, or fetch one for all requests that wait for it.

        `fresh` rejects the token that is cached at the time of the call. The cache keeps the newest
        `MAX_CACHED_TOKENS`.
        """
        key = (
            challenge.parameters.get("realm", ""),
            challenge.parameters.get("service", ""),
            credentials.username,
            credentials.password,
            credentials.identity_token,
            *sorted(set(scopes)),
        )
        rejected = self._tokens.get(key) if fresh else None
        async with self._locks.hold("\n".join(key)):
            token = self._tokens.get(key)
            if token and token is not rejected and token.expires_s > self._clock():
                return token
            token = await self.fetch_token(challenge, list(dict.fromkeys(scopes)), credentials)
            self._tokens[key] = token
            while len(self._tokens) > MAX_CACHED_TOKENS:
                del self._tokens[next(iter(self._tokens))]
            return token

    async def _request_token(self, request: _TokenRequest, challenge: Challenge) -> Token:
        """Request a token, retrying temporary error responses with backoff.

        The last attempt's ErrorResponse is marked `is_final`. Unreachable is raised without a
        retry.
        """
        attempts = self._transport.settings.max_attempts
        for attempt in range(1, attempts + 1):
            try:
                return await self._request_token_once(request, challenge)
            except ErrorResponse as error:
                error.is_final = attempt == attempts
                if not is_temporary(error):
                    raise
                await sleep_backoff(attempt, error)
        raise AssertionError("no attempt was made")

    async def _request_token_once(self, request: _TokenRequest, challenge: Challenge) -> Token:
        """Send one token request: POST if it has a body, else GET.

        The token's lifetime is at least 60 seconds, less a 10-second margin. Raises ErrorResponse
        for an error status or a response without a token.
        """
        method = "POST" if request.body else "GET"
        async with self._transport.request(
            method, request.url, headers=request.headers, body=request.body, registry=challenge.host
        ) as response:
            if response.status >= 400:
                raise await read_error(response)
            try:
                parsed = msgspec.json.decode(
                    await read_limited(response, MAX_TOKEN_RESPONSE_BYTES), type=_TokenResponse
                )
            except msgspec.MsgspecError as error:
                raise _make_auth_error(f"unable to decode token response: {error}") from error
        value = parsed.token or parsed.access_token
        if not value:
            raise _make_auth_error("authorization server did not include a token in the response")
        lifetime_s = (
            max(parsed.expires_in or MIN_TOKEN_LIFETIME_S, MIN_TOKEN_LIFETIME_S) - EXPIRY_MARGIN_S
        )
        return Token(value, self._clock() + lifetime_s, parsed.refresh_token or "")


def _make_get_request(
    realm: str, scopes: Sequence[str], credentials: Credentials, query: list[tuple[str, str]]
) -> _TokenRequest:
    """Build the GET token request, which every token server supports.

    With a username, it has Basic authentication and an `account` parameter.
    """
    query = query + [("scope", scope) for scope in scopes]
    headers = {}
    if credentials.username:
        query.append(("account", credentials.username))
        headers["Authorization"] = format_basic_auth(credentials)
    return _TokenRequest(f"{realm}{'&' if '?' in realm else '?'}{urlencode(query)}", headers)


def _make_oauth_request(
    realm: str, scopes: Sequence[str], credentials: Credentials, query: list[tuple[str, str]]
) -> _TokenRequest:
    """Make the OAuth2 request that exchanges an identity token for a token."""
    grant = [("grant_type", "refresh_token"), ("refresh_token", credentials.identity_token)]
    form = urlencode([*grant, ("scope", " ".join(scopes)), *query]).encode()
    return _TokenRequest(realm, {"Content-Type": "application/x-www-form-urlencoded"}, form)


def format_basic_auth(credentials: Credentials) -> str:
    """Return the Authorization value for HTTP Basic authentication."""
    pair = f"{credentials.username}:{credentials.password}"
    return f"Basic {base64.b64encode(pair.encode()).decode()}"


def _make_auth_error(text: str) -> ErrorResponse:
    """Return an ErrorResponse with status 0 and this message."""
    return ErrorResponse(status=0, items=(ErrorItem("", text),), reason="")
