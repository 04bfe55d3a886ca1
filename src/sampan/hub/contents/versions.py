"""Decide whether a vulnerability report affects a version. Pure.

OSV reports have lists of versions, and ranges of events (introduced, fixed, ...) that are ordered
as the package's ecosystem orders versions. A version that can't be parsed is in no range.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any

import msgspec
from univers import versions as orders

_VERSION_TYPES: dict[str, type[orders.Version]] = {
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
_DISTRIBUTION_ECOSYSTEMS: dict[str, Callable[[str], str]] = {
    "debian": lambda release: f"Debian:{release}",
    "ubuntu": lambda release: f"Ubuntu:{release}",
    "alpine": lambda release: "Alpine:v" + ".".join(release.split(".")[:2]),
    "wolfi": lambda _: "Wolfi",
    "chainguard": lambda _: "Chainguard",
    "almalinux": lambda release: f"AlmaLinux:{release.split('.')[0]}",
    "rocky": lambda release: f"Rocky Linux:{release.split('.')[0]}",
}
_LANGUAGE_ECOSYSTEMS = {
    "pypi": "PyPI",
    "npm": "npm",
    "golang": "Go",
    "maven": "Maven",
    "gem": "RubyGems",
}


class OsvEvent(msgspec.Struct, frozen=True):
    introduced: str = ""
    fixed: str = ""
    last_affected: str = ""


class OsvRange(msgspec.Struct, frozen=True):
    type: str = ""
    events: list[OsvEvent] = []


class OsvAffected(msgspec.Struct, frozen=True):
    """The versions of one package that a report affects."""

    ranges: list[OsvRange] = []
    versions: list[str] = []


def get_ecosystem(kind: str, distribution: str, release: str) -> str:
    """Return OSV's ecosystem, such as "PyPI" or "Debian:12", or "" if there is none.

    A language package's `kind` decides; for other packages the distribution and release do.
    """
    if kind in _LANGUAGE_ECOSYSTEMS:
        return _LANGUAGE_ECOSYSTEMS[kind]
    formatter = _DISTRIBUTION_ECOSYSTEMS.get(distribution)
    return formatter(release) if formatter else ""


def normalize_ecosystem(ecosystem: str) -> str:
    """Drop `:LTS` from an ecosystem's name, which images don't have in their release."""
    return ecosystem.removesuffix(":LTS")


def is_version_affected(report: OsvAffected, ecosystem: str, version: str) -> bool:
    """Return whether the report lists the version or has a range, other than GIT, that holds it."""
    if version in report.versions:
        return True
    scheme = ecosystem.partition(":")[0]
    installed = _parse_version(scheme, version)
    if installed is None:
        return False
    return any(
        _is_within(version_range.events, scheme, installed)
        for version_range in report.ranges
        if version_range.type != "GIT"
    )


def find_fix(report: OsvAffected, ecosystem: str, version: str) -> str:
    """Return the lowest fixed version above `version`; "" if none or `version` is unparsable."""
    scheme = ecosystem.partition(":")[0]
    installed = _parse_version(scheme, version)
    if installed is None:
        return ""
    fixed_versions = [
        event.fixed
        for version_range in report.ranges
        for event in version_range.events
        if event.fixed
    ]
    later = [
        (parsed, text)
        for text in fixed_versions
        if (parsed := _parse_version(scheme, text)) and parsed > installed
    ]
    return min(later)[1] if later else ""


def _is_within(events: Sequence[OsvEvent], scheme: str, installed: Any) -> bool:
    """Return whether the version is affected: the last event at or before it decides.

    An `introduced` of "0" matches every version, and `last_affected` is inclusive. Events with
    unparsable versions are ignored.
    """
    is_affected = False
    for event in sorted(events, key=lambda event: _make_sort_key(scheme, event)):
        if event.introduced:
            if event.introduced == "0" or _is_at_least(scheme, installed, event.introduced):
                is_affected = True
        elif event.fixed and _is_at_least(scheme, installed, event.fixed):
            is_affected = False
        elif event.last_affected:
            last = _parse_version(scheme, event.last_affected)
            if last is not None and installed > last:
                is_affected = False
    return is_affected


def _make_sort_key(scheme: str, event: OsvEvent) -> Any:
    """Return the key that sorts events by version, with "0" and unparsable versions first."""
    text = event.introduced or event.fixed or event.last_affected
    parsed = None if text == "0" else _parse_version(scheme, text)
    return (parsed is not None, parsed if parsed is not None else 0)


def _is_at_least(scheme: str, installed: Any, text: str) -> bool:
    """Return whether the parsed `installed` is `text` or later; False if `text` is unparsable."""
    other = _parse_version(scheme, text)
    return other is not None and installed >= other


@lru_cache(maxsize=10_000)
def _parse_version(scheme: str, text: str) -> Any:
    """Parse a version in an ecosystem's `scheme`; None if invalid or the scheme is unknown."""
    if scheme not in _VERSION_TYPES or not text:
        return None
    try:
        return _VERSION_TYPES[scheme](text)
    except (orders.InvalidVersion, ValueError, TypeError):
        return None
