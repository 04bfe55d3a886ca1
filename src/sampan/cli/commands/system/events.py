"""`events`: the engine's events, as they happen."""

from __future__ import annotations

import time

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.output import TEMPLATE_STATUS, render_template, unescape
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.errors import InvalidArgument
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.features import RECORDER

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.lib.gotemplate.template import Template

# An event's Go field names, mapped to their JSON names.
JSON_NAME_BY_GO_FIELD = {
    "Status": "status",
    "ID": "id",
    "From": "from",
    "Scope": "scope",
    "Time": "time",
    "TimeNano": "timeNano",
    "Who": "who",
}
_LEGACY_FIELD_DEFAULTS = {"status": "", "id": "", "from": ""}


def parse_time_flag(text: str) -> str:
    """Convert `--since` or `--until` to Unix seconds, with a fraction for a timestamp.

    Durations, which may use `d` for days, count back from now. A time without a zone is local, and
    the forms that `why` prints work too. Numbers and "" are returned unchanged, so "0" is the
    beginning of time. Raises InvalidArgument for anything else.
    """
    from sampan.lib.go.goduration import UNITS_NS, parse_duration_ns
    from sampan.lib.go.gotime import now_ns, parse_ns
    from sampan.lib.units import NANOS

    if not text or text.replace(".", "", 1).isdecimal():
        return text
    try:
        timestamp_ns = now_ns() - parse_duration_ns(text, {**UNITS_NS, "d": 24 * UNITS_NS["h"]})
    except ValueError:
        pass
    else:
        return str(timestamp_ns // NANOS)
    try:
        seconds, nanos = divmod(parse_ns(text, local=True), NANOS)
    except ValueError:
        return _parse_human_time(text)
    return f"{seconds}.{nanos:09d}"


def _parse_human_time(text: str) -> str:
    """Convert a duration in label syntax, or a time as `why` prints it, to Unix seconds.

    Raises InvalidArgument, with a hint about the formats, for any other text.
    """
    import time

    from sampan.wire.recorder.time_parsing import TIME_FORMATS_HINT, parse_past_time_s

    try:
        return str(int(parse_past_time_s(text, time.time())))
    except ValueError:
        message = f'failed to parse value as time or duration: "{text}"'
        raise InvalidArgument(message, hint=TIME_FORMATS_HINT) from None


def read_time_query(flags: Flags) -> list[tuple[str, str]]:
    """Return `--since` and `--until` as parameters of a query, if they are given."""
    names = filter(flags.get_text, ("since", "until"))
    return [(name, parse_time_flag(flags.get_text(name))) for name in names]


def _format_local_time(event: dict[str, Any]) -> str:
    """Return the event's local time in RFC 3339 format with nine decimals."""
    nanos = event.get("timeNano") or event.get("time", 0) * 10**9
    seconds, fraction = divmod(nanos, 10**9)
    local = time.localtime(seconds)
    zone = time.strftime("%z", local)
    zone = "Z" if zone == "+0000" else f"{zone[:3]}:{zone[3:]}"
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', local)}.{fraction:09d}{zone}"


def _format_line(event: dict[str, Any]) -> str:
    """Return `TIME TYPE ACTION ID`, then any `by WHO` and the sorted attributes in parentheses."""
    attributes = event["Actor"].get("Attributes") or {}
    pairs = ", ".join(f"{key}={attributes[key]}" for key in sorted(attributes))
    line = f"{_format_local_time(event)} {event['Type']} {event['Action']} {event['Actor']['ID']}"
    line += f" by {event['who']}" if event.get("who") else ""
    return f"{line} ({pairs})" if pairs else line


def _parse_format(text: str) -> Template | None:
    """Parse `--format` as a Go template; return None for "" and "json".

    Raises Exit with status 64 for an invalid template.
    """
    if text in {"", "json"}:
        return None
    from sampan.lib.gotemplate.nodes import TemplateError
    from sampan.lib.gotemplate.template import Template

    try:
        return Template(unescape(text))
    except TemplateError as error:
        raise Exit(TEMPLATE_STATUS, f"Error parsing format: {error}") from error


def _to_go_struct(event: dict[str, Any]) -> object:
    """Wrap an event for a template: Go field names work too, and missing legacy fields are ""."""
    from sampan.lib.gotemplate.values import GoStruct

    actor = event["Actor"]
    fields = {**event, "Actor": GoStruct({"Attributes": {}, **actor})}
    go_fields = {go: fields.get(name, "") for go, name in JSON_NAME_BY_GO_FIELD.items()}
    return GoStruct(fields, {**_LEGACY_FIELD_DEFAULTS, **go_fields})


def run_events(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Print the engine's events as lines, JSON or with a template, until the stream ends.

    --who raises EngineTooOld if the engine has no recorder.
    """
    query = read_time_query(flags) + encode_filters(flags.get_filters())
    if flags.get_bool("who"):
        context.client.require(RECORDER, "events --who")
        query.append(("who", "1"))
    format_text = flags.get_text("format")
    template = _parse_format(format_text)
    response = context.client.call("GET", "/events", query=query)
    for event in context.client.iter_objects(response):
        if template is not None:
            context.println(render_template(template, _to_go_struct(event)))
        else:
            context.println(encode(event) if format_text else _format_line(event))


EVENTS = Command(
    run_events,
    "[OPTIONS]",
    flags=(
        Flag("-f, --filter filter", "Filter output based on conditions provided"),
        Flag("--format string", "Format output: json, or a Go template"),
        Flag("--since string", "Show all events created since timestamp"),
        Flag("--until string", "Stream events until this timestamp"),
        Flag("--who", "Show who caused each event"),
    ),
)
