"""`service logs`: print the logs of a service or task, prefixing each line with the task name."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.commands.services.ps import IdResolver, format_task_name
from sampan.cli.commands.services.subcommands import service_path
from sampan.cli.context import Context
from sampan.cli.human import SHORT_ID_LENGTH
from sampan.cli.streams import STDERR, SYSTEM_ERROR
from sampan.cli.type_hints import Any
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.stdcopy import Demultiplexer

SWARM_LABEL_PREFIX = "com.docker.swarm"


class TaskPrefixes:
    """The prefixes of log lines, such as `web.1.x1y2z3@host`."""

    def __init__(self, context: Context, flags: Flags) -> None:
        self._client = context.client
        self._flags = flags
        self._resolver = IdResolver(context.client, enabled=not flags.get_bool("no-resolve"))
        self._task_names: dict[str, str] = {}
        self.width = 0

    def pop_prefix(self, details: dict[str, str]) -> str:
        """Remove the swarm's ids from `details`, and return the padded prefix for them.

        It is padded to the widest prefix so far. Task names are fetched once.
        """
        task = details.pop(f"{SWARM_LABEL_PREFIX}.task.id")
        details.pop(f"{SWARM_LABEL_PREFIX}.service.id", None)
        node = self._resolver.resolve_node(details.pop(f"{SWARM_LABEL_PREFIX}.node.id"))
        if task not in self._task_names:
            self._task_names[task] = self._fetch_task_name(task)
        text = f"{self._task_names[task]}@{node}"
        self.width = max(self.width, len(text))
        return text.ljust(self.width)

    def _fetch_task_name(self, identifier: str) -> str:
        """Return a task's `NAME.ID` for log prefixes, or only the ID if the lookup fails.

        The ID is shortened unless --no-trunc is set; --no-task-ids omits it after a name.
        """
        short = identifier if self._flags.get_bool("no-trunc") else identifier[:SHORT_ID_LENGTH]
        try:
            task = self._client.get(f"/tasks/{quote(identifier)}")
        except EngineError:
            return short
        name = format_task_name(task, self._resolver)
        return name if self._flags.get_bool("no-task-ids") else f"{name}.{short}"


def _parse_details(text: str) -> dict[str, str]:
    """Parse a log line's URL-encoded, comma-separated `key=value` attributes."""
    from urllib.parse import unquote_plus

    pairs = (pair.partition("=") for pair in text.split(",") if pair)
    return {unquote_plus(key): unquote_plus(value) for key, _, value in pairs}


def _format_line(record: bytes, prefixes: TaskPrefixes, flags: Flags) -> bytes:
    """Return a record prefixed with its task's name, and its time and details if requested.

    Raises Exit if the record has no task ID.
    """
    parts = record.split(b" ", 2 if flags.get_bool("timestamps") else 1)
    details = _parse_details(parts[-2].decode("utf-8", "replace"))
    if f"{SWARM_LABEL_PREFIX}.task.id" not in details:
        raise Exit(1, "invalid context in log message")
    prefix = prefixes.pop_prefix(details) + "    | "
    if flags.get_bool("timestamps"):
        prefix = f"{parts[0].decode()} {prefix}"
    if flags.get_bool("details"):
        prefix += ",".join(f"{key}={value}" for key, value in sorted(details.items())) + " "
    return prefix.encode("utf-8", "surrogateescape") + parts[-1]


def _resolve_target(context: Context, name: str) -> tuple[str, dict[str, Any]]:
    """Return the API path of a service's or task's logs, and its container spec. Raises Exit."""
    if service := context.client.find(service_path(name), [("insertDefaults", "false")]):
        template = service["Spec"]["TaskTemplate"]
        return service_path(name, "/logs"), template.get("ContainerSpec") or {}
    if task := context.client.find(f"/tasks/{quote(name)}"):
        return f"/tasks/{quote(name)}/logs", task["Spec"].get("ContainerSpec") or {}
    raise Exit(1, f"no such task or service: {name}")


def run_service_logs(context: Context, flags: Flags, args: list[str]) -> None:
    """Print a service's or task's logs, each line prefixed with its task unless --raw.

    Raises Exit if there is no such service or task, for a TTY service without --raw, and for an
    error in the stream.
    """
    from sampan.cli.commands.system.events import read_time_query

    target, container = _resolve_target(context, args[0])
    is_raw = flags.get_bool("raw") or bool(container.get("TTY"))
    if container.get("TTY") and not flags.get_bool("raw"):
        raise Exit(1, "tty service logs only supported with --raw")
    query = [(name, "1") for name in ("follow", "timestamps") if flags.get_bool(name)]
    query += [("details", "1")] if not is_raw or flags.get_bool("details") else []
    query += [("stderr", "1"), ("stdout", "1"), ("tail", flags.get_text("tail"))]
    query += read_time_query(flags)
    chunks = context.client.call("GET", target, query=query).iter_chunks()
    if container.get("TTY"):
        for chunk in chunks:
            _write_and_flush(sys.stdout, chunk)
        return
    prefixes = TaskPrefixes(context, flags)
    frames = Demultiplexer()
    for stream, record in (frame for chunk in chunks for frame in frames.feed(chunk)):
        if stream == SYSTEM_ERROR:
            raise Exit(1, record.decode("utf-8", "replace").strip())
        line = record if is_raw else _format_line(record, prefixes, flags)
        _write_and_flush(sys.stderr if stream == STDERR else sys.stdout, line)


def _write_and_flush(out: Any, data: bytes) -> None:
    out.buffer.write(data)
    out.buffer.flush()


LOGS = Command(
    run_service_logs,
    "[OPTIONS] SERVICE|TASK",
    flags=(
        Flag("--details", "Show extra details provided to logs"),
        Flag("-f, --follow", "Follow log output"),
        Flag("--no-resolve", "Do not map IDs to Names in output"),
        Flag("--no-task-ids", "Do not include task IDs in output"),
        Flag("--no-trunc", "Do not truncate output"),
        Flag("--raw", "Do not neatly format logs"),
        Flag("--since string", "Show logs since a timestamp or a duration ago (42m)"),
        Flag("-n, --tail string", "Lines to show from the end of the logs", default="all"),
        Flag("-t, --timestamps", "Show timestamps"),
    ),
)
