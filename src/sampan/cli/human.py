"""Human-readable formatting of IDs, ages, times and text for listings."""

import time
from _collections_abc import Callable, Mapping

from sampan.lib.units import format_human_duration, format_human_size

SHORT_ID_LENGTH = 12
ELLIPSIS = "…"


def shorten_id(identifier: str) -> str:
    """Return the first 12 characters of an ID, without `sha256:`."""
    return identifier.removeprefix("sha256:")[:SHORT_ID_LENGTH]


def shorten(text: str, length: int) -> str:
    """Cut the text to `length` characters, the last of which is an ellipsis if it was cut."""
    return text if len(text) <= length else text[: length - 1] + ELLIPSIS


def format_age(created_s: float) -> str:
    """Format the time since a Unix timestamp, such as "5 minutes ago"."""
    return format_human_duration(time.time() - created_s) + " ago"


def format_local_time(timestamp_s: float) -> str:
    """Format Unix seconds as Go prints a time: "2026-11-22 01:55:26 +0000 UTC"."""
    return time.strftime("%Y-%m-%d %H:%M:%S %z %Z", time.localtime(timestamp_s))


def format_date(timestamp_s: float) -> str:
    """Format a timestamp in local time, in a form that `--since` and `--backup` accept."""
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(timestamp_s))


def format_next_run(timestamp_s: float) -> str:
    """Format a schedule's next run with the local time zone, which may not be the schedule's."""
    return time.strftime("%Y-%m-%d %H:%M %Z", time.localtime(timestamp_s))


def format_utc(timestamp: str) -> str:
    """Format an engine's RFC 3339 time as `inspect --pretty` shows it."""
    return timestamp.replace("T", " ").replace("Z", " +0000 utc")


def format_size(size_bytes: float) -> str:
    """Format a size with three digits, as listings of containers and images do."""
    return format_human_size(size_bytes, digits=3)


def parse_seconds(timestamp: str) -> float:
    """Return the Unix seconds of an RFC 3339 timestamp, or 0 if the timestamp is invalid."""
    from sampan.lib.go.gotime import parse_ns
    from sampan.lib.units import NANOS

    try:
        return parse_ns(timestamp) / NANOS
    except ValueError:
        return 0.0


def format_bool(value: object) -> str:
    return "true" if value else "false"


def format_labels(labels: Mapping[str, str] | None) -> str:
    """Join the labels as sorted `key=value` pairs with commas."""
    return ",".join(f"{key}={value}" for key, value in sorted((labels or {}).items()))


def format_label_lines(title: str, labels: Mapping[str, str] | None) -> str:
    """Format labels as `inspect --pretty` lists them below a title, or return "" for none."""
    lines = "".join(f" - {key}={value}\n" for key, value in sorted((labels or {}).items()))
    return lines and f"{title}:\n{lines}"


def make_label_heading(name: str) -> str:
    """Return the heading of `{{.Label "com.example.some-name"}}`: "some name"."""
    return name.rpartition(".")[2].replace("-", " ").replace("_", " ")


def make_label_getter(labels: Mapping[str, str] | None) -> Callable[[str], str]:
    """Return the function behind `{{.Label "name"}}`, which gives "" for a missing label."""
    return lambda name: (labels or {}).get(name, "")


def make_natural_key(name: str) -> list[tuple[int, str]]:
    """Return a sort key in which digits compare as numbers: net2 comes before net10."""
    parts: list[tuple[int, str]] = []
    digits = ""
    for character in name + "\0":
        if character.isdecimal():
            digits += character
            continue
        if digits:
            parts.append((int(digits), ""))
            digits = ""
        parts.append((ord(character), character))
    return parts
