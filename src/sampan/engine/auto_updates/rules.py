"""The labels of automatic updates, and the choice of a release. Pure.

The engine records each release that it has seen as a service's newest one. They are kept in their
order, so that the newest one that has outlasted the cooldown can be installed, however many have
followed it.
"""

import re
from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.concurrency.clock import is_in_future
from sampan.lib.go.goduration import UNITS_NS, parse_duration_ns
from sampan.oci.digest import Digest
from sampan.oci.tags import compile_rule
from sampan.wire.extensions.label_values import WINDOW, normalize_duration
from sampan.wire.extensions.labels import (
    COOLDOWN,
    UPDATE,
    UPDATE_WINDOW,
)


class UpdateRule(Struct, frozen=True):
    """`tags` matches the tags that may replace the current one; None allows only that one."""

    tags: re.Pattern[str] | None
    cooldown_ns: int
    window: str


class SeenRelease(Struct, frozen=True):
    """A release seen in the registry, with the first and last time at which it was the newest."""

    tag: str
    digest: Digest
    first_ns: int
    last_ns: int


def parse_rule(labels: Mapping[str, str], tag: str, default_window: str) -> UpdateRule:
    """Parse the labels of a container whose image has `tag`. Raises InvalidArgument."""
    window = labels.get(UPDATE_WINDOW, default_window)
    # Called only to validate the window.
    is_window_open(window, 0)
    cooldown_ns = parse_long_duration_ns(COOLDOWN, labels.get(COOLDOWN, "0"))
    return UpdateRule(compile_rule(labels[UPDATE], tag), cooldown_ns, window)


def parse_long_duration_ns(name: str, text: str) -> int:
    """Parse a duration that may have days and weeks. Raises InvalidArgument, naming `name`."""
    try:
        return parse_duration_ns(normalize_duration(text))
    except ValueError:
        raise InvalidArgument(
            f"invalid {name} {text!r}: use a duration such as 12h or 3d"
        ) from None


def parse_interval_ns(text: str) -> int:
    """Parse the setting `update-interval`. Raises InvalidArgument."""
    if (interval_ns := parse_long_duration_ns("update-interval", text)) < UNITS_NS["s"]:
        raise InvalidArgument(f"invalid update-interval {text!r}: it must be at least 1s")
    return interval_ns


def is_window_open(window: str, minute: int) -> bool:
    """Return whether a minute of the day is in the window `HH:MM-HH:MM`; "" is always open.

    The end is exclusive, and the window may span midnight. Raises InvalidArgument if it is
    malformed or has no length.
    """
    if not window:
        return True
    match = WINDOW.fullmatch(window)
    if match is None or _read_minute(match, 1) == _read_minute(match, 3):
        raise InvalidArgument(
            f"invalid update window {window!r}: use a time range such as 02:00-05:00"
        )
    start = _read_minute(match, 1)
    end = _read_minute(match, 3)
    if start < end:
        return start <= minute < end
    return minute >= start or minute < end  # it spans midnight


def _read_minute(match: re.Match[str], group: int) -> int:
    """Return the minute of the day whose hour is in a group, and whose minute is in the next."""
    return int(match[group]) * 60 + int(match[group + 1])


def add_newest(
    seen_releases: Sequence[SeenRelease], newest: SeenRelease, tags: Collection[str]
) -> list[SeenRelease]:
    """Add the newest release, and drop withdrawn ones: tags not in `tags`, and reverted pushes.

    A release that was seen before keeps its `first_ns`, and later releases are dropped. A cooldown
    restarts if a wrong clock has dated its start in the future.
    """
    now_ns = newest.last_ns
    retained: list[SeenRelease] = []
    for seen_release in seen_releases:
        if seen_release.tag not in tags:
            continue
        first_ns = now_ns if is_in_future(seen_release.first_ns, now_ns) else seen_release.first_ns
        if seen_release.tag == newest.tag and seen_release.digest == newest.digest:
            return [*retained, replace(newest, first_ns=first_ns)]
        last_ns = seen_release.last_ns if first_ns == seen_release.first_ns else now_ns
        retained.append(replace(seen_release, first_ns=first_ns, last_ns=last_ns))
    return [*retained, newest]


def list_newer(
    seen_releases: Sequence[SeenRelease], running: Collection[str], created_ns: int
) -> list[SeenRelease]:
    """Return the releases that came after a container's image, which has the digests `running`.

    If that image was never sighted, returns the releases seen since the container's creation, and
    always the newest.
    """
    positions = [
        position
        for position, seen_release in enumerate(seen_releases)
        if seen_release.digest in running
    ]
    if positions:
        return list(seen_releases[positions[-1] + 1 :])
    recent = [
        seen_release for seen_release in seen_releases[:-1] if seen_release.last_ns >= created_ns
    ]
    return [*recent, *seen_releases[-1:]]


def choose_release(
    newer: Sequence[SeenRelease], failures: Mapping[Digest, str], cooldown_ns: int, now_ns: int
) -> tuple[SeenRelease | None, str]:
    """Return a release and the reason not to install it, which is "" if it is due now.

    The release is the newest unbanned one whose cooldown has passed, or else the oldest that waits,
    or else the newest banned one, or None ("up to date").
    """
    untried = [release for release in newer if release.digest not in failures]
    for release in reversed(untried):
        if not cooldown_ns or release.first_ns + cooldown_ns <= now_ns:
            return release, ""
    if untried:
        remaining = _format_remaining(untried[0].first_ns + cooldown_ns - now_ns)
        return untried[0], f"waits: the cooldown ends in {remaining}"
    if newer:
        return newer[-1], f"failed, not tried again: {failures[newer[-1].digest]}"
    return None, "up to date"


def _format_remaining(remaining_ns: int) -> str:
    """Format a duration like `1d2h5m`, rounded up to minutes and without zero parts."""
    minutes = (remaining_ns + UNITS_NS["m"] - 1) // UNITS_NS["m"]
    parts = {"d": minutes // 1440, "h": minutes // 60 % 24, "m": minutes % 60}
    return "".join(f"{count}{unit}" for unit, count in parts.items() if count)
