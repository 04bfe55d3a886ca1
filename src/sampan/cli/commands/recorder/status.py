"""`sampan status` and `sampan why`: what is wrong now, and what has happened to one service."""

import json
import os
import re
import sys
import time
from itertools import groupby

from sampan.cli.command import Command, Exit
from sampan.cli.commands.system.events import read_time_query
from sampan.cli.context import Context
from sampan.cli.output import render_document
from sampan.cli.screen.line_width import measure_width
from sampan.cli.terminal import get_size
from sampan.cli.type_hints import Any
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.recorder import formatting
from sampan.wire.recorder.formatting import (
    format_bytes,
    format_fact_sentence,
    format_local_time,
    format_rough_duration,
)

_RED = "31"
_GREEN = "32"
_YELLOW = "33"
_CYAN = "36"
_BOLD = "1"
_DIM = "2"
_COLOR_CODE = r"\033\[\d+m"
_MIN_COLUMNS = 20
_MAX_RECENT_EVENTS = 8
_MAX_TIMELINE_LINES = 12
_NO_RECORDER_MESSAGE = "this engine has no recorder: it is Docker, or an older Sampan"
_FORMAT_FLAG = Flag("--format string", "Format output: json, or a Go template")


def call_recorder(
    context: Context, method: str, path: str, query: list[tuple[str, str]], body: object = None
) -> Any:
    """Call a /sampan route and return its response. Raises Exit if the engine has no recorder."""
    client = context.client
    path = f"/sampan/{path}"
    try:
        if method == "POST":
            return client.post(path, query, body)
        return (client.get if method == "GET" else client.delete)(path, query)
    except SampanError as error:
        if error.message.endswith("page not found"):
            raise Exit(1, _NO_RECORDER_MESSAGE) from error
        raise


def make_directory_query() -> list[tuple[str, str]]:
    """Return the parameter with which the engine prefers the current directory's project."""
    try:
        directory = os.getcwd()
    except FileNotFoundError:
        return []
    return [("directory", directory)] if directory.isprintable() else []


def _measure(text: str) -> int:
    return measure_width(re.sub(_COLOR_CODE, "", text))


def _wrap(text: str, indent: str = "  ") -> str:
    """Wrap each line at spaces to the terminal's width; return the text unchanged for a pipe.

    Continuation lines begin with `indent`. A long word is not split, so that it can be copied.
    """
    columns = get_size(1)[1]
    if columns < _MIN_COLUMNS:
        return text
    rows = []
    for line in text.split("\n"):
        row = ""
        for word in re.findall(r" *[^ ]+", line):
            if _measure(row) > _measure(indent) and _measure(row + word) > columns:
                rows.append(row)
                row = indent + word.lstrip(" ")
            else:
                row += word
        rows.append(row)
    return "\n".join(rows)


def colorize(text: str, colour: str) -> str:
    """Apply an ANSI SGR code to the text, if stdout is a terminal and NO_COLOR is not set."""
    is_enabled = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    return f"\033[{colour}m{text}\033[0m" if is_enabled and text else text


def print_if_formatted(context: Context, flags: Flags, document: dict[str, Any]) -> bool:
    """Print the document and return True, unless --format is the default: then return False."""
    text = flags.get_text("format")
    if text in {"", "table"}:
        return False
    context.println(render_document(document, "{{json .}}" if text == "json" else text))
    return True


def _format_event(fact: dict[str, Any], context: str = "") -> str:
    """Format a recorded event as a sentence with its subject in bold."""
    sentence = format_fact_sentence(fact["What"], fact["Time"], fact["Detail"], context)
    return f"{colorize(fact['Subject'], _BOLD)} {sentence}"


def _format_list_item(mark: str, text: str, command: str) -> str:
    """Format a list item wrapped to the terminal width, followed by a suggested command.

    An empty `command` adds no line.
    """
    item = _wrap(f"  {mark} {text}\n", "    ")
    return item + (command and f"    {colorize(f'→ {command}', _CYAN)}\n")


def _format_problems(problems: list[dict[str, Any]]) -> str:
    """Return the problem count, then each problem with its age and suggested command."""
    problem_count = formatting.format_problem_count(len(problems))
    text = f"{colorize(problem_count, _RED if problems else _GREEN)}\n"
    for problem in problems:
        age = formatting.format_open_since(problem["Since"], problem["Time"])
        text += _format_list_item(
            colorize("✗", _RED), _format_event(problem) + age, problem["Command"]
        )
    return text


def _format_recent_events(recent: list[dict[str, Any]]) -> str:
    """Return the "In the last 24 hours" section, or "" without events.

    Only the last _MAX_RECENT_EVENTS are listed, below a "… N earlier" line. Resolved problems are
    marked ✓, and other events ↑.
    """
    text = f"  … {len(recent) - _MAX_RECENT_EVENTS} earlier\n" * (len(recent) > _MAX_RECENT_EVENTS)
    for event in recent[-_MAX_RECENT_EVENTS:]:
        problem = event["Problem"]
        resolution = formatting.format_resolution_suffix(event["What"], event["Time"])
        mark, sentence = (
            ("✓", _format_event(problem) + resolution) if problem else ("↑", _format_event(event))
        )
        text += _format_list_item(colorize(mark, _GREEN), sentence, "")
    return text and f"In the last 24 hours\n{text}"


def _format_host_metrics(status: dict[str, Any]) -> str:
    """Return the lines about the machine's load, memory and disks.

    An older engine's status gives only the disk line.
    """
    free = f"{format_bytes(status['DiskFree'])} free of {format_bytes(status['DiskSize'])}"
    machine = status.get("Machine")
    if not machine:  # an older engine
        return f"Disk         {free}\n"
    cores = f"{machine['Cores']} core{'s' if machine['Cores'] > 1 else ''}"
    uptime = format_rough_duration(time.time() - machine["Booted"])
    available = format_bytes(machine["MemoryAvailable"])
    lines = [
        f"Machine      load {machine['Load']:.2f} on {cores}, up for {uptime}",
        f"Memory       {available} available of {format_bytes(machine['MemorySize'])}",
        f"Disk         {free}",
    ]
    for disk in machine["Disks"][1:]:
        free = f"{format_bytes(disk['Free'])} free of {format_bytes(disk['Size'])}"
        lines.append(f"             {free} in {disk['Path']}")
    return "\n".join([*lines, ""])


def run_status(context: Context, flags: Flags, _arguments: list[str]) -> int:
    """Print problems, recent events, advice and host metrics.

    Return 1 if a problem is open. Also prints the container counts and the last backup. --format
    prints the raw status instead.
    """
    status = call_recorder(context, "GET", "status", [])
    if not print_if_formatted(context, flags, status):
        advice = [
            _format_list_item(colorize("!", _YELLOW), x["Text"], x["Command"])
            for x in status["Advice"]
        ]
        last_s = status["LastBackup"]
        backup = f"{format_rough_duration(time.time() - last_s)} ago, {format_local_time(last_s)}"
        no_backup = "none" if status.get("IsBackupKnown", True) else "not known yet"
        summary = (
            f"Containers   {status['Running']} running, {status['Stopped']} stopped\n"
            f"{_format_host_metrics(status)}"
            f"Last backup  {backup if last_s else no_backup}\n"
        )
        parts = [_format_problems(status["Problems"]), _format_recent_events(status["Recent"])]
        parts += ["".join(["Advice\n", *advice]) if advice else "", summary]
        context.out("\n".join(filter(None, parts)))
    return 1 if status["Problems"] else 0


def _format_timeline(subject: str, facts: list[dict[str, Any]]) -> list[str]:
    """Return the lines of the timeline, without the middle of a crash loop.

    A loop of more than five facts keeps its first and last two. With several containers, each line
    names its container.
    """
    has_replicas = len({fact["Container"] for fact in facts} - {""}) > 1 and " " not in subject
    lines = []
    for is_loop, group in groupby(facts, lambda fact: fact["Kind"] in formatting.CRASH_LOOP_KINDS):
        rows = []
        for fact in group:
            timestamp = time.strftime("%e %b %H:%M:%S", time.localtime(fact["Time"]))
            is_named = fact["What"].startswith(f"{fact['Subject']} ")  # as a site's facts are
            name = (
                f"{fact['Container'] or fact['Subject']} " if has_replicas and not is_named else ""
            )
            rows.append(f"  {colorize(timestamp, _DIM)}  {name}{fact['What']}{fact['Detail']}\n")
        if is_loop and len(rows) > 5:
            rows[2:-2] = [colorize(f"{'':19}… {len(rows) - 4} more of these", _DIM) + "\n"]
        lines += rows
    return lines


def _format_requests(totals: dict[str, Any]) -> str:
    """Return one line with a domain's request count, errors and mean latency over a span."""
    summary = formatting.format_request_totals(totals["Count"], totals["Errors"], totals["MeanMs"])
    return f"  {totals['Domain']} {totals['Span']}: {summary}\n"


def _format_diagnosis(diagnosis: dict[str, Any] | None) -> str:
    """Return the cause and its fix in yellow, or "" without a diagnosis."""
    if not diagnosis:
        return ""
    is_likely = diagnosis["IsLikely"]
    text = formatting.format_diagnosis(diagnosis["Cause"], diagnosis["Fix"], is_likely=is_likely)
    return f"{colorize(text, _YELLOW)}\n"


def _format_evidence(history: dict[str, Any]) -> str:
    """Return the argument vector, unless the socket hides it, and the notes."""
    lines = [
        f"From {part['Origin']}: {json.dumps(part['Args'])}\n"
        for part in history.get("Invocation", ())
        if part["Args"]
    ]
    command = "  ".join(["Its command\n", *lines]) if lines else ""
    notes = "".join(f"Note: {note['Text']}.\n" for note in history.get("Notes", ()))
    return "\n".join(filter(None, [_wrap(command, "    "), _wrap(notes)]))


def _format_advice(advice: list[dict[str, str]]) -> str:
    """Return one line for each piece of advice, with the commands aligned."""
    width = max((len(entry["Text"]) + 1 for entry in advice if entry["Command"]), default=0)
    lines = []
    for entry in advice:
        command = colorize(entry["Command"], _CYAN)
        line = f"{entry['Text'] + ':':{width}} {command}\n"
        if not command:
            line = _wrap(f"{entry['Text']}.\n")
        elif _wrap(line) != line:  # a line break would split the command when it is pasted
            line = _wrap(f"{entry['Text']}:\n") + f"  {command}\n"
        lines.append(line)
    return "".join(lines)


def run_why(context: Context, flags: Flags, args: list[str]) -> None:
    """Print the recorded history of a subject, with its diagnosis, last logs and advice.

    The arguments are joined into one name; a closest match is announced on stderr. Without --since,
    the timeline is cut to its last _MAX_TIMELINE_LINES lines. --format prints the raw history.
    """
    times = read_time_query(flags)
    query = [("name", " ".join(args)), ("limit", "2000"), ("near", "1"), *times]
    history = call_recorder(context, "GET", "history", query + make_directory_query())
    if print_if_formatted(context, flags, history):
        return
    headline = history["Headline"]
    subject = history["Subject"]
    no_events = f"Nothing is recorded about {subject}{' in that time' if times else ''}"
    summary = f"{_format_event(headline, history['Context']) if headline else no_events}.\n"
    # `Over` is the event that resolved the headline's problem.
    if resolution := history.get("Over"):
        prefix = formatting.format_resolved_prefix(resolution["What"], resolution["Time"])
        summary = f"{colorize(prefix, _GREEN)} {summary}"
    related = "".join(
        f"{colorize('✗', _RED)} {_format_event(fact)}.\n" for fact in history.get("Related", ())
    )
    summary = summary + related if history.get("IsOpen") else related + summary
    if history.get("IsGuess"):
        context.err(
            f"Nothing is recorded about {' '.join(args)}. The closest match is {subject}.\n"
        )
    requests = "".join(map(_format_requests, history.get("Requests", ())))
    margin = f"  {colorize('│', _DIM)} "
    lines = _wrap("".join(f"{margin}{line}\n" for line in history["Lines"]), f"{margin}  ")
    timeline = _format_timeline(subject, history["Facts"])
    if len(timeline) > _MAX_TIMELINE_LINES and not flags.get_text("since"):
        timeline[:-_MAX_TIMELINE_LINES] = ["  … --since shows earlier events\n"]
    parts = [
        _wrap(summary + (history["Now"] and f"Now: {history['Now']}\n")),
        _wrap(_format_diagnosis(history.get("Diagnosis"))),
        lines and f"Its last log lines\n{lines}",
        _format_evidence(history),
        requests and _wrap(f"Requests\n{requests}", "    "),
        _wrap("".join(["What happened\n", *timeline]), "    ") if timeline else "",
        _format_advice(history["Advice"]),
    ]
    context.out("\n".join(filter(None, parts)))


STATUS = Command(
    run_status,
    "[OPTIONS]",
    flags=(_FORMAT_FLAG,),
    description="Show current problems and the last 24 hours' events.\n"
    "The exit status is 1 while a problem is open; advice doesn't change it.",
)
WHY = Command(
    run_why,
    "[OPTIONS] NAME [NAME...]",
    flags=(
        _FORMAT_FLAG,
        Flag("--since string", "Show all events since a time: 12h, yesterday, 26 Dec 20:12"),
        Flag("--until string", "Show only the events before a time"),
    ),
)
