"""The hub's own tokens: signed, short-lived JSON Web Tokens (RFC 7519), by one Ed25519 key.

    <root>/token-key.pem   0600, made at the first start, never leaves the machine

Four kinds, with different audiences so that they are not interchangeable:

    registry   for /v2/ blobs and manifests; carries an access list; 5 minutes, or longer where
               the account's rights are checked again on each request
    api        for the hub's HTTP API; carries the account and its scope; a day
    refresh    to get registry tokens without the password; a month; issued on request
    ticket     proves a correct password while a two-factor code is pending; ten minutes

The last three are revoked with the account's password or the access token that they came from
(`stamp`).

Only EdDSA is accepted, whatever a token's header says, and only with our key id.
"""

import secrets
import time
from collections.abc import Callable, Iterable, Mapping
from hashlib import sha256
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec import Struct

from sampan.errors import DataLoss, Unauthenticated
from sampan.hub.accounts.scopes import Grant
from sampan.lib.atomicfile import write_atomic

KEY_FILE = "token-key.pem"
ALGORITHM = "EdDSA"
ISSUER = "sampan-hub"
REGISTRY_AUDIENCE = "registry"
API_AUDIENCE = "api"
REFRESH_AUDIENCE = "refresh"
TICKET_AUDIENCE = "ticket"
REGISTRY_TOKEN_TTL_S = 300
API_TOKEN_TTL_S = 24 * 3600
REFRESH_TOKEN_TTL_S = 30 * 24 * 3600
TICKET_TTL_S = 600
LEEWAY_S = 5  # clock skew between a host and its containers
_REQUIRED_CLAIMS = ["exp", "nbf", "iat", "iss", "aud", "sub"]


class BadSignedToken(Unauthenticated):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid token: {reason}")


class Claims(Struct, frozen=True):
    """The claims of a verified token. `subject` is the account's name, "" for anonymous."""

    subject: str
    scope: str | None = None
    # The account's security stamp, in API and refresh tokens followed by ":TOKEN_ID".
    stamp: str = ""
    grants: tuple[Grant, ...] = ()
    # Whether permissions are checked again on every request.
    needs_recheck: bool = False
    token_id: str = ""  # the access token that was exchanged for this registry token


class Signer:
    """Signs and verifies tokens; thread-safe. `clock` is seconds since the epoch."""

    def __init__(self, key: Ed25519PrivateKey, *, clock: Callable[[], float] = time.time) -> None:
        self._key = key
        self._clock = clock
        self._public_key = key.public_key()
        self.key_id = sha256(self._public_key.public_bytes_raw()).hexdigest()[:16]

    def sign_registry_token(
        self,
        subject: str,
        service: str,
        grants: Iterable[Grant],
        *,
        scope: str | None = None,
        ttl_s: int = REGISTRY_TOKEN_TTL_S,
        token_id: str = "",
    ) -> str:
        """Sign a token for the registry `service` that carries `grants` as its access list.

        If `ttl_s` exceeds REGISTRY_TOKEN_TTL_S, the token is marked to have its rights checked at
        each use.
        """
        access = [
            {"type": grant.type, "name": grant.name, "actions": list(grant.actions)}
            for grant in grants
        ]
        extra_claims = {"access": access, "scope": scope, "anew": ttl_s > REGISTRY_TOKEN_TTL_S}
        extra_claims |= {"token": token_id} if token_id else {}
        return self._sign(subject, f"{REGISTRY_AUDIENCE}:{service}", ttl_s, extra_claims)

    def sign_api_token(self, subject: str, *, scope: str | None, stamp: str) -> str:
        return self._sign(subject, API_AUDIENCE, API_TOKEN_TTL_S, {"scope": scope, "stamp": stamp})

    def sign_refresh_token(
        self, subject: str, *, scope: str | None, stamp: str, ttl_s: int = REFRESH_TOKEN_TTL_S
    ) -> str:
        return self._sign(subject, REFRESH_AUDIENCE, ttl_s, {"scope": scope, "stamp": stamp})

    def sign_ticket(self, subject: str, *, stamp: str) -> str:
        """Sign a short-lived token for a login that still awaits its second factor."""
        return self._sign(subject, TICKET_AUDIENCE, TICKET_TTL_S, {"stamp": stamp})

    def verify_registry_token(self, token: str, service: str) -> Claims:
        """Verify a registry token for `service` and return its claims. Raises BadSignedToken."""
        return self._verify(token, f"{REGISTRY_AUDIENCE}:{service}")

    def verify_api_token(self, token: str) -> Claims:
        """Verify an API token, without checking revocation. Raises BadSignedToken."""
        return self._verify(token, API_AUDIENCE)

    def verify_refresh_token(self, token: str) -> Claims:
        """Verify a refresh token, without checking revocation. Raises BadSignedToken."""
        return self._verify(token, REFRESH_AUDIENCE)

    def verify_ticket(self, token: str) -> Claims:
        """Verify a two-factor ticket, without checking revocation. Raises BadSignedToken."""
        return self._verify(token, TICKET_AUDIENCE)

    def _sign(
        self, subject: str, audience: str, ttl_s: int, extra_claims: Mapping[str, Any]
    ) -> str:
        """Sign a JWT with the standard claims, a random `jti`, and `nbf` backdated by LEEWAY_S."""
        now = int(self._clock())
        claims = {
            "iss": ISSUER,
            "sub": subject,
            "aud": audience,
            "iat": now,
            "nbf": now - LEEWAY_S,
            "exp": now + ttl_s,
            "jti": secrets.token_hex(8),
            **extra_claims,
        }
        return jwt.encode(claims, self._key, algorithm=ALGORITHM, headers={"kid": self.key_id})

    def _verify(self, token: str, audience: str) -> Claims:
        """Verify the key ID, signature, issuer, audience and times, and return the claims.

        Raises BadSignedToken, also for a malformed token.
        """
        try:
            if jwt.get_unverified_header(token).get("kid") != self.key_id:
                raise BadSignedToken("signed by another key")
            claims = jwt.decode(
                token,
                self._public_key,
                algorithms=[ALGORITHM],
                audience=audience,
                issuer=ISSUER,
                options={
                    "require": _REQUIRED_CLAIMS,
                    # times are checked below, against our own clock
                    "verify_exp": False,
                    "verify_nbf": False,
                    "verify_iat": False,
                },
            )
            return self._read_claims(claims)
        except (jwt.InvalidTokenError, ValueError, TypeError, KeyError) as error:
            raise BadSignedToken(str(error)) from error

    def _read_claims(self, claims: dict[str, Any]) -> Claims:
        """Check the token's times and return its claims. Raises BadSignedToken."""
        now = self._clock()
        if now >= float(claims["exp"]):
            raise BadSignedToken("expired")
        if now + LEEWAY_S < float(claims["nbf"]):
            raise BadSignedToken("not valid yet")
        grants = tuple(
            Grant(str(entry["type"]), str(entry["name"]), tuple(map(str, entry["actions"])))
            for entry in claims.get("access", ())
        )
        return Claims(
            subject=str(claims["sub"]),
            scope=claims.get("scope"),
            stamp=claims.get("stamp") or "",
            grants=grants,
            needs_recheck=bool(claims.get("anew")),  # the key in tokens that are already issued
            token_id=str(claims.get("token") or ""),
        )


def load_or_create_key(path: Path) -> Ed25519PrivateKey:
    """Read the Ed25519 key in `path`, creating it with mode 0600 if it is missing.

    Raises DataLoss if the file does not contain such a key.
    """
    try:
        pem = path.read_bytes()
    except FileNotFoundError:
        key = Ed25519PrivateKey.generate()
        pem = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        write_atomic(path, pem, mode=0o600)
        return key
    try:
        private_key = serialization.load_pem_private_key(pem, password=None)
    except ValueError as error:
        raise DataLoss(f"{path} isn't a private key: {error}") from error
    if not isinstance(private_key, Ed25519PrivateKey):
        raise DataLoss(f"{path} isn't an Ed25519 key")
    return private_key
