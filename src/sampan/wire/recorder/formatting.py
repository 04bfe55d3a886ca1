"""Formatting of recorded events in the reader's time zone. Also imported by the CLI."""

import time

# The kinds of facts that repeat during a crash loop.
CRASH_LOOP_KINDS = ("exited", "oom", "start-failed", "restarted", "unhealthy", "stopped")
EMAIL_URL_EXAMPLE = "'mailtos://USER:PASSWORD@example.com?smtp=smtp.example.com&to=me@example.com'"
_DAY_S = 86400


def format_local_time(time_s: float, preposition: str = "at") -> str:
    """Return "at 03:12", "yesterday at 03:12" or "on 3 Nov at 03:12".

    With another preposition, returns "since 03:12", "since yesterday 03:12" or "since 3 Nov 03:12".
    """
    then = time.localtime(time_s)
    today = time.localtime()
    clock = time.strftime("%H:%M", then)
    if then[:3] == today[:3]:
        return f"{preposition} {clock}"
    day = f"{then.tm_mday} {time.strftime('%b', then)}"
    if then[:3] == time.localtime(time.mktime((*today[:3], 12, 0, 0, 0, 0, -1)) - _DAY_S)[:3]:
        day = "yesterday"
    elif preposition == "at":
        day = f"on {day}"
    return f"{day} at {clock}" if preposition == "at" else f"{preposition} {day} {clock}"


def format_rough_duration(duration_s: float) -> str:
    """Format a duration in the largest unit that fits twice: "7 min", "3 days"; at least "1 s"."""
    for unit_s, unit in ((_DAY_S, "days"), (3600, "h"), (60, "min")):
        if duration_s >= 2 * unit_s:
            return f"{round(duration_s / unit_s)} {unit}"
    return f"{max(1, round(duration_s))} s"


def format_bytes(size: float) -> str:
    """Format a size in the binary units of `df -h`, with one decimal below 100: "1.5 GB".

    The next unit starts at 1000, and ".0" is dropped.
    """
    units = ["B", "kB", "MB", "GB", "TB"]
    while size >= 999.5 and len(units) > 1:
        size = size / 1024
        units = units[1:]
    return f"{size:.{size < 99.95:d}f}".removesuffix(".0") + f" {units[0]}"


def format_percent(value: float) -> str:
    """Format a percentage with one decimal only below 10: "0.2 %", "35 %"."""
    return f"{value:.{value < 10:d}f} %"


def format_milliseconds(duration_ms: float) -> str:
    """Format a duration as "3.5 ms" below 10 ms, "35 ms" below a second, or "1.2 s"."""
    return (
        f"{duration_ms / 1000:.1f} s"
        if duration_ms >= 1000
        else f"{duration_ms:.{duration_ms < 10:d}f} ms"
    )


def format_request_totals(count: int, errors: int, mean_ms: float) -> str:
    """Return "1,204 requests, 0.2 % with 5xx, 35 ms on average", or "no requests".

    Without errors, the share is "none".
    """
    if not count:
        return "no requests"
    share = f"{format_percent(100 * errors / count)}" if errors else "none"
    noun = "request" if count == 1 else "requests"
    return f"{count:,} {noun}, {share} with 5xx, {format_milliseconds(mean_ms)} on average"


def format_resolved_prefix(verb_phrase: str, time_s: float) -> str:
    """Return "Resolved since 03:12, when it VERB_PHRASE:" for a resolved problem."""
    return f"Resolved {format_local_time(time_s, 'since')}, when it {verb_phrase}:"


def format_problem_count(count: int) -> str:
    """Return "N problem(s)", or "All is well." for 0."""
    return f"{count} problem{'s' * (count > 1)}" if count else "All is well."


def format_open_since(since_s: float, time_s: float) -> str:
    """Return " (open since ...)" if the problem began over a minute before `time_s`, or ""."""
    return f" (open {format_local_time(since_s, 'since')})" * (time_s > since_s + 60)


def format_resolution_suffix(verb_phrase: str, time_s: float) -> str:
    """Return "; it VERB_PHRASE at 03:12", which says how and when a problem ended."""
    return f"; it {verb_phrase} {format_local_time(time_s)}"


def format_fact_sentence(verb_phrase: str, time_s: float, detail: str, context: str = "") -> str:
    """Return a fact's sentence without its subject: "VERB_PHRASE at 03:12DETAIL[; CONTEXT]"."""
    return f"{verb_phrase} {format_local_time(time_s)}{detail}" + (context and f"; {context}")


def format_diagnosis(cause: str, fix: str, *, is_likely: bool) -> str:
    """Return the lines "Cause: CAUSE." (or "Likely cause: CAUSE.") and "Fix: FIX."."""
    return f"{'Likely cause' if is_likely else 'Cause'}: {cause}.\nFix: {fix}."
