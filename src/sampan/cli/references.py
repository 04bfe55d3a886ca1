"""Image references as the command line sends them.

Docker's client normalises names where the engine expects a canonical one (pull, push, tag,
commit): `busybox` becomes `docker.io/library/busybox`. Only the checks that must fail before a
request is made are done here; the engine has the full grammar.
"""

from sampan.errors import InvalidArgument
from sampan.lib.jsontext import encode

DEFAULT_DOMAIN = "docker.io"
DOCKER_HUB_AUTH_KEY = "https://index.docker.io/v1/"

_LOWER_ALNUM = frozenset("abcdefghijklmnopqrstuvwxyz0123456789")
_PATH_CHARS = _LOWER_ALNUM | frozenset("._-/")
_TAG_CHARS = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZ_.-") | _LOWER_ALNUM
_HEX_DIGITS = frozenset("0123456789abcdef")
MAX_TAG_LENGTH = 128
MAX_NAME_LENGTH = 255
PLATFORM_FIELDS = ("os", "architecture", "variant")


class BadReference(InvalidArgument):
    """An invalid image reference, reported with Docker's message."""


def split_reference(text: str) -> tuple[str, str]:
    """Return an image's canonical name, and its tag or digest or "". Raises BadReference.

    If both are present, the digest is returned.
    """
    if len(text) == 64 and _HEX_DIGITS.issuperset(text):
        raise BadReference(
            f"invalid repository name ({text}), cannot specify 64-byte hexadecimal strings"
        )
    rest, at, digest = text.partition("@")
    name, tag = _split_tag(rest)
    domain, path = split_domain(name)
    _check_path(path)
    if tag and (not _TAG_CHARS.issuperset(tag) or tag[0] in ".-" or len(tag) > MAX_TAG_LENGTH):
        raise BadReference("invalid reference format")
    if at and not _is_digest(digest):
        raise BadReference("invalid reference format")
    if rest.endswith(":") or len(path) > MAX_NAME_LENGTH:
        raise BadReference("invalid reference format")
    return f"{domain}/{path}", digest or tag


def _split_tag(text: str) -> tuple[str, str]:
    """Split `name[:tag]`; the tag is "" if there is none. A registry's port is not a tag."""
    name, colon, tag = text.rpartition(":")
    return (name, tag) if colon and "/" not in tag else (text, "")


def split_domain(name: str) -> tuple[str, str]:
    """Return the registry's host and the repository's path there.

    The default host is docker.io, where a single-component path gets `library/`.
    """
    first, slash, rest = name.partition("/")
    is_domain = slash and (
        "." in first or ":" in first or first == "localhost" or first.lower() != first
    )
    if not is_domain:
        first = DEFAULT_DOMAIN
        rest = name
    if first == "index.docker.io":
        first = DEFAULT_DOMAIN
    if first == DEFAULT_DOMAIN and "/" not in rest:
        rest = f"library/{rest}"
    return first, rest


def _check_path(path: str) -> None:
    """Raise BadReference unless the text is a valid repository path of an image."""
    if path.lower() != path:
        raise BadReference(f"invalid reference format: repository name ({path}) must be lowercase")
    parts = path.split("/")
    if not _PATH_CHARS.issuperset(path) or not all(
        part and part[0] in _LOWER_ALNUM and part[-1] in _LOWER_ALNUM for part in parts
    ):
        raise BadReference("invalid reference format")


def _is_digest(text: str) -> bool:
    """Return whether the text is `ALGORITHM:` and at least 32 lowercase hexadecimal digits."""
    algorithm, colon, digits = text.partition(":")
    return bool(algorithm and colon) and len(digits) >= 32 and _HEX_DIGITS.issuperset(digits)


def shorten_name(name: str) -> str:
    """Return a canonical name without the default domain and `library/`."""
    return name.removeprefix(f"{DEFAULT_DOMAIN}/").removeprefix("library/")


def join_reference(name: str, tag_or_digest: str) -> str:
    """Return the name with its tag or digest."""
    if not tag_or_digest:
        return name
    return f"{name}@{tag_or_digest}" if ":" in tag_or_digest else f"{name}:{tag_or_digest}"


def get_auth_key(name: str) -> str:
    """Return the key under which config.json keeps the login for an image's registry."""
    domain, _ = split_domain(name)
    return DOCKER_HUB_AUTH_KEY if domain == DEFAULT_DOMAIN else domain


def encode_platform(text: str) -> str:
    """Encode os[/arch[/variant]] as the JSON that queries take since API 1.48."""
    return encode(dict(zip(PLATFORM_FIELDS, text.lower().split("/"), strict=False)))


def make_platform_query(text: str) -> list[tuple[str, str]]:
    """Return the query parameter for a `--platform` value, or none for ""."""
    return [("platform", encode_platform(text))] if text else []
