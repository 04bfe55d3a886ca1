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

_NAME = re.compile(r"[a-z0-9._/-]*(?:\*[a-z0-9._/-]*)?")
_HTTP = ("http://", "https://")


class CopySide(Struct, frozen=True):
    """One side of a copy; `host` is "" for this hub, and `name` may have one `*`."""

    host: str
    name: str
    scheme: str = ""

    @property
    def is_here(self) -> bool:
        """Return whether this side is on this hub rather than in another registry."""
        return not self.host

    @property
    def is_pattern(self) -> bool:
        return "*" in self.name

    def match(self, name: str) -> str | None:
        """Return the part of `name` matched by `*` ("" without `*`), or None if no match."""
        before, star, after = self.name.partition("*")
        if not star:
            return "" if name == self.name else None
        fits = len(name) > len(before + after) and name.startswith(before) and name.endswith(after)
        return name[len(before) : len(name) - len(after)] if fits else None

    def fill(self, rest: str) -> str:
        """Return the repository name with its `*` replaced by `rest`."""
        return self.name.replace("*", rest)


def parse_place(text: str) -> CopySide:
    """Parse `[[SCHEME://]HOST/]NAME`, where NAME may contain one `*`. Raises InvalidArgument."""
    scheme = next((scheme for scheme in _HTTP if text.startswith(scheme)), "")
    rest = text.removeprefix(scheme).strip("/")
    first, slash, name = rest.partition("/")
    is_host = scheme or set(".:") & set(first) or (slash and first == "localhost")
    host = first if is_host else ""
    name = name if host else rest
    if host == "docker.io" and "/" not in name:
        name = f"library/{name}"
    if not name or not _NAME.fullmatch(name):
        raise InvalidArgument(
            f"{text!r} is not a valid repository or pattern",
            hint="write crew/app, crew/* or reg.example/team/*",
        )
    return CopySide(host, name, scheme.removesuffix("://"))


def check_pair(source: CopySide, target: CopySide) -> None:
    """Raise InvalidArgument unless exactly one side is this hub and both or neither have `*`."""
    if source.is_here == target.is_here:
        where = "both are on this hub" if source.is_here else "neither is on this hub"
        raise InvalidArgument(f"exactly one side must be another registry: {where}")
    if source.is_pattern != target.is_pattern:
        raise InvalidArgument("* must be used on both sides or on neither")


def is_tag_wanted(patterns: Iterable[str], tag: str) -> bool:
    """Return whether the tag matches one of the patterns; without patterns all tags do."""
    given = list(patterns)
    return not given or matches_any(tag, given)
