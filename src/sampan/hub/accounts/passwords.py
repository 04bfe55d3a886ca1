"""Hashing of passwords (argon2id) and random secrets (access tokens, sessions).

Passwords use the library's recommended cost (RFC 9106's second profile). Concurrency is limited
because each hash needs 64 MiB. A 256-bit random secret needs no slow hash: the database stores its
SHA-256, so a stolen database grants no session. Verification takes the same time whether or not the
account exists.
"""

import hashlib
import secrets
import threading

from argon2 import PasswordHasher
from argon2.exceptions import HashingError, InvalidHashError, VerificationError, VerifyMismatchError

from sampan.errors import Unavailable

MAX_CONCURRENT_HASHES = 4  # 64 MiB each
TOKEN_PREFIX = "smp_pat_"  # noqa: S105 - makes a leaked token recognizable
ORGANISATION_PREFIX = "smp_oat_"  # the equivalent for organisation tokens


class HashingUnavailable(Unavailable):
    """There is not enough memory to verify a password, which may be correct."""

    def __init__(self, reason: object) -> None:
        super().__init__(f"the password can't be checked now, try again in a moment: {reason}")


class Passwords:
    """An argon2id password hasher. Thread-safe.

    Hashing and verifying block for tens of milliseconds and may raise HashingUnavailable.
    """

    def __init__(self, hasher: PasswordHasher | None = None) -> None:
        self._hasher = hasher or PasswordHasher()
        self._semaphore = threading.BoundedSemaphore(MAX_CONCURRENT_HASHES)
        self._dummy_hash = self._hasher.hash(secrets.token_hex(16))

    def hash(self, password: str) -> str:
        with self._semaphore:
            try:
                return self._hasher.hash(password)
            except HashingError as error:
                raise HashingUnavailable(error) from error

    def verify(self, hashed: str | None, password: str) -> bool:
        """Return whether the password matches; for no hash return False, after the same work."""
        with self._semaphore:
            try:
                matches = self._hasher.verify(hashed or self._dummy_hash, password)
            except (VerifyMismatchError, InvalidHashError):
                return False
            except VerificationError as error:
                raise HashingUnavailable(error) from error
        return matches and hashed is not None

    def needs_rehash(self, hashed: str) -> bool:
        """Return whether the hash uses cost parameters other than the current ones."""
        return self._hasher.check_needs_rehash(hashed)


def make_secret(prefix: str = "") -> str:
    """Return 256 random bits as text, for a token, a session or a link."""
    return prefix + secrets.token_urlsafe(32)


def hash_secret(secret: str) -> str:
    """Return the SHA-256 under which a random secret is stored."""
    return hashlib.sha256(secret.encode()).hexdigest()
