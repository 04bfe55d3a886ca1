"""`logs`: the output of a project's containers; with -f also new output, across restarts."""

import sys

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.foreground import RESTART_GRACE_S, OutputThread, start_log_reader
from sampan.cli.commands.compose.main import INDEX_FLAG, ComposeSubcommand
from sampan.cli.commands.compose.selection import list_service_containers
from sampan.client.errors import EngineError
from sampan.compose.api import Query
from sampan.compose.apply.logs import LogPrinter, make_logs_query
from sampan.compose.apply.monitor import (
    STARTED,
    ContainerChange,
    ProjectMonitor,
    has_exited_permanently,
)
from sampan.compose.plan.observe import ObservedContainer
from sampan.lib.text.flags import Flag, Flags

NOT_IMPLEMENTED = 501  # the log driver does not support reading


class ProjectLogFollower:
    """Follows service logs across restarts until no container is running."""

    def __init__(self, context: ComposeContext, printer: LogPrinter, query: Query) -> None:
        self._context = context
        self._printer = printer
        self._query = query
        self._monitor = ProjectMonitor(context.api, context.get_project_name())
        self._running: set[str] = set()
        self._readers: dict[str, OutputThread] = {}
        # Container ID -> last exit time, where its log resumes.
        self._exit_times: dict[str, str] = {}

    def run(self, containers: list[ObservedContainer], services: set[str]) -> None:
        """Print the containers' logs, across restarts, until no container runs any more."""
        self._monitor.listen()
        for container in containers:
            self._start_reader(container.id, container.short_name, self._query)
            if container.is_running:
                self._running.add(container.id)
        self._handle_events(services)
        for reader in self._readers.values():
            reader.join(RESTART_GRACE_S)

    def _start_reader(self, container: str, name: str, query: Query) -> None:
        """Start a thread that prints a container's log, prefixed with `name`."""
        self._readers[container] = start_log_reader(
            self._context, self._printer, container, name, query
        )

    def _handle_events(self, services: set[str]) -> None:
        """Handle the starts and exits of the services' containers until none runs.

        An empty `services` means all. A container that will restart still counts as running.
        """
        while True:
            if self._running:
                event = self._monitor.get_next(None)
            else:
                event = self._monitor.get_next_after_exits(self._exit_times, RESTART_GRACE_S)
            if event is None:
                return
            if services and event.service not in services:
                continue
            if event.kind == STARTED:
                self._handle_start(event)
                continue
            self._exit_times[event.container] = event.timestamp
            if has_exited_permanently(self._context.api, event.container):
                self._running.discard(event.container)

    def _handle_start(self, event: ContainerChange) -> None:
        """Follow a started container's log from its last exit, unless already following."""
        container = event.container
        self._running.add(container)
        reader = self._readers.get(container)
        if reader is not None:
            reader.join(RESTART_GRACE_S)
            if not reader.is_done:
                return  # it was seen starting while its log was already being followed
        short_name = event.name.removeprefix(f"{self._context.get_project_name()}-")
        query = [(key, value) for key, value in self._query if key not in {"tail", "since"}]
        exit_time = self._exit_times.get(container)
        self._start_reader(
            container, short_name, [*query, ("since", exit_time)] if exit_time else query
        )


def _print_merged(
    context: ComposeContext, flags: Flags, names: list[str], printer: LogPrinter
) -> None:
    """Print the lines of the services' current and removed containers in time order."""
    from sampan.cli.commands.recorder.service_logs import read_service_logs

    project = context.get_project_name()
    services = [f"{project}/{name}" for name in names or [""]]
    for container, _, text in read_service_logs(context.cli, flags, services, ("follow", "index")):
        printer.print_line(container.removeprefix(f"{project}-"), text)


def run_compose_logs(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Print the logs of the services' containers concurrently, each line with a name prefix.

    --follow continues across restarts until no container runs. Without it, a log driver that cannot
    be read gives a warning, and other errors are raised.
    """
    from sampan.cli.commands.system.events import read_time_query

    containers = list_service_containers(context, names)
    if index := flags.get_int("index"):
        containers = [container for container in containers if container.number == index]
    coloured = context.should_use_colour(1) and not flags.get_bool("no-color")
    prefixed = not flags.get_bool("no-log-prefix")
    printer = LogPrinter(sys.stdout, coloured=coloured, prefixed=prefixed)
    printer.register(container.short_name for container in containers)
    if flags.get_bool("all"):
        _print_merged(context, flags, names, printer)
        return
    query = make_logs_query(
        follow=flags.get_bool("follow"),
        tail=flags.get_text("tail"),
        timestamps=flags.get_bool("timestamps"),
    )
    query = [*query, *read_time_query(flags)]
    if flags.get_bool("follow"):
        ProjectLogFollower(context, printer, query).run(containers, set(names))
        return
    readers = {
        container.name: start_log_reader(
            context, printer, container.id, container.short_name, query
        )
        for container in containers
    }
    for name, reader in readers.items():
        reader.join(None)
        if isinstance(reader.failure, EngineError) and reader.failure.status == NOT_IMPLEMENTED:
            context.warn(f'Can\'t retrieve logs for "{name}": {reader.failure.message}')
        elif reader.failure is not None:
            raise reader.failure


LOGS = ComposeSubcommand(
    run_compose_logs,
    flags=(
        Flag("--all", "Include removed containers, and merge the logs in time order"),
        Flag("-f, --follow", "Follow log output"),
        INDEX_FLAG,
        Flag("--no-color", "Produce monochrome output"),
        Flag("--no-log-prefix", "Don't print prefix in logs"),
        Flag("--since string", "Show logs since a timestamp or a duration ago (42m)"),
        Flag(
            "-n, --tail string", "Number of lines to show from the end of the logs", default="all"
        ),
        Flag("-t, --timestamps", "Show timestamps"),
        Flag("--until string", "Show logs before a timestamp or a duration ago (42m)"),
    ),
)
