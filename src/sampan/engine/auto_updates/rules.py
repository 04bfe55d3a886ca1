"""The labels of automatic updates, and the choice of a release. Pure.

A *sighting* is a release that the engine saw as the newest one. The sightings of a service are kept
in their order, so that the newest one that has outlasted the cooldown can be installed, however
many have followed it.
"""

import re
from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.concurrency.clock import is_ahead
from sampan.lib.go.goduration import UNITS_NS, parse_duration_ns
from sampan.lib.labels import COOLDOWN, UPDATE, UPDATE_WINDOW, WINDOW, tidy_span
from sampan.oci.digest import Digest
from sampan.oci.tags import compile_rule


class UpdateRule(Struct, frozen=True):
    """`tags` matches the tags that may replace the present one; None allows only that one."""

    tags: re.Pattern[str] | None
    cooldown_ns: int
    window: str


class Sighting(Struct, frozen=True):
    """A release, with the first and the last time at which it was the newest."""

    tag: str
    digest: Digest
    first_ns: int
    last_ns: int


def parse_rule(labels: Mapping[str, str], tag: str, default_window: str) -> UpdateRule:
    """Parse the labels of a container whose image has `tag`. Raises InvalidArgument."""
    window = labels.get(UPDATE_WINDOW, default_window)
    is_open(window, 0)
    cooldown_ns = parse_span_ns(COOLDOWN, labels.get(COOLDOWN, "0"))
    return UpdateRule(compile_rule(labels[UPDATE], tag), cooldown_ns, window)


def parse_span_ns(name: str, text: str) -> int:
    """Parse a duration that may have days and weeks. Raises InvalidArgument, naming `name`."""
    try:
        return parse_duration_ns(tidy_span(text))
    except ValueError:
        raise InvalidArgument(f"invalid {name} {text!r}: it is a time like 12h or 3d") from None


def parse_interval_ns(text: str) -> int:
    """Parse the setting `update-interval`. Raises InvalidArgument."""
    if (interval_ns := parse_span_ns("update-interval", text)) < UNITS_NS["s"]:
        raise InvalidArgument(f"invalid update-interval {text!r}: it is at least 1s")
    return interval_ns


def is_open(window: str, minute: int) -> bool:
    """Return whether a minute of the day is in the window; "" is always. Raises InvalidArgument."""
    if not window:
        return True
    match = WINDOW.fullmatch(window)
    start, end = (int(match[n]) * 60 + int(match[n + 1]) for n in (1, 3)) if match else (0, 0)
    if start == end:
        raise InvalidArgument(f"invalid update window {window!r}: it is like 02:00-05:00")
    return start <= minute < end if start < end else not end <= minute < start


def note_newest(
    sightings: Sequence[Sighting], newest: Sighting, tags: Collection[str]
) -> list[Sighting]:
    """Add the newest release, and drop withdrawn ones: tags not in `tags`, and reverted pushes.

    A cooldown begins anew if a wrong clock has dated its beginning in the future.
    """
    now_ns = newest.last_ns
    kept = [
        replace(one, first_ns=now_ns, last_ns=now_ns) if is_ahead(one.first_ns, now_ns) else one
        for one in sightings
        if one.tag in tags
    ]
    for place, one in enumerate(kept):
        if (one.tag, one.digest) == (newest.tag, newest.digest):
            return [*kept[:place], replace(one, last_ns=newest.last_ns)]
    return [*kept, newest]


def list_newer(
    sightings: Sequence[Sighting], running: Collection[str], created_ns: int
) -> list[Sighting]:
    """Return the releases that came after a container's image, which has the digests `running`.

    If that image was never sighted, only releases seen since the container's creation are newer.
    """
    places = [place for place, one in enumerate(sightings) if one.digest in running]
    if places:
        return list(sightings[places[-1] + 1 :])
    return [one for one in sightings[:-1] if one.last_ns >= created_ns] + list(sightings[-1:])


def choose_release(
    newer: Sequence[Sighting], failures: Mapping[Digest, str], cooldown_ns: int, now_ns: int
) -> tuple[Sighting | None, str]:
    """Return the release to install now, or else the next one or None, and why not to install."""
    untried = [one for one in newer if one.digest not in failures]
    if ripe := [one for one in untried if one.first_ns + cooldown_ns <= now_ns or not cooldown_ns]:
        return ripe[-1], ""
    if untried:
        minutes = -((now_ns - untried[0].first_ns - cooldown_ns) // UNITS_NS["m"])
        parts = {"d": minutes // 1440, "h": minutes // 60 % 24, "m": minutes % 60}
        left = "".join(f"{count}{unit}" for unit, count in parts.items() if count)
        return untried[0], f"waits: the cooldown ends in {left}"
    if newer:
        return newer[-1], f"failed, not tried again: {failures[newer[-1].digest]}"
    return None, "up to date"
