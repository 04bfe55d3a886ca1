"""Passwords (argon2id) and random secrets (access tokens, sessions), as they are kept.

A password is hashed slowly, with the library's recommended cost (RFC 9106's second profile), by
few threads at a time: hashing takes 64 MiB each. A random secret of 256 bits needs no slow hash:
its SHA-256 is what the database holds, so a stolen database opens no session. Checking the
password of a name that doesn't exist takes as long as of one that does.
"""

import hashlib
import secrets
import threading

from argon2 import PasswordHasher
from argon2.exceptions import HashingError, InvalidHashError, VerificationError, VerifyMismatchError

from sampan.errors import Unavailable

HASHES_AT_ONCE = 4  # 64 MiB each
TOKEN_PREFIX = "smp_pat_"  # noqa: S105 - says what it is to whoever finds one in a log
ORGANISATION_PREFIX = "smp_oat_"  # the same of an organisation's


class NoRoomToHash(Unavailable):
    """Memory is too short to check a password, which may well be right."""

    def __init__(self, reason: object) -> None:
        super().__init__(f"the password can't be checked now, try again in a moment: {reason}")


class Passwords:
    """Thread-safe; every call blocks for some tens of milliseconds and may raise NoRoomToHash."""

    def __init__(self, hasher: PasswordHasher | None = None) -> None:
        self._hasher = hasher or PasswordHasher()
        self._room = threading.BoundedSemaphore(HASHES_AT_ONCE)
        self._nobody = self._hasher.hash(secrets.token_hex(16))

    def hash(self, password: str) -> str:
        with self._room:
            try:
                return self._hasher.hash(password)
            except HashingError as error:
                raise NoRoomToHash(error) from error

    def verify(self, hashed: str | None, password: str) -> bool:
        """Return whether the password matches; for no hash return False, after the same work."""
        with self._room:
            try:
                matches = self._hasher.verify(hashed or self._nobody, password)
            except (VerifyMismatchError, InvalidHashError):
                return False
            except VerificationError as error:
                raise NoRoomToHash(error) from error
        return matches and hashed is not None

    def outdated(self, hashed: str) -> bool:
        """Return whether the hash was made with another cost than the present one."""
        return self._hasher.check_needs_rehash(hashed)


def make_secret(prefix: str = "") -> str:
    """Return 256 random bits as text, for a token, a session or a link."""
    return prefix + secrets.token_urlsafe(32)


def hash_secret(secret: str) -> str:
    """Return the SHA-256 under which a random secret is stored."""
    return hashlib.sha256(secret.encode()).hexdigest()
