"""`sampan status` and `sampan why`: what is wrong now, and what has happened to one service."""

import os
import sys
import textwrap
import time
from itertools import groupby

from sampan.cli.command import Command, Exit
from sampan.cli.commands.system.events import read_times
from sampan.cli.context import Context
from sampan.cli.hints import Any
from sampan.cli.output import render_document
from sampan.cli.terminal import get_size
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.recorder import wording
from sampan.wire.recorder.wording import format_bytes, format_moment, format_span, tell

_RED = "31"
_GREEN = "32"
_YELLOW = "33"
_CYAN = "36"
_BOLD = "1"
_DIM = "2"
_SHOWN_RECENT = 8
_SHOWN_FACTS = 12
_NO_RECORDER = "this engine has no recorder: it is Docker, or an older Sampan"
_FORMAT = Flag("--format string", "Format output: json, or a Go template")


def ask_recorder(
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
            raise Exit(1, _NO_RECORDER) from error
        raise


def paint(text: str, colour: str) -> str:
    """Apply an ANSI SGR code to the text, if stdout is a terminal and NO_COLOR is not set."""
    is_on = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    return f"\033[{colour}m{text}\033[0m" if is_on and text else text


def print_document(context: Context, flags: Flags, document: dict[str, Any]) -> bool:
    """Print the document and return True, unless --format is the default: then return False."""
    text = flags.text("format")
    if text in {"", "table"}:
        return False
    context.say(render_document(document, "{{json .}}" if text == "json" else text))
    return True


def _tell(fact: dict[str, Any], context: str = "") -> str:
    """Format a recorded event as a sentence with its subject in bold."""
    sentence = tell(fact["What"], fact["Time"], fact["Detail"], context)
    return f"{paint(fact['Subject'], _BOLD)} {sentence}"


def _point(mark: str, text: str, command: str) -> str:
    """Format a list item wrapped to the terminal width, followed by a suggested command."""
    if (columns := get_size(1)[1]) > 40:
        text = "\n    ".join(textwrap.wrap(text, columns - 4, break_on_hyphens=False))
    return f"  {mark} {text}\n" + (command and f"    {paint(f'→ {command}', _CYAN)}\n")


def _list_problems(problems: list[dict[str, Any]]) -> str:
    text = f"{paint(wording.count_problems(len(problems)), _RED if problems else _GREEN)}\n"
    for problem in problems:
        age = wording.tell_age(problem["Since"], problem["Time"])
        text += _point(paint("✗", _RED), _tell(problem) + age, problem["Command"])
    return text


def _list_recent(recent: list[dict[str, Any]]) -> str:
    text = f"  … {len(recent) - _SHOWN_RECENT} earlier\n" * (len(recent) > _SHOWN_RECENT)
    for event in recent[-_SHOWN_RECENT:]:
        problem = event["Problem"]
        end = wording.tell_end(event["What"], event["Time"])
        mark, sentence = ("✓", _tell(problem) + end) if problem else ("↑", _tell(event))
        text += _point(paint(mark, _GREEN), sentence, "")
    return text and f"In the last 24 hours\n{text}"


def _list_machine(status: dict[str, Any]) -> str:
    """Return the lines about the machine's load, memory and disks."""
    free = f"{format_bytes(status['DiskFree'])} free of {format_bytes(status['DiskSize'])}"
    machine = status.get("Machine")
    if not machine:  # an older engine
        return f"Disk         {free}\n"
    cores = f"{machine['Cores']} core{'s' if machine['Cores'] > 1 else ''}"
    uptime = format_span(time.time() - machine["Booted"])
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
    """Print problems, recent events, advice and host metrics. Return 1 if a problem is open."""
    status = ask_recorder(context, "GET", "status", [])
    if not print_document(context, flags, status):
        advice = [_point(paint("!", _YELLOW), x["Text"], x["Command"]) for x in status["Advice"]]
        last_s = status["LastBackup"]
        backup = f"{format_span(time.time() - last_s)} ago, {format_moment(last_s)}"
        lack = "none" if status.get("IsBackupKnown", True) else "not known yet"
        figures = (
            f"Containers   {status['Running']} running, {status['Stopped']} stopped\n"
            f"{_list_machine(status)}"
            f"Last backup  {backup if last_s else lack}\n"
        )
        parts = [_list_problems(status["Problems"]), _list_recent(status["Recent"])]
        parts += ["".join(["Advice\n", *advice]) if advice else "", figures]
        context.out("\n".join(filter(None, parts)))
    return 1 if status["Problems"] else 0


def _list_facts(subject: str, facts: list[dict[str, Any]]) -> list[str]:
    """Return the lines of the timeline, without the middle of a crash loop."""
    has_replicas = len({fact["Container"] for fact in facts} - {""}) > 1 and " " not in subject
    lines = []
    for is_loop, group in groupby(facts, lambda fact: fact["Kind"] in wording.LOOP_KINDS):
        rows = []
        for fact in group:
            stamp = time.strftime("%e %b %H:%M:%S", time.localtime(fact["Time"]))
            is_named = fact["What"].startswith(f"{fact['Subject']} ")  # as a site's facts are
            name = (
                f"{fact['Container'] or fact['Subject']} " if has_replicas and not is_named else ""
            )
            rows.append(f"  {paint(stamp, _DIM)}  {name}{fact['What']}{fact['Detail']}\n")
        if is_loop and len(rows) > 5:
            rows[2:-2] = [paint(f"{'':19}… {len(rows) - 4} more of these", _DIM) + "\n"]
        lines += rows
    return lines


def _tell_requests(sums: dict[str, Any]) -> str:
    figures = wording.tell_requests(sums["Count"], sums["Errors"], sums["MeanMs"])
    return f"  {sums['Domain']} {sums['Span']}: {figures}\n"


def _format_diagnosis(diagnosis: dict[str, Any] | None) -> str:
    if not diagnosis:
        return ""
    is_likely = diagnosis["IsLikely"]
    text = wording.format_diagnosis(diagnosis["Cause"], diagnosis["Fix"], is_likely=is_likely)
    return f"{paint(text, _YELLOW)}\n"


def _format_advice(advice: list[dict[str, str]]) -> str:
    """Return one line for each piece of advice, with the commands aligned."""
    width = max((len(entry["Text"]) + 1 for entry in advice if entry["Command"]), default=0)
    lines = []
    for entry in advice:
        if entry["Command"]:
            lines.append(f"{entry['Text'] + ':':{width}} {paint(entry['Command'], _CYAN)}\n")
        else:
            lines.append(f"{entry['Text']}.\n")
    return "".join(lines)


def run_why(context: Context, flags: Flags, words: list[str]) -> None:
    """Print the recorded history of a subject, with its diagnosis, last logs and advice."""
    times = read_times(flags)
    query = [("name", " ".join(words)), ("limit", "2000"), ("near", "1"), *times]
    story = ask_recorder(context, "GET", "history", query)
    if print_document(context, flags, story):
        return
    headline = story["Headline"]
    subject = story["Subject"]
    nothing = f"Nothing is recorded about {subject}{' in that time' if times else ''}"
    first = f"{_tell(headline, story['Context']) if headline else nothing}.\n"
    if over := story.get("Over"):
        first = f"{paint(wording.tell_over(over['What'], over['Time']), _GREEN)} {first}"
    related = "".join(f"{paint('✗', _RED)} {_tell(fact)}.\n" for fact in story.get("Related", ()))
    first = first + related if story.get("IsOpen") else related + first
    if story.get("IsGuess"):
        context.err(
            f"Nothing is recorded about {' '.join(words)}. The closest match is {subject}.\n"
        )
    requests = "".join(map(_tell_requests, story.get("Requests", ())))
    lines = "".join(f"  {paint('│', _DIM)} {line}\n" for line in story["Lines"])
    facts = _list_facts(subject, story["Facts"])
    if len(facts) > _SHOWN_FACTS and not flags.text("since"):
        facts[:-_SHOWN_FACTS] = ["  … --since shows earlier events\n"]
    parts = [
        first + (story["Now"] and f"Now: {story['Now']}\n"),
        _format_diagnosis(story.get("Diagnosis")),
        lines and f"Its last log lines\n{lines}",
        requests and f"Requests\n{requests}",
        "".join(["What happened\n", *facts]) if facts else "",
        _format_advice(story["Advice"]),
    ]
    context.out("\n".join(filter(None, parts)))


STATUS = Command(
    run_status,
    "[OPTIONS]",
    flags=(_FORMAT,),
    description="Show current problems and the last 24 hours' events.\n"
    "The exit status is 1 while a problem is open; advice doesn't change it.",
)
WHY = Command(
    run_why,
    "[OPTIONS] NAME [NAME...]",
    flags=(
        _FORMAT,
        Flag("--since string", "Show all events since a time: 12h, yesterday, 26 Dec 20:12"),
        Flag("--until string", "Show only the events before a time"),
    ),
)
