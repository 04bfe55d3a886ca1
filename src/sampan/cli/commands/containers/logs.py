"""`logs`: a container's output; with -f also its new output."""

from sampan.cli.command import Command
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.context import Context
from sampan.cli.streams import copy_output
from sampan.errors import InvalidArgument
from sampan.lib.text.flags import Flag, Flags


def run_logs(context: Context, flags: Flags, names: list[str]) -> None:
    """Copy a container's log to stdout and stderr; --previous shows its previous run.

    Raises InvalidArgument for an invalid --since or --until.
    """
    if flags.get_bool("all"):
        from sampan.cli.commands.recorder.service_logs import print_service_logs

        print_service_logs(context, flags, names[0])
        return
    if flags.get_bool("previous"):
        from sampan.cli.commands.recorder.history import print_previous_logs

        print_previous_logs(context, flags, names[0])
        return
    inspected = context.client.get(container_path(names[0], "/json"))
    query = [(name, "1") for name in ("details", "follow", "timestamps") if flags.get_bool(name)]
    query += [("stderr", "1"), ("stdout", "1"), ("tail", flags.get_text("tail"))]
    query += [
        (name, _read_time_flag(flags, name)) for name in ("since", "until") if flags.get_text(name)
    ]
    response = context.client.call("GET", container_path(inspected["Id"], "/logs"), query=query)
    copy_output(response.iter_chunks(), framed=not inspected["Config"]["Tty"])


def _read_time_flag(flags: Flags, name: str) -> str:
    """Convert a time flag to its query value. Raises InvalidArgument, which names the flag."""
    from sampan.cli.commands.system.events import parse_time_flag

    try:
        return parse_time_flag(flags.get_text(name))
    except InvalidArgument as error:
        message = f'invalid value for "{name}": {error.message}'
        raise InvalidArgument(message, hint=error.hint) from error


LOGS = Command(
    run_logs,
    "[OPTIONS] CONTAINER",
    flags=(
        Flag("--all", "Merge the logs of all containers of the service, including removed ones"),
        Flag("--details", "Show extra details provided to logs"),
        Flag("-f, --follow", "Follow log output"),
        Flag(
            "--previous",
            "Show the last lines of the previous run, even if the container was removed",
        ),
        Flag("--since string", "Show logs since a timestamp or a duration ago (42m)"),
        Flag(
            "-n, --tail string", "Number of lines to show from the end of the logs", default="all"
        ),
        Flag("-t, --timestamps", "Show timestamps"),
        Flag("--until string", "Show logs before a timestamp or a duration ago (42m)"),
    ),
)
