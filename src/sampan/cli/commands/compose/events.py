"""`events`: the events of a project's containers."""

import time
from typing import Any

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.selection import check_services
from sampan.client.api import encode_filters
from sampan.compose.model.labels import ONEOFF, PROJECT, SERVICE
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import NANOS

Event = dict[str, Any]

COMPOSE_LABEL_PREFIX = "com.docker.compose."


def _list_public_attributes(event: Event) -> dict[str, str]:
    """Return the event's attributes, sorted, without Compose's own labels."""
    attributes = (event.get("Actor") or {}).get("Attributes") or {}
    return {
        key: value
        for key, value in sorted(attributes.items())
        if not key.startswith(COMPOSE_LABEL_PREFIX)
    }


def _format_json(event: Event) -> str:
    """Return an event as JSON with action, attributes, id, service, time (UTC) and type."""
    actor = event.get("Actor") or {}
    attributes = actor.get("Attributes") or {}
    nanos = int(event.get("timeNano") or 0)
    timestamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(nanos // NANOS))
    fraction = f".{nanos % NANOS:09d}".rstrip("0").rstrip(".")
    return encode(
        {
            "action": event.get("Action", ""),
            "attributes": _list_public_attributes(event),
            "id": actor.get("ID", ""),
            "service": attributes.get(SERVICE, ""),
            "time": f"{timestamp}{fraction}Z",
            "type": "container",
        }
    )


def _format_line(event: Event) -> str:
    """Return `TIME container ACTION ID (key=value, ...)`, with local time in microseconds."""
    nanos = int(event.get("timeNano") or 0)
    timestamp = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(nanos // NANOS))
    container_id = (event.get("Actor") or {}).get("ID", "")
    pairs = ", ".join(f"{key}={value}" for key, value in _list_public_attributes(event).items())
    micros = nanos % NANOS // 1000
    return f"{timestamp}.{micros:06d} container {event.get('Action', '')} {container_id} ({pairs})"


def _is_selected(event: Event, names: list[str]) -> bool:
    """Return whether the event belongs to a selected service (default: all), excluding one-offs."""
    attributes = (event.get("Actor") or {}).get("Attributes") or {}
    if attributes.get(ONEOFF) == "True":
        return False
    return not names or attributes.get(SERVICE) in names


def run_compose_events(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Stream the container events of the named services, by default all, except one-offs."""
    from sampan.cli.commands.system.events import read_time_query

    check_services(context, names)
    filters = {"label": [f"{PROJECT}={context.get_project_name()}"], "type": ["container"]}
    response = context.api.stream_events(encode_filters(filters) + read_time_query(flags))
    for event in context.cli.client.iter_objects(response):
        if _is_selected(event, names):
            context.println(_format_json(event) if flags.get_bool("json") else _format_line(event))


EVENTS = ComposeSubcommand(
    run_compose_events,
    flags=(
        Flag("--json", "Output events as a stream of json objects"),
        Flag("--since string", "Show all events created since timestamp"),
        Flag("--until string", "Stream events until this timestamp"),
    ),
)
