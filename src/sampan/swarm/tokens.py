"""Join tokens and unlock keys, in Docker's format.

    SWMTKN-1-<50: sha256 of the root CA's PEM bytes>-<25: 128 random bits>
    SWMKEY-1-<unpadded base64 of 32 random bytes>

Both numbers of a token are base 36, padded with zeros. A joining node compares the first with the
root certificate that a manager sends. The second is the secret that determines the role.
"""

import base64
import hashlib
import hmac
import secrets

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.swarm.model import ALPHABET, encode_base36

PREFIX = "SWMTKN-1"
KEY_PREFIX = "SWMKEY-1-"
DIGEST_LENGTH = 50
SECRET_LENGTH = 25
KEY_BYTES = 32


class BadJoinToken(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("invalid join token")


class JoinToken(Struct, frozen=True):
    """The two parts of a join token."""

    ca_digest: str
    secret: str

    def __str__(self) -> str:
        return f"{PREFIX}-{self.ca_digest}-{self.secret}"

    def matches_root(self, ca_certificate: bytes) -> bool:
        """Return whether this PEM text is the root certificate that the token names."""
        return hmac.compare_digest(self.ca_digest, compute_ca_digest(ca_certificate))


def generate_secret() -> str:
    return encode_base36(secrets.randbits(128), SECRET_LENGTH)


def compute_ca_digest(ca_certificate: bytes) -> str:
    """Return the base-36 SHA-256 of the PEM bytes as they are sent, not of the DER within."""
    number = int.from_bytes(hashlib.sha256(ca_certificate).digest(), "big")
    return encode_base36(number, DIGEST_LENGTH)


def parse_token(text: str) -> JoinToken:
    """Parse a join token without verifying its secret. Raises BadJoinToken."""
    parts = text.strip().split("-")
    if len(parts) != 4 or "-".join(parts[:2]) != PREFIX:
        raise BadJoinToken
    digest, secret = parts[2:]
    lengths = (len(digest), len(secret))
    if lengths != (DIGEST_LENGTH, SECRET_LENGTH) or not set(digest + secret) <= set(ALPHABET):
        raise BadJoinToken
    return JoinToken(digest, secret)


def generate_unlock_key() -> str:
    return KEY_PREFIX + base64.b64encode(secrets.token_bytes(KEY_BYTES)).rstrip(b"=").decode()


def parse_unlock_key(text: str) -> bytes:
    """Return the key's 32 bytes, ignoring surrounding whitespace. Raises InvalidArgument."""
    encoded = text.strip().removeprefix(KEY_PREFIX)
    try:
        key = base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except ValueError:
        key = b""
    if not text.strip().startswith(KEY_PREFIX) or len(key) != KEY_BYTES:
        raise InvalidArgument("invalid key")
    return key
