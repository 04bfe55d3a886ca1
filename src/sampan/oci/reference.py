"""Image references: parsing, and the canonical and familiar forms.

    busybox                    docker.io/library/busybox
    ns/im:1                    docker.io/ns/im:1
    localhost/im               localhost/im
    reg.example:5000/a/b@sha256:..  itself

The first component is a registry if it has a dot, a colon or an upper-case letter, or is
`localhost`. A missing tag stays missing until `with_default_tag`. Messages are those of
distribution/reference as the CLI 28 shows them.
"""

import re

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.oci.digest import Digest, parse_digest

DEFAULT_DOMAIN = "docker.io"
LEGACY_DOMAIN = "index.docker.io"
OFFICIAL_REPO_PREFIX = "library/"
DEFAULT_TAG = "latest"
MAX_NAME_LENGTH = 255

_COMPONENT = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_PATH = rf"{_COMPONENT}(?:/{_COMPONENT})*"
_LABEL = r"(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])"
_DOMAIN = rf"(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?"
_TAG = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}"
_DIGEST = r"[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}"
_REFERENCE_PATTERN = re.compile(rf"({_DOMAIN})/({_PATH})(?::({_TAG}))?(?:@({_DIGEST}))?", re.ASCII)
_IDENTIFIER_PATTERN = re.compile(r"[a-f0-9]{64}")
_TAG_PATTERN = re.compile(_TAG, re.ASCII)


class InvalidReference(InvalidArgument):
    def __init__(self, reason: str = "") -> None:
        super().__init__(f"invalid reference format{': ' if reason else ''}{reason}")


class HexRepositoryName(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(
            f"invalid repository name ({text}), cannot specify 64-byte hexadecimal strings"
        )


class InvalidTag(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("invalid tag format")


class Reference(Struct, frozen=True):
    """A parsed name; `str()` is canonical."""

    domain: str
    path: str
    tag: str | None = None
    digest: Digest | None = None

    @property
    def name(self) -> str:
        """Canonical, without tag and digest: docker.io/library/busybox."""
        return f"{self.domain}/{self.path}"

    @property
    def familiar_name(self) -> str:
        """The name as users write it: busybox."""
        # docker.io/reg.example/im isn't reg.example/im
        if self.domain != DEFAULT_DOMAIN or _has_domain(self.path):
            return self.name
        short = self.path.removeprefix(OFFICIAL_REPO_PREFIX)
        # library/ns/im isn't ns/im
        return self.path if "/" in short and short != self.path else short

    @property
    def familiar(self) -> str:
        """The name as users write it, with its tag and digest: busybox:latest."""
        return self.familiar_name + self._format_suffix()

    def __str__(self) -> str:
        return self.name + self._format_suffix()

    def _format_suffix(self) -> str:
        """Return `:tag` and `@digest`, each if the reference has it."""
        tag = f":{self.tag}" if self.tag is not None else ""
        return f"{tag}@{self.digest}" if self.digest is not None else tag

    def with_default_tag(self) -> "Reference":
        """Add `latest` if there is neither tag nor digest."""
        if self.tag is None and self.digest is None:
            return replace(self, tag=DEFAULT_TAG)
        return self

    def with_tag(self, tag: str) -> "Reference":
        """Replace the tag. Raises InvalidTag."""
        if not _TAG_PATTERN.fullmatch(tag):
            raise InvalidTag
        return replace(self, tag=tag)

    def with_digest(self, digest: Digest) -> "Reference":
        return replace(self, digest=digest)

    def without_tag(self) -> "Reference":
        """Return the reference with neither tag nor digest."""
        return replace(self, tag=None, digest=None)


def parse_reference(text: str) -> Reference:
    """Parse and normalize an image's name, without adding a default tag.

    Raises InvalidArgument, also for 64 hex digits or a name above 255 characters.
    """
    if _IDENTIFIER_PATTERN.fullmatch(text):
        raise HexRepositoryName(text)
    domain, rest = _split_domain(text)
    repository = rest.partition("@")[0].partition(":")[0]
    if repository.lower() != repository:
        raise InvalidReference(f"repository name ({repository}) must be lowercase")
    match = _REFERENCE_PATTERN.fullmatch(f"{domain}/{rest}")
    if match is None:
        raise InvalidReference
    name, path, tag, digest = match.groups()
    if len(name) + 1 + len(path) > MAX_NAME_LENGTH:
        raise InvalidArgument(f"repository name must not be more than {MAX_NAME_LENGTH} characters")
    return Reference(name, path, tag, parse_digest(digest) if digest else None)


def _has_domain(text: str) -> bool:
    """Return whether the text has a slash, and its first component is a registry."""
    first, slash, _ = text.partition("/")
    return bool(slash) and (
        "." in first or ":" in first or first == "localhost" or first.lower() != first
    )


def _split_domain(text: str) -> tuple[str, str]:
    """Split a reference into domain and rest, with Docker Hub's defaults and `library/` prefix."""
    domain, rest = text.split("/", 1) if _has_domain(text) else (DEFAULT_DOMAIN, text)
    if domain == LEGACY_DOMAIN:
        domain = DEFAULT_DOMAIN
    if domain == DEFAULT_DOMAIN and "/" not in rest:
        rest = OFFICIAL_REPO_PREFIX + rest
    return domain, rest
