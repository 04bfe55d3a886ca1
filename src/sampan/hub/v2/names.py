"""Paths, names, tags and digests of the distribution protocol. Pure.

    /v2/                                /v2/NAME/blobs/uploads/
    /v2/_catalog                        /v2/NAME/blobs/uploads/ID
    /v2/NAME/blobs/DIGEST               /v2/NAME/tags/list
    /v2/NAME/manifests/TAG or DIGEST    /v2/NAME/referrers/DIGEST

NAME has slashes itself, so paths are read from their end. The hub's own API lies below /v2/ too:
names that begin with one of its path segments are rejected.
"""

import hashlib
import re
from enum import StrEnum
from typing import TYPE_CHECKING

from msgspec import Struct

from sampan.hub.accounts.names import OFFICIAL_NAMESPACE, RESERVED_NAMES
from sampan.hub.v2.errors import DigestInvalid, EndpointNotFound, NameInvalid, TagInvalid

if TYPE_CHECKING:
    from hashlib import _Hash

MAX_NAME_LENGTH = 255

_COMPONENT_REGEX = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_NAME_PATTERN = re.compile(rf"{_COMPONENT_REGEX}(?:/{_COMPONENT_REGEX})*")
_TAG_PATTERN = re.compile(r"[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}", re.ASCII)
_DIGEST_LENGTHS = {"sha256": 64, "sha512": 128}
_HEX_PATTERN = re.compile(r"[0-9a-f]+")


class RegistryResource(StrEnum):
    BASE = "base"
    CATALOG = "catalog"
    BLOB = "blob"
    UPLOADS = "uploads"
    UPLOAD = "upload"
    MANIFEST = "manifest"
    TAGS = "tags"
    REFERRERS = "referrers"


_RESOURCE_SUFFIXES = (
    ("/blobs/uploads", RegistryResource.UPLOAD),
    ("/blobs", RegistryResource.BLOB),
    ("/manifests", RegistryResource.MANIFEST),
    ("/referrers", RegistryResource.REFERRERS),
)


class RequestTarget(Struct, frozen=True):
    """The resource that a path names. `name` is as the client wrote it, `repository` canonical."""

    resource: RegistryResource
    name: str = ""
    item: str = ""  # digest, tag or upload id

    @property
    def repository(self) -> str:
        return canonicalize(self.name)


def canonicalize(name: str) -> str:
    """Return a repository's full name: `busybox` becomes `library/busybox`."""
    return name if "/" in name else f"{OFFICIAL_NAMESPACE}/{name}"


def split_repository(repository: str) -> tuple[str, str]:
    """Split a repository's name at its first slash; a name without one is in `library`."""
    namespace, _, name = canonicalize(repository).partition("/")
    return namespace, name


def check_name(name: str) -> str:
    """Return the repository name. Raises NameInvalid if it is malformed or reserved."""
    if len(name) > MAX_NAME_LENGTH or not _NAME_PATTERN.fullmatch(name):
        raise NameInvalid(name)
    if "/" in name and name.partition("/")[0] in RESERVED_NAMES:
        raise NameInvalid(name)
    return name


def check_tag(tag: str) -> str:
    """Return the tag. Raises TagInvalid if it is malformed."""
    if not _TAG_PATTERN.fullmatch(tag):
        raise TagInvalid(tag)
    return tag


def is_digest(text: str) -> bool:
    """Return whether a reference is a digest rather than a tag, without validating it."""
    return ":" in text  # tags have no colon


def check_digest(text: str) -> str:
    """Return the text if it is a sha256 or sha512 digest. Raises DigestInvalid."""
    algorithm, _, encoded = text.partition(":")
    length = _DIGEST_LENGTHS.get(algorithm)
    if length is None or len(encoded) != length or not _HEX_PATTERN.fullmatch(encoded):
        raise DigestInvalid(text, "invalid checksum digest format")
    return text


def get_algorithm(digest: str) -> str:
    return digest.partition(":")[0]


def make_hasher(algorithm: str) -> "_Hash":
    """Return a sha256 or sha512 hasher. Raises DigestInvalid for any other algorithm."""
    if algorithm not in _DIGEST_LENGTHS:
        raise DigestInvalid(algorithm, "unsupported digest algorithm")
    return hashlib.sha256() if algorithm == "sha256" else hashlib.sha512()


def compute_digest(payload: bytes, algorithm: str = "sha256") -> str:
    """Return "ALGORITHM:HEX" for the payload. Raises DigestInvalid unless sha256 or sha512."""
    hasher = make_hasher(algorithm)
    hasher.update(payload)
    return f"{algorithm}:{hasher.hexdigest()}"


def parse_path(path: str) -> RequestTarget:
    """Parse a decoded path that begins with /v2. Raises EndpointNotFound, NameInvalid."""
    rest = path.removeprefix("/v2").removeprefix("/")
    if not rest:
        return RequestTarget(RegistryResource.BASE)
    if rest == "_catalog":
        return RequestTarget(RegistryResource.CATALOG)
    resource, name, item = _split_path(rest, path)
    return RequestTarget(resource, check_name(name), item)


def _split_path(rest: str, path: str) -> tuple[RegistryResource, str, str]:
    """Split the path's `rest` after /v2/ into resource, name and item. Raises EndpointNotFound."""
    for suffix in ("/blobs/uploads/", "/blobs/uploads"):
        if rest.endswith(suffix):
            return RegistryResource.UPLOADS, rest.removesuffix(suffix), ""
    head, _, item = rest.rpartition("/")
    if head.endswith("/tags") and item == "list":
        return RegistryResource.TAGS, head.removesuffix("/tags"), ""
    for suffix, resource in _RESOURCE_SUFFIXES:
        if item and head.endswith(suffix):
            return resource, head.removesuffix(suffix), item
    raise EndpointNotFound(path)
