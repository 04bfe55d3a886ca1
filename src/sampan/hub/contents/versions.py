"""Decide whether a vulnerability report affects a version. Pure.

OSV reports have lists of versions, and ranges of events (introduced, fixed, ...) that are ordered
as the package's ecosystem orders versions. A version that can't be parsed is in no range.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any

import msgspec
from univers import versions as orders

_ORDERS: dict[str, type[orders.Version]] = {
    "Debian": orders.DebianVersion,
    "Ubuntu": orders.DebianVersion,
    "Alpine": orders.AlpineLinuxVersion,
    "Wolfi": orders.AlpineLinuxVersion,
    "Chainguard": orders.AlpineLinuxVersion,
    "AlmaLinux": orders.RpmVersion,
    "Rocky Linux": orders.RpmVersion,
    "Red Hat": orders.RpmVersion,
    "SUSE": orders.RpmVersion,
    "openSUSE": orders.RpmVersion,
    "PyPI": orders.PypiVersion,
    "npm": orders.SemverVersion,
    "Go": orders.GolangVersion,
    "Maven": orders.MavenVersion,
    "RubyGems": orders.RubygemsVersion,
}
_DISTRIBUTIONS: dict[str, Callable[[str], str]] = {
    "debian": lambda release: f"Debian:{release}",
    "ubuntu": lambda release: f"Ubuntu:{release}",
    "alpine": lambda release: "Alpine:v" + ".".join(release.split(".")[:2]),
    "wolfi": lambda _: "Wolfi",
    "chainguard": lambda _: "Chainguard",
    "almalinux": lambda release: f"AlmaLinux:{release.split('.')[0]}",
    "rocky": lambda release: f"Rocky Linux:{release.split('.')[0]}",
}
_LANGUAGES = {"pypi": "PyPI", "npm": "npm", "golang": "Go", "maven": "Maven", "gem": "RubyGems"}


class OsvEvent(msgspec.Struct, frozen=True):
    introduced: str = ""
    fixed: str = ""
    last_affected: str = ""


class OsvRange(msgspec.Struct, frozen=True):
    type: str = ""
    events: list[OsvEvent] = []


class Affected(msgspec.Struct, frozen=True):
    """The versions of one package that a report affects."""

    ranges: list[OsvRange] = []
    versions: list[str] = []


def name_ecosystem(kind: str, distribution: str, release: str) -> str:
    """Return OSV's ecosystem for such a package, or "" if it has no reports."""
    if kind in _LANGUAGES:
        return _LANGUAGES[kind]
    name = _DISTRIBUTIONS.get(distribution)
    return name(release) if name else ""


def simplify(ecosystem: str) -> str:
    """Drop `:LTS` from an ecosystem's name, which images don't have in their release."""
    return ecosystem.removesuffix(":LTS")


def is_version_affected(report: Affected, ecosystem: str, version: str) -> bool:
    if version in report.versions:
        return True
    order = ecosystem.partition(":")[0]
    mine = _parse(order, version)
    if mine is None:
        return False
    return any(_is_within(span.events, order, mine) for span in report.ranges if span.type != "GIT")


def find_fix(report: Affected, ecosystem: str, version: str) -> str:
    """Return the first later version that fixes the vulnerability, or "" if there is none."""
    order = ecosystem.partition(":")[0]
    mine = _parse(order, version)
    if mine is None:
        return ""
    fixed_versions = [event.fixed for span in report.ranges for event in span.events if event.fixed]
    later = [
        (there, text) for text in fixed_versions if (there := _parse(order, text)) and there > mine
    ]
    return min(later)[1] if later else ""


def _is_within(events: Sequence[OsvEvent], order: str, mine: Any) -> bool:
    """Return whether the version is affected: the last event at or before it decides."""
    is_affected = False
    for event in sorted(events, key=lambda event: _rank(order, event)):
        if event.introduced:
            if event.introduced == "0" or _is_at_least(order, mine, event.introduced):
                is_affected = True
        elif event.fixed and _is_at_least(order, mine, event.fixed):
            is_affected = False
        elif event.last_affected:
            last = _parse(order, event.last_affected)
            if last is not None and mine > last:
                is_affected = False
    return is_affected


def _rank(order: str, event: OsvEvent) -> Any:
    """Return the key that sorts events by version; reports may list them in any order."""
    text = event.introduced or event.fixed or event.last_affected
    parsed = None if text == "0" else _parse(order, text)
    return (parsed is not None, parsed if parsed is not None else 0)


def _is_at_least(order: str, mine: Any, text: str) -> bool:
    """Return whether the parsed version `installed` is `text` or later in the version `scheme`."""
    other = _parse(order, text)
    return other is not None and mine >= other


@lru_cache(maxsize=10_000)
def _parse(order: str, text: str) -> Any:
    """Parse a version in an ecosystem's `scheme`; None if invalid or the scheme is unknown."""
    if order not in _ORDERS or not text:
        return None
    try:
        return _ORDERS[order](text)
    except (orders.InvalidVersion, ValueError, TypeError):
        return None
