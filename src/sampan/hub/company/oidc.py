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
from sampan.hub.company.people import SUBJECT_MOST, Person
from sampan.hub.company.settings import Oidc
from sampan.lib.tls import client_context
from sampan.lib.web.bodies import open_session, read_up_to
from sampan.lib.web.failures import describe_failure

KEEP_S = 3600.0
KEYS_AGAIN_S = 5.0  # minimum refetch interval, so forged key IDs do not each cause a request
LEEWAY_S = 60
FAREWELL_S = 300
_FAREWELL = "http://schemas.openid.net/event/backchannel-logout"
ALGORITHMS = frozenset(
    {"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"}
)
LIMIT_S = 10.0
_OUR_FAULT = frozenset({"invalid_client", "unauthorized_client"})  # RFC 6749 5.2: not user errors
ANSWER_MOST = 1 << 20


class ProviderFailed(Unavailable):
    def __init__(self, reason: object) -> None:
        super().__init__(f"the identity provider is unavailable: {reason}")


class NotSignedIn(Unauthenticated):
    def __init__(self, reason: object) -> None:
        super().__init__(f"single sign-on failed: {reason}")


async def _ask_json(
    tls: ssl.SSLContext,
    method: str,
    url: str,
    *,
    headers: Mapping[str, str] | None = None,
    form: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Request a JSON object from the provider. Raises SsoLoginFailed or ProviderUnavailable."""
    try:
        async with (
            open_session(timeout=aiohttp.ClientTimeout(total=LIMIT_S), trust_env=True) as session,
            session.request(
                method,
                url,
                headers={"Accept": "application/json", **(headers or {})},
                data=form,
                ssl=tls,
                allow_redirects=method == "GET",
            ) as answer,
        ):
            body = await read_up_to(answer, ANSWER_MOST)
            status = answer.status
    except TimeoutError as error:
        raise ProviderFailed("timed out") from error
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise ProviderFailed(describe_failure(error)) from error
    try:
        document = msgspec.json.decode(body, type=dict[str, Any])
    except msgspec.MsgspecError as error:
        raise ProviderFailed(f"{urlsplit(url).path} answered {status}, not JSON") from error
    if status >= 400:
        reason = document.get("error_description") or document.get("error") or status
        is_away = status >= 500 or status == 429 or document.get("error") in _OUR_FAULT
        raise (ProviderFailed if is_away else NotSignedIn)(reason)
    return document


class OidcState(msgspec.Struct, frozen=True):
    """The state that the browser keeps during the redirect to the provider.

    `account_id` is an account to link. `name` is the name that the user chose for a new account.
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


class _Kept(msgspec.Struct):
    metadata: _Metadata | None = None
    until_s: float = 0.0
    keys: tuple[dict[str, Any], ...] = ()  # as published (RFC 7517)
    keys_s: float = -KEEP_S


class OidcProvider:
    """A client of the OpenID provider. Belongs to the event loop."""

    def __init__(self, settings: Oidc) -> None:
        """Configure the client without connecting. Raises InvalidArgument for an unreadable CA."""
        self.settings = settings
        self._kept = _Kept()
        try:
            self._tls: ssl.SSLContext = client_context(settings.ca)
        except OSError as error:
            raise InvalidArgument(f"[oidc] ca: {error}") from error

    async def begin(
        self, back: str, *, after: str = "/", account_id: int = 0, name: str = ""
    ) -> tuple[str, OidcState]:
        """Return the provider's sign-in URL, and the state that the browser must keep.

        The provider sends the browser back to `redirect_uri`. Raises ProviderUnavailable.
        """
        known = await self._fetch_metadata()
        secret = secrets.token_urlsafe
        journey = OidcState(secret(24), secret(24), secret(48), after, account_id, name)
        challenge = hashlib.sha256(journey.verifier.encode()).digest()
        asked = {
            "response_type": "code",
            "client_id": self.settings.client_id,
            "redirect_uri": back,
            "scope": " ".join(self.settings.scopes),
            "state": journey.state,
            "nonce": journey.nonce,
            "code_challenge": base64.urlsafe_b64encode(challenge).decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        return _add_query(known.authorization_endpoint, asked), journey

    async def list_unused_scopes(self) -> set[str]:
        """Return the provider's scopes that the hub does not request. Raises ProviderFailed."""
        return set((await self._fetch_metadata()).scopes_supported) - set(self.settings.scopes)

    def check_sender(self, issuer: str) -> None:
        """Raise NotSignedIn if the response names another issuer (RFC 9207)."""
        if issuer and issuer.rstrip("/") != self.settings.issuer.rstrip("/"):
            raise NotSignedIn("the response is from a different provider")

    async def finish(self, code: str, journey: OidcState, back: str) -> LoginResult:
        """Exchange the authorization code, verify the ID token and return the signed-in user.

        Raises NotSignedIn or ProviderFailed.
        """
        known = await self._fetch_metadata()
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": back,
            "code_verifier": journey.verifier,
        }
        tokens = await self._redeem(known, form)
        claims = await self._check(known, tokens.id_token)
        nonce = str(claims.get("nonce", ""))
        if not secrets.compare_digest(nonce.encode(), journey.nonce.encode()):
            raise NotSignedIn("the response belongs to another sign-in")
        person = self._make_person(await self._complete(known, tokens, claims))
        return LoginResult(person, str(claims.get("sid") or ""), tokens.refresh_token)

    async def renew(self, refresh_token: str, subject: str) -> tuple[str, Person | None]:
        """Redeem a refresh token; return the next refresh token and the user's current details.

        The details are None if the provider sends no claims. Raises ProviderFailed, or NotSignedIn
        if the token is no longer valid or belongs to another subject.
        """
        known = await self._fetch_metadata()
        form = {"grant_type": "refresh_token", "refresh_token": refresh_token}
        tokens = await self._redeem(known, form)
        claims = await self._check(known, tokens.id_token) if tokens.id_token else {}
        claims = await self._complete(known, tokens, claims)
        person = self._make_person(claims) if claims else None
        if person and person.subject[:SUBJECT_MOST] != subject:  # OpenID Connect Core 12.2
            raise NotSignedIn("the provider returned a different user")
        return tokens.refresh_token or refresh_token, person

    async def _complete(
        self, known: _Metadata, tokens: _Tokens, claims: dict[str, Any]
    ) -> dict[str, Any]:
        """Add claims from the userinfo endpoint if required claims are missing."""
        if known.userinfo_endpoint and tokens.access_token and not self._is_enough(claims):
            headers = {"Authorization": f"Bearer {tokens.access_token}"}
            more = await _ask_json(self._tls, "GET", known.userinfo_endpoint, headers=headers)
            if not more.get("sub") or more["sub"] != claims.get("sub", more["sub"]):  # Core 5.3.2
                raise NotSignedIn("the provider returned a different user")
            claims = {**more, **claims}
        return claims

    async def leave(self, back: str) -> str:
        """Return the provider's URL for signing out, or "" if it has none."""
        known = await self._fetch_metadata()
        asked = {"client_id": self.settings.client_id, "post_logout_redirect_uri": back}
        page = known.end_session_endpoint
        return _add_query(page, asked) if page else ""

    async def read_farewell(self, token: str) -> LogoutClaims:
        """Check a back-channel logout token. Raises NotSignedIn, ProviderFailed."""
        claims = await self._verify(await self._fetch_metadata(), token, ("iat", "iss", "aud"))
        if "nonce" in claims or _FAREWELL not in (claims.get("events") or {}):
            raise NotSignedIn("not a logout token")
        if abs(time.time() - float(claims["iat"])) > FAREWELL_S:
            raise NotSignedIn("the logout token is too old")
        logout = LogoutClaims(str(claims.get("sub") or ""), str(claims.get("sid") or ""))
        if not (logout.subject or logout.session):
            raise NotSignedIn("the logout token doesn't identify a user or session")
        return logout

    async def _fetch_metadata(self) -> _Metadata:
        """Return the discovery document, cached for an hour. Raises ProviderFailed if invalid."""
        kept = self._kept
        issuer = self.settings.issuer
        if kept.metadata is None or time.monotonic() >= kept.until_s:
            url = issuer.rstrip("/") + "/.well-known/openid-configuration"
            try:
                metadata = msgspec.convert(await _ask_json(self._tls, "GET", url), _Metadata)
            except msgspec.ValidationError as error:
                raise ProviderFailed(f"{url}: {error}") from error
            if metadata.issuer.rstrip("/") != issuer.rstrip("/"):
                raise ProviderFailed(f"its issuer is {metadata.issuer}, not {issuer}")
            kept.metadata, kept.until_s = metadata, time.monotonic() + KEEP_S
        return kept.metadata

    async def _redeem(self, known: _Metadata, form: dict[str, str]) -> _Tokens:
        """Exchange the code or refresh token in `form` for tokens at the token endpoint."""
        headers = self._authenticate(known, form)
        response = await _ask_json(
            self._tls, "POST", known.token_endpoint, headers=headers, form=form
        )
        try:
            return msgspec.convert(response, _Tokens)
        except msgspec.ValidationError as error:
            raise NotSignedIn(error) from error

    def _authenticate(self, known: _Metadata, form: dict[str, str]) -> dict[str, str]:
        """Put the client credentials in the returned headers, or else add them to `form`.

        RFC 6749 2.3 forbids using both, and Okta rejects it.
        """
        name = self.settings.client_id
        secret = self.settings.client_secret
        if secret and "client_secret_basic" in known.token_endpoint_auth_methods_supported:
            pair = f"{quote(name)}:{quote(secret)}"  # RFC 6749 2.3.1
            return {"Authorization": "Basic " + base64.b64encode(pair.encode()).decode()}
        form["client_id"] = name
        if secret:
            form["client_secret"] = secret
        return {}

    async def _check(self, known: _Metadata, token: str) -> dict[str, Any]:
        """Verify an ID token and return its claims."""
        claims = await self._verify(known, token, ("exp", "iat", "iss", "aud", "sub"))
        if claims.get("azp", self.settings.client_id) != self.settings.client_id:
            raise NotSignedIn("the token was issued for another client")
        return claims

    async def _verify(
        self, known: _Metadata, token: str, needed: tuple[str, ...]
    ) -> dict[str, Any]:
        """Verify the provider's JWT, which must have the `required` claims; return its claims."""
        try:
            algorithms = ALGORITHMS & set(known.id_token_signing_alg_values_supported)
            claims: dict[str, Any] = jwt.decode(
                token,
                await self._find_key(known, jwt.get_unverified_header(token)),
                algorithms=sorted(algorithms),
                audience=self.settings.client_id,
                issuer=known.issuer,
                leeway=LEEWAY_S,
                options={"require": list(needed)},
            )
        except jwt.PyJWTError as error:
            raise NotSignedIn(error) from error
        return claims

    async def _find_key(self, known: _Metadata, header: Mapping[str, Any]) -> jwt.PyJWK:
        """Return the token's signing key, refetching the key set if needed. Raises NotSignedIn."""
        kept = self._kept
        wanted = header.get("kid")
        for _ in range(2):
            for key in kept.keys:
                if key.get("kid") == wanted or (wanted is None and len(kept.keys) == 1):
                    # A key without `alg` allows any algorithm of its type (RFC 7517 4.4).
                    return jwt.PyJWK(key, key.get("alg") or header.get("alg"))
            if time.monotonic() - kept.keys_s < KEYS_AGAIN_S:
                break
            kept.keys_s = time.monotonic()
            keys = (await _ask_json(self._tls, "GET", known.jwks_uri)).get("keys") or []
            kept.keys = tuple(key for key in keys if key.get("use", "sig") == "sig")
        raise NotSignedIn("the token is signed with a key that the provider doesn't publish")

    def _is_enough(self, claims: Mapping[str, Any]) -> bool:
        """Return whether the claims have name, groups and email address."""
        settings = self.settings
        return {settings.name_claim, settings.groups_claim, "email"} <= set(claims)

    def _make_person(self, claims: Mapping[str, Any]) -> Person:
        """Convert claims to a Person, setting `email` only if the provider verified it."""
        email = str(claims.get("email") or "")
        verified = claims.get("email_verified") in {True, "true"}
        return Person(
            subject=str(claims["sub"]),
            name=str(claims.get(self.settings.name_claim) or email or claims["sub"]),
            other_name=email,
            email=email if verified else "",
            full_name=str(claims.get("name") or ""),
            groups=_read_groups(claims, self.settings.groups_claim),
        )


def _read_groups(claims: Mapping[str, Any], claim: str) -> frozenset[str] | None:
    """Return the lowercase group names, or None if the provider withheld them.

    Providers leave the claim out for people in no group. Entra ID also does for people in more than
    200, and then says in `_claim_names` where to ask (OpenID Connect Core 5.6.2).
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
