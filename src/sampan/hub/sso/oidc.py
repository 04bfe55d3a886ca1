"""OpenID Connect sign-in, using the authorization code flow with PKCE.

    begin_login          -> the provider's URL, and the state that the browser must return
    finish_login         code and OidcState -> verified ID token -> Person
    get_logout_url       -> the provider's URL for signing out
    refresh              refresh token -> a new token and the user (oidc_refresh.py)
    verify_logout_token  the token with which the provider reports a logout -> LogoutClaims

The discovery document is cached for an hour. The signing keys are fetched again when a token has an
unknown key ID, so the provider may rotate them at any time.
"""

import base64
import hashlib
import secrets
import ssl
import time
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import aiohttp
import jwt
import msgspec

from sampan.errors import InvalidArgument, Unauthenticated, Unavailable
from sampan.hub.sso.identities import MAX_SUBJECT_LENGTH, Person
from sampan.hub.sso.settings import OidcSettings
from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import open_session, read_up_to
from sampan.lib.web.failures import describe_failure

METADATA_TTL_S = 3600.0
# Minimum refetch interval, so forged key IDs do not each cause a request.
KEY_REFETCH_INTERVAL_S = 5.0
LEEWAY_S = 60
MAX_LOGOUT_TOKEN_AGE_S = 300
_LOGOUT_EVENT = "http://schemas.openid.net/event/backchannel-logout"
ALGORITHMS = frozenset(
    {"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"}
)
TIMEOUT_S = 10.0
# RFC 6749 5.2: not user errors.
_CLIENT_CONFIG_ERRORS = frozenset({"invalid_client", "unauthorized_client"})
MAX_RESPONSE_BYTES = 1 << 20


class ProviderUnavailable(Unavailable):
    def __init__(self, reason: object) -> None:
        super().__init__(f"the identity provider is unavailable: {reason}")


class SsoLoginFailed(Unauthenticated):
    def __init__(self, reason: object) -> None:
        super().__init__(f"single sign-on failed: {reason}")


async def _fetch_json(
    tls: ssl.SSLContext,
    method: str,
    url: str,
    *,
    headers: Mapping[str, str] | None = None,
    form: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Request a JSON object from the provider, following redirects only for GET.

    Raises ProviderUnavailable for a network error, a non-JSON body, 5xx, 429 or rejected client
    credentials, and SsoLoginFailed for any other 4xx.
    """
    try:
        async with (
            open_session(timeout=aiohttp.ClientTimeout(total=TIMEOUT_S), trust_env=True) as session,
            session.request(
                method,
                url,
                headers={"Accept": "application/json", **(headers or {})},
                data=form,
                ssl=tls,
                allow_redirects=method == "GET",
            ) as response,
        ):
            body = await read_up_to(response, MAX_RESPONSE_BYTES)
            status = response.status
    except TimeoutError as error:
        raise ProviderUnavailable("timed out") from error
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise ProviderUnavailable(describe_failure(error)) from error
    try:
        document = msgspec.json.decode(body, type=dict[str, Any])
    except msgspec.MsgspecError as error:
        raise ProviderUnavailable(f"{urlsplit(url).path} answered {status}, not JSON") from error
    if status >= 400:
        reason = document.get("error_description") or document.get("error") or status
        is_unavailable = (
            status >= 500 or status == 429 or document.get("error") in _CLIENT_CONFIG_ERRORS
        )
        raise (ProviderUnavailable if is_unavailable else SsoLoginFailed)(reason)
    return document


class OidcState(msgspec.Struct, frozen=True):
    """The state that the browser keeps during the redirect to the provider.

    `after` is the path to return to after the sign-in. `account_id` is an account to link. `name`
    is the name that the user chose for a new account.
    """

    state: str
    nonce: str
    verifier: str
    after: str = "/"
    account_id: int = 0
    name: str = ""


class LoginResult(msgspec.Struct, frozen=True):
    """A completed sign-in. `session` is the provider's session ID, if it sent one."""

    person: Person
    session: str = ""
    refresh_token: str = ""


class LogoutClaims(msgspec.Struct, frozen=True):
    """A logout at the provider: of all sessions of `subject`, or only of `session`."""

    subject: str
    session: str


class _Metadata(msgspec.Struct, frozen=True):
    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    scopes_supported: tuple[str, ...] = ()
    end_session_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)
    id_token_signing_alg_values_supported: tuple[str, ...] = ("RS256",)


class _Tokens(msgspec.Struct, frozen=True):
    id_token: str = ""
    access_token: str = ""
    refresh_token: str = ""


class _ProviderCache(msgspec.Struct):
    metadata: _Metadata | None = None
    metadata_expires_s: float = 0.0
    keys: tuple[dict[str, Any], ...] = ()  # as published (RFC 7517)
    keys_fetched_s: float = -METADATA_TTL_S


class OidcProvider:
    """A client of the OpenID provider. Belongs to the event loop."""

    def __init__(self, settings: OidcSettings) -> None:
        """Configure the client without connecting. Raises InvalidArgument for an unreadable CA."""
        self.settings = settings
        self._cache = _ProviderCache()
        try:
            self._tls: ssl.SSLContext = make_client_context(settings.ca)
        except OSError as error:
            raise InvalidArgument(f"[oidc] ca: {error}") from error

    async def begin_login(
        self, redirect_uri: str, *, after: str = "/", account_id: int = 0, name: str = ""
    ) -> tuple[str, OidcState]:
        """Return the provider's sign-in URL, and the state that the browser must keep.

        The provider sends the browser back to `redirect_uri`. Raises ProviderUnavailable.
        """
        metadata = await self._fetch_metadata()
        make_secret = secrets.token_urlsafe
        state = OidcState(
            make_secret(24), make_secret(24), make_secret(48), after, account_id, name
        )
        challenge = hashlib.sha256(state.verifier.encode()).digest()
        query = {
            "response_type": "code",
            "client_id": self.settings.client_id,
            "redirect_uri": redirect_uri,
            "scope": " ".join(self.settings.scopes),
            "state": state.state,
            "nonce": state.nonce,
            "code_challenge": base64.urlsafe_b64encode(challenge).decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        return _add_query(metadata.authorization_endpoint, query), state

    async def list_unused_scopes(self) -> set[str]:
        """Return the provider's scopes that the hub does not request.

        Raises ProviderUnavailable.
        """
        return set((await self._fetch_metadata()).scopes_supported) - set(self.settings.scopes)

    def check_issuer(self, issuer: str) -> None:
        """Raise SsoLoginFailed if the response names another issuer (RFC 9207); "" is accepted."""
        if issuer and issuer.rstrip("/") != self.settings.issuer.rstrip("/"):
            raise SsoLoginFailed("the response is from a different provider")

    async def finish_login(self, code: str, state: OidcState, redirect_uri: str) -> LoginResult:
        """Exchange the authorization code, verify the ID token and nonce, and return the user.

        Missing claims are fetched from the userinfo endpoint. Raises SsoLoginFailed or
        ProviderUnavailable.
        """
        metadata = await self._fetch_metadata()
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect_uri,
            "code_verifier": state.verifier,
        }
        tokens = await self._redeem(metadata, form)
        claims = await self._verify_id_token(metadata, tokens.id_token)
        nonce = str(claims.get("nonce", ""))
        if not secrets.compare_digest(nonce.encode(), state.nonce.encode()):
            raise SsoLoginFailed("the response belongs to another sign-in")
        person = self._make_person(await self._add_userinfo(metadata, tokens, claims))
        return LoginResult(person, str(claims.get("sid") or ""), tokens.refresh_token)

    async def refresh(self, refresh_token: str, subject: str) -> tuple[str, Person | None]:
        """Redeem a refresh token; return the next refresh token and the user's current details.

        The details are None if the provider sends no claims. Raises ProviderUnavailable, or
        SsoLoginFailed if the token is no longer valid or belongs to another subject.
        """
        metadata = await self._fetch_metadata()
        form = {"grant_type": "refresh_token", "refresh_token": refresh_token}
        tokens = await self._redeem(metadata, form)
        claims = await self._verify_id_token(metadata, tokens.id_token) if tokens.id_token else {}
        claims = await self._add_userinfo(metadata, tokens, claims)
        person = self._make_person(claims) if claims else None
        if person and person.subject[:MAX_SUBJECT_LENGTH] != subject:  # OpenID Connect Core 12.2
            raise SsoLoginFailed("the provider returned a different user")
        return tokens.refresh_token or refresh_token, person

    async def _add_userinfo(
        self, metadata: _Metadata, tokens: _Tokens, claims: dict[str, Any]
    ) -> dict[str, Any]:
        """Add claims from the userinfo endpoint if required claims are missing; `claims` win.

        Needs an endpoint and an access token. Raises SsoLoginFailed if the subject is missing or
        differs.
        """
        if (
            metadata.userinfo_endpoint
            and tokens.access_token
            and not self._has_required_claims(claims)
        ):
            headers = {"Authorization": f"Bearer {tokens.access_token}"}
            userinfo = await _fetch_json(
                self._tls, "GET", metadata.userinfo_endpoint, headers=headers
            )
            # Core 5.3.2.
            if not userinfo.get("sub") or userinfo["sub"] != claims.get("sub", userinfo["sub"]):
                raise SsoLoginFailed("the provider returned a different user")
            claims = {**userinfo, **claims}
        return claims

    async def get_logout_url(self, redirect_uri: str) -> str:
        """Return the provider's URL for signing out, or "" if it has none."""
        metadata = await self._fetch_metadata()
        query = {"client_id": self.settings.client_id, "post_logout_redirect_uri": redirect_uri}
        endpoint = metadata.end_session_endpoint
        return _add_query(endpoint, query) if endpoint else ""

    async def verify_logout_token(self, token: str) -> LogoutClaims:
        """Verify a back-channel logout token, and return its subject and session.

        Raises SsoLoginFailed if it is invalid, is not a logout token, is over five minutes old or
        names neither. Raises ProviderUnavailable.
        """
        claims = await self._verify(await self._fetch_metadata(), token, ("iat", "iss", "aud"))
        if "nonce" in claims or _LOGOUT_EVENT not in (claims.get("events") or {}):
            raise SsoLoginFailed("not a logout token")
        if abs(time.time() - float(claims["iat"])) > MAX_LOGOUT_TOKEN_AGE_S:
            raise SsoLoginFailed("the logout token is too old")
        logout = LogoutClaims(str(claims.get("sub") or ""), str(claims.get("sid") or ""))
        if not (logout.subject or logout.session):
            raise SsoLoginFailed("the logout token doesn't identify a user or session")
        return logout

    async def _fetch_metadata(self) -> _Metadata:
        """Return the discovery document, cached for an hour.

        Raises ProviderUnavailable if it is unreachable, invalid or names another issuer.
        """
        cache = self._cache
        issuer = self.settings.issuer
        if cache.metadata is None or time.monotonic() >= cache.metadata_expires_s:
            url = issuer.rstrip("/") + "/.well-known/openid-configuration"
            try:
                metadata = msgspec.convert(await _fetch_json(self._tls, "GET", url), _Metadata)
            except msgspec.ValidationError as error:
                raise ProviderUnavailable(f"{url}: {error}") from error
            if metadata.issuer.rstrip("/") != issuer.rstrip("/"):
                raise ProviderUnavailable(f"its issuer is {metadata.issuer}, not {issuer}")
            cache.metadata = metadata
            cache.metadata_expires_s = time.monotonic() + METADATA_TTL_S
        return cache.metadata

    async def _redeem(self, metadata: _Metadata, form: dict[str, str]) -> _Tokens:
        """Exchange the code or refresh token in `form` for tokens at the token endpoint.

        May add the client credentials to `form`. Raises SsoLoginFailed or ProviderUnavailable.
        """
        headers = self._add_client_credentials(metadata, form)
        response = await _fetch_json(
            self._tls, "POST", metadata.token_endpoint, headers=headers, form=form
        )
        try:
            return msgspec.convert(response, _Tokens)
        except msgspec.ValidationError as error:
            raise SsoLoginFailed(error) from error

    def _add_client_credentials(self, metadata: _Metadata, form: dict[str, str]) -> dict[str, str]:
        """Put the client credentials in the returned headers, or else add them to `form`.

        RFC 6749 2.3 forbids using both, and Okta rejects it.
        """
        name = self.settings.client_id
        secret = self.settings.client_secret
        if secret and "client_secret_basic" in metadata.token_endpoint_auth_methods_supported:
            pair = f"{quote(name)}:{quote(secret)}"  # RFC 6749 2.3.1
            return {"Authorization": "Basic " + base64.b64encode(pair.encode()).decode()}
        form["client_id"] = name
        if secret:
            form["client_secret"] = secret
        return {}

    async def _verify_id_token(self, metadata: _Metadata, token: str) -> dict[str, Any]:
        """Verify an ID token, including `azp`, and return its claims. Raises SsoLoginFailed."""
        claims = await self._verify(metadata, token, ("exp", "iat", "iss", "aud", "sub"))
        if claims.get("azp", self.settings.client_id) != self.settings.client_id:
            raise SsoLoginFailed("the token was issued for another client")
        return claims

    async def _verify(
        self, metadata: _Metadata, token: str, required: tuple[str, ...]
    ) -> dict[str, Any]:
        """Verify the provider's JWT, which must have the `required` claims; return its claims.

        Checks signature, issuer, audience and times, with LEEWAY_S. Raises SsoLoginFailed.
        """
        try:
            algorithms = ALGORITHMS & set(metadata.id_token_signing_alg_values_supported)
            claims: dict[str, Any] = jwt.decode(
                token,
                await self._get_signing_key(metadata, jwt.get_unverified_header(token)),
                algorithms=sorted(algorithms),
                audience=self.settings.client_id,
                issuer=metadata.issuer,
                leeway=LEEWAY_S,
                options={"require": list(required)},
            )
        except jwt.PyJWTError as error:
            raise SsoLoginFailed(error) from error
        return claims

    async def _get_signing_key(self, metadata: _Metadata, header: Mapping[str, Any]) -> jwt.PyJWK:
        """Return the token's signing key, refetching the key set at most every five seconds.

        A token without a key ID gets the only key, if there is just one. Raises SsoLoginFailed for
        an unknown key.
        """
        cache = self._cache
        key_id = header.get("kid")
        for _ in range(2):
            for key in cache.keys:
                if key.get("kid") == key_id or (key_id is None and len(cache.keys) == 1):
                    # A key without `alg` allows any algorithm of its type (RFC 7517 4.4).
                    return jwt.PyJWK(key, key.get("alg") or header.get("alg"))
            if time.monotonic() - cache.keys_fetched_s < KEY_REFETCH_INTERVAL_S:
                break
            cache.keys_fetched_s = time.monotonic()
            keys = (await _fetch_json(self._tls, "GET", metadata.jwks_uri)).get("keys") or []
            cache.keys = tuple(key for key in keys if key.get("use", "sig") == "sig")
        raise SsoLoginFailed("the token is signed with a key that the provider doesn't publish")

    def _has_required_claims(self, claims: Mapping[str, Any]) -> bool:
        """Return whether the claims have name, groups and email address."""
        settings = self.settings
        return {settings.name_claim, settings.groups_claim, "email"} <= set(claims)

    def _make_person(self, claims: Mapping[str, Any]) -> Person:
        """Convert claims to a Person, setting `email` only if the provider verified it.

        The name falls back to the email address and then the subject. `fallback_name` is the
        address, even if unverified.
        """
        email = str(claims.get("email") or "")
        verified = claims.get("email_verified") in {True, "true"}
        return Person(
            subject=str(claims["sub"]),
            name=str(claims.get(self.settings.name_claim) or email or claims["sub"]),
            fallback_name=email,
            email=email if verified else "",
            full_name=str(claims.get("name") or ""),
            groups=_read_groups(claims, self.settings.groups_claim),
        )


def _read_groups(claims: Mapping[str, Any], claim: str) -> frozenset[str] | None:
    """Return the lowercase group names, or None if the provider withheld them.

    A string is split at commas and whitespace, and "/a/b" also gives "b". Providers leave the claim
    out for people in no group. Entra ID also does for people in more than 200, and then says in
    `_claim_names` where to ask (OpenID Connect Core 5.6.2).
    """
    groups = claims.get(claim) or []
    if not groups and claim in (claims.get("_claim_names") or {}):
        return None
    if isinstance(groups, str):
        groups = groups.replace(",", " ").split()
    names = {str(group).lower() for group in groups}
    # Keycloak groups are paths (/crew/cooks) and also match by their last component. GitLab paths
    # have no leading slash and are never shortened, because any user can create a subgroup with any
    # name.
    return frozenset(names | {name.rpartition("/")[2] for name in names if name.startswith("/")})


def _add_query(url: str, query: Mapping[str, str]) -> str:
    return f"{url}{'&' if '?' in url else '?'}{urlencode(query)}"
