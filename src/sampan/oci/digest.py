"""Content addresses: blob digests and the chain ids of layer stacks.

A digest is "sha256:" followed by 64 lowercase hexadecimal digits. Other algorithms are rejected,
because no supported peer uses them. A diff id is the digest of a layer's uncompressed tar. A chain
id identifies a layer together with all layers below it, so identical stacks have the same id.
"""

import hashlib
import re
from collections.abc import Iterable
from typing import NewType

from sampan.errors import InvalidArgument

Digest = NewType("Digest", str)
ChainId = NewType("ChainId", str)

SHA256_PREFIX = "sha256:"

_DIGEST_PATTERN = re.compile(r"[a-z0-9]+(?:[.+_-][a-z0-9]+)*:[a-zA-Z0-9=_-]+")
_HEX_PATTERN = re.compile(r"[0-9a-f]{64}")


class InvalidDigest(InvalidArgument):
    """An invalid digest; the messages match go-digest, which clients recognize."""


class UnsupportedAlgorithm(InvalidDigest):
    def __init__(self) -> None:
        super().__init__("unsupported digest algorithm")


def parse_digest(text: str) -> Digest:
    """Validate a digest. Raises InvalidDigest, or UnsupportedAlgorithm if it is not SHA-256."""
    if not _DIGEST_PATTERN.fullmatch(text):
        raise InvalidDigest("invalid checksum digest format")
    algorithm, _, encoded = text.partition(":")
    if algorithm != "sha256":
        raise UnsupportedAlgorithm
    if len(encoded) != 64:
        raise InvalidDigest("invalid checksum digest length")
    if not _HEX_PATTERN.fullmatch(encoded):
        raise InvalidDigest("invalid checksum digest format")
    return Digest(text)


def get_hex(digest: str) -> str:
    """Return the hexadecimal part of a digest."""
    return digest.removeprefix(SHA256_PREFIX)


def sha256_of(data: bytes) -> Digest:
    return Digest(SHA256_PREFIX + hashlib.sha256(data).hexdigest())


def compute_chain_ids(diff_ids: Iterable[Digest]) -> list[ChainId]:
    """Return the chain id of each layer, base first: the first is the diff id itself."""
    chain: list[ChainId] = []
    for diff_id in diff_ids:
        if chain:
            chain.append(ChainId(sha256_of(f"{chain[-1]} {diff_id}".encode())))
        else:
            chain.append(ChainId(diff_id))
    return chain
