"""Formatting of recorded events in the reader's time zone. Also imported by the CLI."""

import time

LOOP_KINDS = ("exited", "oom", "start-failed", "restarted", "unhealthy", "stopped")  # in a loop
MAIL_FORM = "'mailtos://USER:PASSWORD@example.com?smtp=smtp.example.com&to=me@example.com'"
_DAY_S = 86400


def format_moment(moment_s: float, word: str = "at") -> str:
    """Return "at 03:12", "yesterday at 03:12" or "on 3 Nov at 03:12"; or with "since"."""
    then = time.localtime(moment_s)
    today = time.localtime()
    clock = time.strftime("%H:%M", then)
    if then[:3] == today[:3]:
        return f"{word} {clock}"
    day = f"{then.tm_mday} {time.strftime('%b', then)}"
    if then[:3] == time.localtime(time.mktime((*today[:3], 12, 0, 0, 0, 0, -1)) - _DAY_S)[:3]:
        day = "yesterday"
    elif word == "at":
        day = f"on {day}"
    return f"{day} at {clock}" if word == "at" else f"{word} {day} {clock}"


def format_span(span_s: float) -> str:
    """Format a duration in the largest unit that fits twice: "40 s", "7 min", "3 days"."""
    for unit_s, unit in ((_DAY_S, "days"), (3600, "h"), (60, "min")):
        if span_s >= 2 * unit_s:
            return f"{round(span_s / unit_s)} {unit}"
    return f"{max(1, round(span_s))} s"


def format_bytes(size: float) -> str:
    """Return a size in the binary units of `--memory 256m` and `df -h`: "256 MB"."""
    units = ["B", "kB", "MB", "GB", "TB"]
    while size >= 999.5 and len(units) > 1:
        size = size / 1024
        units = units[1:]
    return f"{size:.{size < 99.95:d}f}".removesuffix(".0") + f" {units[0]}"


def format_percent(value: float) -> str:
    return f"{value:.{value < 10:d}f} %"


def format_milliseconds(span_ms: float) -> str:
    return f"{span_ms / 1000:.1f} s" if span_ms >= 1000 else f"{span_ms:.{span_ms < 10:d}f} ms"


def tell_requests(count: int, errors: int, mean_ms: float) -> str:
    """Return "1,204 requests, 0.2 % with 5xx, 35 ms on average"."""
    if not count:
        return "no requests"
    share = f"{format_percent(100 * errors / count)}" if errors else "none"
    noun = "request" if count == 1 else "requests"
    return f"{count:,} {noun}, {share} with 5xx, {format_milliseconds(mean_ms)} on average"


def tell_over(what: str, moment_s: float) -> str:
    """Return the prefix for a resolved problem's description."""
    return f"Resolved {format_moment(moment_s, 'since')}, when it {what}:"


def count_problems(count: int) -> str:
    """Return "N problem(s)", or "All is well." for 0."""
    return f"{count} problem{'s' * (count > 1)}" if count else "All is well."


def tell_age(since_s: float, moment_s: float) -> str:
    """Return " (open since ...)" if the problem began over a minute before `time_s`, or ""."""
    return f" (open {format_moment(since_s, 'since')})" * (moment_s > since_s + 60)


def tell_end(what: str, moment_s: float) -> str:
    """Return the suffix that says how and when a problem ended."""
    return f"; it {what} {format_moment(moment_s)}"


def tell(what: str, moment_s: float, detail: str, context: str = "") -> str:
    """Return a fact's sentence without its subject: "was killed at 03:12 for ...; 40 s earlier"."""
    return f"{what} {format_moment(moment_s)}{detail}" + (context and f"; {context}")


def format_diagnosis(cause: str, fix: str, *, is_likely: bool) -> str:
    """Return a diagnosis as two lines."""
    return f"{'Likely cause' if is_likely else 'Cause'}: {cause}.\nFix: {fix}."
