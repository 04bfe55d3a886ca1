"""`logs --all`: the merged logs of a service's current and removed containers."""

import sys
from collections.abc import Iterator

from sampan.cli.command import Exit
from sampan.cli.commands.recorder.status import make_directory_query
from sampan.cli.commands.system.events import read_time_query
from sampan.cli.context import Context
from sampan.lib.text.flags import Flags
from sampan.wire.extensions.features import SERVICE_LOGS


def read_service_logs(
    context: Context, flags: Flags, names: list[str], conflicts: tuple[str, ...]
) -> Iterator[tuple[str, str, str]]:
    """Yield each line's container, stream and text, and warn of logs that cannot be read.

    Raises Exit if a flag in `conflicts` is set, and EngineTooOld.
    """
    for flag in filter(flags.is_set, conflicts):
        raise Exit(1, f"conflicting options: --all and --{flag}")
    client = context.client
    client.require(SERVICE_LOGS, "logs --all")
    query = [("name", name) for name in names]
    query += [("tail", flags.get_text("tail")), *read_time_query(flags), *make_directory_query()]
    has_timestamps = flags.get_bool("timestamps")
    for line in client.iter_objects(client.call("GET", "/sampan/logs", query=query)):
        text = line["Text"].removesuffix("\n").removesuffix("\r")
        if line["Stream"] == "warning":
            context.err(f"WARNING: the log of {line['Container']} is omitted: {text}\n")
        else:
            timestamp = f"{line['Time']} " if has_timestamps else ""
            yield line["Container"], line["Stream"], timestamp + text


def print_service_logs(context: Context, flags: Flags, name: str) -> None:
    """Print each line to its original stream."""
    conflicts = ("details", "follow", "previous")
    for _, stream_name, text in read_service_logs(context, flags, [name], conflicts):
        stream = sys.stderr if stream_name == "stderr" else sys.stdout
        stream.write(f"{text}\n")
        stream.flush()
