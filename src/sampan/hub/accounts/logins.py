"""Authentication: the only module that verifies passwords and access tokens.

A secret with an access token prefix is looked up as a token and must belong to the given name; any
other secret is a password. An email address can replace the name. Failures are throttled per
account and client address (throttle.py). All failures have the same message, except that the owner
of a previously valid token is told why it was rejected. With two-factor authentication,
`authenticate` rejects a password; the web UI calls `authenticate_password` and then asks for a code
(two_factor.py).

A correct secret is cached for a minute as an HMAC under a random key, so Basic authentication does
not run argon2 on every request. The account or token is still read each time, so disabling it takes
effect immediately.
"""

import hashlib
import hmac
import secrets
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol
from weakref import WeakValueDictionary

from msgspec import Struct, field
from sqlalchemy import Connection

from sampan.errors import Unauthenticated
from sampan.hub.accounts import sessions, users
from sampan.hub.accounts.passwords import ORGANISATION_PREFIX, TOKEN_PREFIX, Passwords
from sampan.hub.accounts.signing import BadSignedToken, Claims, Signer
from sampan.hub.accounts.throttle import Throttle
from sampan.hub.accounts.token_callers import explain_rejection, find_caller, record_token_use
from sampan.hub.accounts.users import Account, Principal
from sampan.hub.audit.actors import AuditActor, get_actor
from sampan.hub.audit.entries import audit_action
from sampan.hub.db.engine import HubDatabase
from sampan.lib.structs import BaseComponent

CACHE_TTL_S = 60.0
MAX_CACHE_ENTRIES = 1000


class WrongCredentials(Unauthenticated):
    """A refused login. `reason` is given only for a token that was valid once."""

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason or "incorrect username or password")


class LoginAttempt(Struct, frozen=True):
    """Credentials to check, the client's `address`, and the `url` at which it reached the hub."""

    name: str
    secret: str
    address: str
    url: str = ""


class PasswordDirectory(Protocol):
    """An LDAP directory that verifies passwords for the hub."""

    def is_responsible_for(self, account: Account | None) -> bool:
        """Return whether the directory authenticates this account (None: an unknown name)."""

    def authenticate(self, name: str, password: str) -> Account | None:
        """Return the account if the password is right. Raises Unavailable, Unauthenticated."""


class Authenticator(BaseComponent, kw_only=True):
    """Checks credentials and issues sessions and tokens. Blocking and thread-safe."""

    database: HubDatabase
    passwords: Passwords
    throttle: Throttle
    signer: Signer
    directory: PasswordDirectory | None = None
    url: str = ""
    clock: Callable[[], float] = time.monotonic
    _cache_secret: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    _cache: OrderedDict[bytes, float] = field(default_factory=OrderedDict)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _account_locks: WeakValueDictionary[str, threading.Lock] = field(
        default_factory=WeakValueDictionary
    )

    def authenticate(self, attempt: LoginAttempt) -> Principal:
        """Authenticate a password or access token and return the caller.

        Raises WrongCredentials, TooManyAttempts, or Unauthenticated if a password is used for an
        account with two-factor authentication. Failures are throttled and audited.
        """
        caller = self.authenticate_first_factor(attempt)
        if caller.scope is None and _get_account(caller).has_codes:
            raise Unauthenticated(
                "this account has two-factor authentication enabled: use an access token instead "
                "of the password"
            )
        return caller

    def authenticate_first_factor(self, attempt: LoginAttempt) -> Principal:
        """Like `authenticate`, but leave asking for a two-factor code to the caller.

        A valid access token or a cached password bypasses the throttle. A verified password is
        cached and recorded as a success in the throttle. A token's use is recorded at most once a
        minute.
        """
        name = self._resolve_name(attempt.name.strip().lower())
        if attempt.secret.startswith((TOKEN_PREFIX, ORGANISATION_PREFIX)):
            caller = self._find_by_token(name, attempt.secret)
            if caller is not None:
                return caller  # 256 random bits cannot be guessed, so tokens skip the throttle
            if reason := self._explain_rejection(name, attempt):
                if self._should_record(attempt.secret):
                    self._audit_failure(name, attempt.address)
                raise WrongCredentials(reason)
        account = self._find_account(name)
        cache_key = self._make_cache_key(name, attempt.secret, account.stamp if account else "")
        if account is not None and account.is_active and self._is_cached(cache_key):
            return Principal(account)
        with self._lock:
            account_lock = self._account_locks.setdefault(name, threading.Lock())
        # Serialize attempts per account: concurrent guesses would all pass the throttle.
        with account_lock:
            if account is not None and account.is_active and self._is_cached(cache_key):
                return Principal(account)  # the previous lock holder verified the same secret
            self.throttle.check(name, attempt.address)
            account = self._verify_login(account, name, attempt.secret)
            if account is None:
                self.throttle.failed(name, attempt.address)
                self._audit_failure(name, attempt.address)
                raise WrongCredentials
            self.throttle.record_success(name)
            self._add_to_cache(cache_key)
        return Principal(account)

    def _audit_failure(self, name: str, address: str) -> None:
        """Audit a failed login with the client's address; an empty name is logged as "?"."""
        action = "user.login.failed"
        actor = AuditActor(address)
        self.database.write_now(audit_action, action, name or "?", by=actor)

    def _explain_rejection(self, name: str, attempt: LoginAttempt) -> str:
        """Return why a previously valid token is rejected, or "" for any other secret."""
        url = self.url or attempt.url
        return self.database.read_now(explain_rejection, name, attempt.secret, url)

    def authenticate_password(self, attempt: LoginAttempt) -> Account:
        """Like `authenticate_first_factor`, but raise WrongCredentials for an access token."""
        caller = self.authenticate_first_factor(attempt)
        if caller.account is None or caller.scope is not None:
            raise WrongCredentials
        return caller.account

    def open_session(self, account: Account, sso_session: str = "") -> str:
        """Set the last login time, write an audit entry, and return a new session's id."""

        def create_session(connection: Connection) -> str:
            users.record_login(connection, account.id)
            audit_action(
                connection,
                "user.login",
                account.name,
                by=AuditActor(get_actor().address, account.name),
            )
            return sessions.open_session(connection, account, sso_session)

        return self.database.write_now(create_session)

    def audit_login(self, caller: Principal) -> None:
        """Write a program's login (API, `docker login`) to the audit log."""
        actor = AuditActor(get_actor().address, caller.name, caller.token_id)
        self.database.write_now(audit_action, "user.login", caller.name, by=actor)

    def authenticate_api_token(self, token: str) -> Principal:
        """Return an API token's caller. Raises BadSignedToken if it is invalid or revoked."""
        return self._get_by_claims(self.signer.verify_api_token(token))

    def authenticate_refresh_token(self, token: str) -> Principal:
        """Return a refresh token's caller. Raises BadSignedToken if it is invalid or revoked."""
        return self._get_by_claims(self.signer.verify_refresh_token(token))

    def issue_api_token(self, caller: Principal) -> str:
        """Sign an API token with the caller's name and scope.

        Raises WrongCredentials if anonymous.
        """
        account = _get_account(caller)
        return self.signer.sign_api_token(account.name, scope=caller.scope, stamp=caller.stamp)

    def issue_refresh_token(self, caller: Principal) -> str:
        """Sign a refresh token with the caller's name and scope.

        Raises WrongCredentials for an anonymous caller.
        """
        account = _get_account(caller)
        return self.signer.sign_refresh_token(account.name, scope=caller.scope, stamp=caller.stamp)

    def _get_by_claims(self, claims: Claims) -> Principal:
        """Return the caller for a signed token's claims.

        Raises BadSignedToken if the account is missing or disabled, its `stamp` has changed, or the
        access token behind the claims is no longer valid.
        """
        stamp, _, token_id = claims.stamp.partition(":")

        def load_caller(connection: Connection) -> Principal:
            if token_id:
                caller = find_caller(connection, claims.subject, token_id=token_id)
            else:
                account = users.find(connection, claims.subject)
                caller = Principal(account) if account and account.is_active else None
            if caller is None or caller.account is None or caller.account.stamp != stamp:
                raise BadSignedToken("revoked")
            return caller

        return self.database.read_now(load_caller)

    def _resolve_name(self, login: str) -> str:
        """Return the name of the account with the email address `login`, or else `login` itself."""
        if "@" not in login:
            return login
        account = self.database.read_now(users.find_by_email, login)
        return account.name if account else login

    def _find_account(self, name: str) -> Account | None:
        return self.database.read_now(users.find, name)

    def _find_by_token(self, name: str, secret: str) -> Principal | None:
        """Return an access token's caller or None, recording the use at most once a minute."""
        caller = self.database.read_now(find_caller, name, secret=secret)
        if caller is not None and self._should_record(caller.token_id):
            self.database.write_now(record_token_use, caller)
        return caller

    def _should_record(self, token: str) -> bool:
        """Return True at most once a minute per token, to limit writes. Updates the cache."""
        cache_key = self._make_cache_key("used", token)
        if self._is_cached(cache_key):
            return False
        self._add_to_cache(cache_key)
        return True

    def _verify_password(self, account: Account | None, password: str) -> bool:
        """Return whether the password is correct and the account active; rehash if outdated."""
        hashed = account.password_hash if account else None
        if not self.passwords.verify(hashed, password) or account is None or hashed is None:
            return False
        if self.passwords.needs_rehash(hashed):
            new_hash = self.passwords.hash(password)
            self.database.write_now(users.replace_password_hash, account.id, new_hash)
        return account.is_active

    def _verify_login(self, account: Account | None, name: str, password: str) -> Account | None:
        """Return the account if the hub or the directory accepts the password, otherwise None.

        The local password is tried first, except for an LDAP account. The directory is asked only
        if it is responsible for the account, and may raise Unavailable or Unauthenticated.
        """
        if not (account and account.by_ldap) and self._verify_password(account, password):
            return account
        if self.directory is None or not self.directory.is_responsible_for(account):
            return None
        return self.directory.authenticate(name, password)

    def _make_cache_key(self, *parts: str) -> bytes:
        """Hash the parts with this process's random key."""
        return hmac.new(self._cache_secret, "\0".join(parts).encode(), hashlib.sha256).digest()

    def _is_cached(self, cache_key: bytes) -> bool:
        """Return whether the cache has an unexpired entry for this key."""
        with self._lock:
            until_s = self._cache.get(cache_key)
            return until_s is not None and until_s > self.clock()

    def _add_to_cache(self, cache_key: bytes) -> None:
        """Cache the key for CACHE_TTL_S, evicting the oldest entries if the cache is full."""
        with self._lock:
            self._cache[cache_key] = self.clock() + CACHE_TTL_S
            while len(self._cache) > MAX_CACHE_ENTRIES:
                self._cache.popitem(last=False)


def _get_account(caller: Principal) -> Account:
    """Return the caller's account. Raises WrongCredentials for an anonymous caller."""
    if caller.account is None:
        raise WrongCredentials
    return caller.account
