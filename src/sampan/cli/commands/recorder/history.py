"""`stats --since` and `logs --previous`: recorded resource usage and logs."""

import sys

from sampan.cli.command import Exit
from sampan.cli.commands.recorder.status import (
    call_recorder,
    make_directory_query,
    print_if_formatted,
)
from sampan.cli.commands.system.events import read_time_query
from sampan.cli.context import Context
from sampan.cli.terminal import get_size
from sampan.cli.type_hints import Any
from sampan.lib.go.gotime import format_ns, parse_ns, parse_since_until_ns
from sampan.lib.text.flags import Flags
from sampan.wire.recorder.formatting import (
    format_bytes,
    format_local_time,
    format_milliseconds,
    format_percent,
    format_request_totals,
    format_rough_duration,
)

_BARS = "▁▂▃▄▅▆▇█"
_CHART_MARGIN_COLUMNS = 52  # columns


def _render_sparkline(report: dict[str, Any], values: dict[int, float], scale: float) -> str:
    """Return a bar for each step, from 0 to `scale`, and a space for a step without a value."""
    steps = range(report["Since"], report["Until"] + 1, report["Step"])
    return "".join(
        _BARS[min(7, int(values[timestamp] / scale * 8))] if timestamp in values else " "
        for timestamp in steps
    )


def _render_series(report: dict[str, Any], series: dict[str, Any]) -> str:
    """Render a subject's name, usage charts, deploy marks and its domains' request charts.

    The row of deploy marks is omitted without deploys.
    """
    text = f"{series['Subject']}\n{_render_usage_charts(report, series)}"
    if deploys := series.get("Deploys"):
        positions = {
            int(timestamp_s - report["Since"]) // report["Step"] for timestamp_s in deploys
        }
        width = (report["Until"] - report["Since"]) // report["Step"] + 1
        marks = "".join("↑" if position in positions else " " for position in range(width))
        text += f"  {'Deploys':8}{marks}  the last {format_local_time(deploys[-1])}\n"
    return text + "".join(
        _render_request_charts(report, domain) for domain in series.get("Requests", ())
    )


def _render_request_charts(report: dict[str, Any], domain: dict[str, Any]) -> str:
    """Render a domain's totals, and sparklines of request count, 5xx share and mean latency.

    Without points, returns a "no requests" line.
    """
    if not domain["Points"]:
        return f"  {domain['Domain']}: no requests\n"
    counts = {timestamp: count for timestamp, count, _, _ in domain["Points"]}
    error_percents = {
        timestamp: 100 * errors / count for timestamp, count, errors, _ in domain["Points"]
    }
    latencies_ms = {timestamp: mean_ms for timestamp, _, _, mean_ms in domain["Points"]}
    total = sum(counts.values())
    errors = sum(errors for _, _, errors, _ in domain["Points"])
    mean_ms = sum(counts[timestamp] * latencies_ms[timestamp] for timestamp in counts) / total
    rate = max(counts.values()) * 60 / report["Step"]
    rows: list[Any] = [
        ("Count", counts, 10, f"{rate:,.{rate < 10:d}f} a minute"),
        ("5xx", error_percents, 10, format_percent(max(error_percents.values()))),
        ("Time", latencies_ms, 100, format_milliseconds(max(latencies_ms.values()))),
    ]
    text = f"  {domain['Domain']}: {format_request_totals(total, errors, mean_ms)}\n"
    for name, values, min_scale, peak in rows:
        sparkline = _render_sparkline(report, values, max(min_scale, *values.values()))
        text += f"  {name:8}{sparkline}  peak {peak}\n"
    return text


def _render_usage_charts(report: dict[str, Any], series: dict[str, Any]) -> str:
    """Render sparklines of peak CPU, memory and network usage, each with its mean and peak.

    Without points, returns a "no samples" line.
    """
    if not series["Points"]:
        return "  no samples in that time\n"
    times, cpu, cpu_peak, memory, memory_peak, limits, received, sent = zip(
        *series["Points"], strict=True
    )
    traffic = [
        received_rate + sent_rate for received_rate, sent_rate in zip(received, sent, strict=True)
    ]
    limit = f", limit {format_bytes(limits[-1])}" if limits[-1] else ""
    rows: list[Any] = [  # each chart has a minimum scale, so that small values look small
        ("CPU", cpu, cpu_peak, 10, format_percent, ""),
        (
            "Memory",
            memory,
            memory_peak,
            limits[-1] or 2 * min(memory_peak) or 1,
            format_bytes,
            limit,
        ),
        ("Network", traffic, traffic, 10240, lambda value: f"{format_bytes(value)}/s", ""),
    ]
    text = ""
    for name, means, peaks, min_scale, format_value, suffix in rows:
        chart = _render_sparkline(
            report, dict(zip(times, peaks, strict=True)), max(min_scale, *peaks)
        )
        summary = (
            f"mean {format_value(sum(means) / len(means))}, peak {format_value(max(peaks))}{suffix}"
        )
        text += f"  {name:8}{chart}  {summary}\n"
    return text


def print_charts(context: Context, flags: Flags, names: list[str]) -> int:
    """Print recorded resource usage as charts that fit the terminal, and return 0.

    --format prints the report instead. Prints a notice if nothing was recorded.
    """
    points = min(120, max(30, (get_size(1)[1] or 100) - _CHART_MARGIN_COLUMNS))
    query = [*read_time_query(flags), ("points", str(points)), *(("name", name) for name in names)]
    report = call_recorder(context, "GET", "load", query)
    if print_if_formatted(context, flags, report):
        return 0
    if not report["Series"]:
        context.println(
            "No resource usage was recorded in that period. "
            "A container's first sample takes a minute."
        )
    else:
        since, until = (
            format_local_time(report[key]).removeprefix("on ") for key in ("Since", "Until")
        )
        width = (report["Until"] - report["Since"]) // report["Step"] + 1
        since = since.replace("at ", "")
        until = until.replace("at ", "")
        axis = f"{since} {f' {until}':·>{max(0, width - len(since) - 1)}}"
        header = f"{'':10}{axis}  each bar is the peak over {format_rough_duration(report['Step'])}"
        context.out(
            "\n".join([header, *(_render_series(report, series) for series in report["Series"])])
        )
    return 0


def print_previous_logs(context: Context, flags: Flags, name: str) -> None:
    """Print the recorded log lines of a container's previous run. Raises Exit with --follow.

    --tail applies before --since and --until. Each line goes to its original stream.
    """
    if flags.get_bool("follow"):
        raise Exit(1, "conflicting options: --previous and --follow")
    lines = call_recorder(context, "GET", "history/log", [("name", name), *make_directory_query()])
    tail = flags.get_text("tail")
    times = {key: parse_since_until_ns(text) for key, text in read_time_query(flags)}
    for line in lines[max(0, len(lines) - int(tail)) :] if tail.isdecimal() else lines:
        time_ns = parse_ns(line["Time"])
        if times.get("since", 0) <= time_ns <= (times.get("until") or time_ns):
            timestamp = f"{format_ns(time_ns, fixed=True)} " if flags.get_bool("timestamps") else ""
            stream = sys.stderr if line["Stream"] == "stderr" else sys.stdout
            stream.write(timestamp + line["Text"])
            stream.flush()
