"""The syntax of label values that are durations, time windows, patterns or paths."""

from sampan.lib.go.goduration import UNITS_NS, format_duration, parse_duration_ns
from sampan.lib.text.lazy_regex import compile_lazily

WINDOW = compile_lazily(r"([01]?\d|2[0-3]):([0-5]\d)-([01]?\d|2[0-3]|24(?=:00)):([0-5]\d)")
_DURATION_UNITS_NS = {**UNITS_NS, "d": 24 * UNITS_NS["h"], "w": 7 * 24 * UNITS_NS["h"]}
# A lone "M" is left unchanged: it may mean months.
_UNIT = compile_lazily(
    r"(?i) *(ms|sec(?:ond)?s?|min(?:ute)?s?|h(?:ou)?rs?|days?|weeks?|[shdw]|(?-i:m)) *"
)


def normalize_duration(text: str) -> str:
    """Normalize a duration such as "3 days" or "1h 30min" to Go's syntax.

    Text in Go's syntax is returned unchanged. Raises ValueError, also for a negative duration.
    """
    abbreviated = _UNIT.sub(
        lambda unit: "ms" if unit[1].lower() == "ms" else unit[1][0].lower(), text
    )
    duration_ns = parse_duration_ns(abbreviated.replace("-", "?"), _DURATION_UNITS_NS)
    return (
        text if abbreviated == text and not set(text) & set("dw") else format_duration(duration_ns)
    )


def normalize_window(text: str) -> str:
    """Normalize an `HH:MM-HH:MM` window, removing spaces and replacing an en dash; "" is valid.

    Raises ValueError if it is malformed or both ends are equal.
    """
    normalized = "".join(text.split()).replace("\N{EN DASH}", "-")
    if normalized and (not WINDOW.fullmatch(normalized) or len(set(normalized.split("-"))) == 1):
        raise ValueError(text)
    return normalized


def check_pattern(text: str) -> str:
    """Return the text if it has the form `/REGEX/`, without compiling it. Raises ValueError."""
    if len(text) < 3 or not text[0] == text[-1] == "/":
        raise ValueError(text)
    return text


def check_path(text: str) -> str:
    """Return the text if it is a printable absolute path without spaces. Raises ValueError."""
    if not (text.startswith("/") and text.isprintable() and " " not in text):
        raise ValueError(text)
    return text


def normalize_paths(text: str) -> str:
    """Strip comma-separated paths and drop empty ones. Raises ValueError for a relative path."""
    paths = [path.strip() for path in text.split(",") if path.strip()]
    if not all(path.startswith("/") for path in paths):
        raise ValueError(text)
    return ",".join(paths)
