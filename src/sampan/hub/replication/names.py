"""Replication source and target: one is this hub, the other is a remote registry. No I/O.

crew/*                    -> reg.example/team/*         * is the same text on both sides
docker.io/library/python  -> mirrors/python
http://10.0.0.5:5000/app  -> crew/app                   the scheme only where it isn't https
"""

import re
from collections.abc import Iterable

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.hub.retention.patterns import matches_any

_NAME_PATTERN = re.compile(r"[a-z0-9._/-]*(?:\*[a-z0-9._/-]*)?")
_SCHEME_PREFIXES = ("http://", "https://")


class ReplicationSide(Struct, frozen=True):
    """One side of a copy; `host` is "" for this hub, and `name` may have one `*`."""

    host: str
    name: str
    scheme: str = ""

    @property
    def is_local(self) -> bool:
        """Return whether this side is on this hub rather than in another registry."""
        return not self.host

    @property
    def is_pattern(self) -> bool:
        return "*" in self.name

    def match(self, name: str) -> str | None:
        """Return the non-empty part of `name` matched by `*` ("" without `*`); None if no match."""
        prefix, star, suffix = self.name.partition("*")
        if not star:
            return "" if name == self.name else None
        matches = (
            len(name) > len(prefix + suffix) and name.startswith(prefix) and name.endswith(suffix)
        )
        return name[len(prefix) : len(name) - len(suffix)] if matches else None

    def expand(self, wildcard_text: str) -> str:
        """Return the repository name with its `*` replaced by `wildcard_text`."""
        return self.name.replace("*", wildcard_text)


def parse_side(text: str) -> ReplicationSide:
    """Parse `[[SCHEME://]HOST/]NAME`, where NAME may contain one `*`.

    Raises InvalidArgument. The first segment is a host if it follows a scheme, contains "." or ":",
    or is "localhost". A docker.io name without a slash gets `library/`.
    """
    scheme = next((scheme for scheme in _SCHEME_PREFIXES if text.startswith(scheme)), "")
    rest = text.removeprefix(scheme).strip("/")
    first, slash, name = rest.partition("/")
    is_host = scheme or set(".:") & set(first) or (slash and first == "localhost")
    host = first if is_host else ""
    name = name if host else rest
    if host == "docker.io" and "/" not in name:
        name = f"library/{name}"
    if not name or not _NAME_PATTERN.fullmatch(name):
        raise InvalidArgument(
            f"{text!r} is not a valid repository or pattern",
            hint="write crew/app, crew/* or reg.example/team/*",
        )
    return ReplicationSide(host, name, scheme.removesuffix("://"))


def check_pair(source: ReplicationSide, target: ReplicationSide) -> None:
    """Raise InvalidArgument unless exactly one side is this hub and both or neither have `*`."""
    if source.is_local == target.is_local:
        reason = "both are on this hub" if source.is_local else "neither is on this hub"
        raise InvalidArgument(f"exactly one side must be another registry: {reason}")
    if source.is_pattern != target.is_pattern:
        raise InvalidArgument("* must be used on both sides or on neither")


def is_tag_selected(patterns: Iterable[str], tag: str) -> bool:
    """Return whether the tag matches one of the patterns; without patterns all tags do."""
    pattern_list = list(patterns)
    return not pattern_list or matches_any(tag, pattern_list)
