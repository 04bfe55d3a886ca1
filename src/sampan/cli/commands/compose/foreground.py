"""Attached `up`: print logs until all services exit, an exit aborts the command, or Ctrl-C.

The command watches the named services, or by default the services whose output is shown. Their
dependencies may exit earlier or keep running. It attaches between create and start so that no
output is lost, and follows a restarted container through its log. The first interrupt stops the
containers gracefully, and the second kills them.
"""

import signal
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial
from queue import Empty
from threading import Thread
from types import FrameType

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import INTERRUPTED_STATUS
from sampan.cli.commands.compose.releases.deploy import Deployment
from sampan.client.api import Hijacked
from sampan.compose.api import Query
from sampan.compose.apply.apply import PlanExecutor
from sampan.compose.apply.conditions import AwaitedContainer
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.lifecycle import ProjectContainerOperations
from sampan.compose.apply.logs import STDERR, LogPrinter, copy_logs, make_logs_query, read_streams
from sampan.compose.apply.monitor import (
    EXITED,
    STARTED,
    ContainerChange,
    ProjectMonitor,
    has_exited_permanently,
)
from sampan.compose.apply.parallel import gather
from sampan.compose.model.model import Project
from sampan.compose.plan.actions import ActionKind, ProjectPlan
from sampan.compose.plan.convergence import UpOptions
from sampan.compose.plan.observe import ObservedContainer, list_containers, strip_project
from sampan.errors import SampanError
from sampan.lib.text.flags import Flags

RESTART_GRACE_S = 0.7  # in a manual restart, the start event immediately follows the exit
JOIN_TIMEOUT_S = 2.0
CHUNK_BYTES = 65536


class AttachedUp:
    """One attached `compose up` invocation."""

    def __init__(
        self,
        context: ComposeContext,
        flags: Flags,
        project: Project,
        options: UpOptions,
        names: Sequence[str],
    ) -> None:
        self._context = context
        self._flags = flags
        self._project = project
        self._options = options
        self._named_services = {
            name for name in project.services if any(fnmatchcase(name, n) for n in names)
        }
        self._attached_services = self._list_attached_services()
        self._watched_services = (
            self._named_services or self._attached_services or frozenset(project.services)
        )
        coloured = context.should_use_colour(1) and not flags.get_bool("no-color")
        prefixed = not flags.get_bool("no-log-prefix")
        self._printer = LogPrinter(coloured=coloured, prefixed=prefixed)
        self._monitor = ProjectMonitor(context.api, project.name)
        self._running: dict[str, str] = {}  # running watched containers: ID -> service
        self._readers: dict[str, OutputThread] = {}
        self._pending_starts: set[str] = set()  # attached to, and about to be started
        # Container ID -> last exit time, where its log resumes.
        self._exit_times: dict[str, str] = {}
        self._short_names: dict[str, str] = {}
        self._diagnosed: set[str] = set()  # services whose failure was already diagnosed
        self._status = 0
        self._exit_code_from_status: int | None = None  # None until that service exits

    def _list_attached_services(self) -> set[str]:
        """Return the services whose output is shown.

        These are the --attach services, else the named ones, else all; --attach-dependencies
        selects all. --no-attach is removed, and so is `attach: false` unless --attach names the
        service.
        """
        services = self._project.services
        selected = set(self._flags.get_list("attach")) or self._named_services or set(services)
        if self._flags.get_bool("attach-dependencies"):
            selected = set(services)
        selected -= set(self._flags.get_list("no-attach"))
        return {
            name
            for name in selected
            if name in services
            and (services[name].attach is not False or name in self._flags.get_list("attach"))
        }

    def run(self) -> int:
        """Start the project, print its output until it exits, and return the exit status.

        The status is that of the --exit-code-from service, else of the container whose exit aborted
        the command, else 0. Ctrl-C or SIGTERM stops the containers and returns 130.
        """
        deployment = Deployment(self._context, self._project, self._options, self._flags)
        previous = signal.signal(signal.SIGTERM, _raise_interrupt)
        try:
            with self._context.open_display() as display:
                executor, plan = deployment.run(display, _select_before_attach)
            if _is_rolling(plan):  # everything is already started: updates wait for dependencies
                plan = ProjectPlan()
                containers = list_containers(self._context.api, self._project.name)
                executor.containers = ProjectContainers(
                    container for container in containers if container.is_alive
                )
            self._attach_and_start(executor, plan)
        except KeyboardInterrupt:
            self._stop_gracefully("Gracefully Stopping... press Ctrl+C again to force")
            return INTERRUPTED_STATUS
        finally:
            signal.signal(signal.SIGTERM, previous)
            self._monitor.close()
        return self._status if self._exit_code_from_status is None else self._exit_code_from_status

    def _attach_and_start(self, executor: PlanExecutor, plan: ProjectPlan) -> None:
        """Attach to the containers, start them, and wait until they exit.

        Runs only the plan's starts and resumes, prints hook output, and starts the --watch watcher.
        """
        containers = [
            m for replicas in executor.containers.group_by_service().values() for m in replicas
        ]
        containers = [
            container for container in containers if container.service in self._project.services
        ]
        self._short_names = {
            container.id: strip_project(container.name, self._project.name)
            for container in containers
        }
        self._monitor.listen()
        start_watcher = self._prepare_watcher()
        self._attach(containers)
        self._running = {m.id: m.service for m in containers if m.service in self._watched_services}
        starts = _keep_actions(plan, ActionKind.START)
        self._pending_starts = {
            executor.containers.resolve_id(action.key, action.name) for action in starts.actions
        }
        executor.on_hook_output = self._print_hook_line
        with self._context.open_display() as display:
            executor.set_progress(display)
            executor.run(_keep_actions(plan, ActionKind.START, ActionKind.RESUME))
        start_watcher()
        self._handle_events()
        self._join_readers()

    def _attach(self, containers: Iterable[AwaitedContainer]) -> None:
        """Start printing the output of those containers whose services are shown.

        Prints "Attaching to ..." first. With --timestamps, follows the logs instead of attaching.
        """
        attached = [
            container for container in containers if container.service in self._attached_services
        ]
        names = self._short_names
        self._printer.register(names[container.id] for container in attached)
        if attached:
            text = ", ".join(sorted(names[container.id] for container in attached))
            self._context.println(f"Attaching to {text}")
        for container in attached:
            tty = self._project.services[container.service].tty
            if self._flags.get_bool("timestamps"):
                self._follow_log(container.id, names[container.id], since="")
                continue
            hijacked = self._context.api.attach(container.id)
            lines = read_streams(_receive_chunks(hijacked), framed=not tty)
            self._start_output_thread(container.id, names[container.id], lines)

    def _print_hook_line(self, container: str, line: str) -> None:
        """Print a hook's output line under the prefix `SHORT_NAME ->`."""
        self._printer.print_line(f"{self._short_names.get(container, container[:12])} ->", line)

    def _start_output_thread(
        self, container: str, name: str, lines: Iterable[tuple[int, str]]
    ) -> None:
        """Start a thread that prints a container's output lines, prefixed with `name`."""

        def copy() -> None:
            for stream, line in lines:
                self._printer.print_line(name, line, error=stream == STDERR)

        self._readers[container] = OutputThread(copy)

    def _follow_log(self, container: str, name: str, *, since: str) -> None:
        """Start and record a thread that follows the container's log from `since`."""
        query = make_logs_query(
            follow=True, since=since, timestamps=self._flags.get_bool("timestamps")
        )
        self._readers[container] = start_log_reader(
            self._context, self._printer, container, name, query
        )

    def _prepare_watcher(self) -> Callable[[], object]:
        """Start recording file changes, and return a function that starts the watcher thread.

        Without `--watch`, neither does anything.
        """
        if not self._flags.get_bool("watch"):
            return lambda: None

        from sampan.cli.commands.compose.watch import Watcher

        watcher = Watcher(self._context, self._project)
        watcher.start_recording()
        return Thread(target=watcher.run_logging_errors, daemon=True).start

    # Event handling

    def _handle_events(self) -> None:
        """Handle events until no watched container runs, or an exit aborts the command."""
        while True:
            if self._running:
                event = self._monitor.get_next(None)
            else:
                event = self._monitor.get_next_after_exits(self._exit_times, RESTART_GRACE_S)
            if event is None:
                return
            if event.kind == STARTED:
                self._handle_start(event)
            elif self._handle_exit(event):
                return

    def _handle_start(self, event: ContainerChange) -> None:
        """Track a container that has started, and follow its log if no thread does yet.

        Ignores services outside the project, and a start for which it attached beforehand. The log
        resumes at the container's last exit.
        """
        if event.service not in self._project.services:
            return
        if event.container in self._pending_starts:
            self._pending_starts.discard(event.container)
            return  # attached before its start
        is_restart = event.container not in self._running
        if event.service in self._watched_services:
            self._running[event.container] = event.service
        reader = self._readers.get(event.container)
        if event.service in self._attached_services and (
            reader is None or is_restart or reader.is_done
        ):
            name = strip_project(event.name, self._project.name)
            since = self._exit_times.get(event.container, "")
            self._follow_log(event.container, name, since=since)

    def _handle_exit(self, event: ContainerChange) -> bool:
        """Report a container's exit, and return whether it aborts the command.

        The exit time is always recorded, but only watched containers are reported. A container that
        will restart remains watched, and never aborts the command.
        """
        self._exit_times[event.container] = event.timestamp
        if event.container not in self._running:
            return False
        reader = self._readers.get(event.container)
        if reader is not None:
            reader.join(JOIN_TIMEOUT_S)
        name = strip_project(event.name, self._project.name)
        is_final = has_exited_permanently(self._context.api, event.container)
        restarting = "" if is_final else " (restarting)"
        if event.service in self._attached_services:
            self._printer.print_status(name, f"exited with code {event.exit_code}{restarting}")
            self._print_diagnosis(event)
        if not is_final:
            self._readers.pop(event.container, None)
            return False
        del self._running[event.container]
        return self._abort_if_requested(event)

    def _print_diagnosis(self, event: ContainerChange) -> None:
        """Print the cause of a service's first failure, if the engine knows it."""
        if event.exit_code and event.service not in self._diagnosed:
            self._diagnosed.add(event.service)
            if diagnosis := self._context.api.fetch_diagnosis(event.container):
                self._context.err(f"{diagnosis}\n")

    def _abort_if_requested(self, event: ContainerChange) -> bool:
        """Stop the project if an `--abort-on` flag applies to this exit; return whether it did.

        --exit-code-from implies an abort. Also records the command's exit status.
        """
        exit_code_service = self._flags.get_text("exit-code-from")
        only_on_failure = self._flags.get_bool("abort-on-container-failure")
        if not (
            exit_code_service or only_on_failure or self._flags.get_bool("abort-on-container-exit")
        ):
            return False
        if event.service == exit_code_service and self._exit_code_from_status is None:
            self._exit_code_from_status = event.exit_code
        if only_on_failure and not event.exit_code:
            return False
        self._status = event.exit_code
        self._stop_gracefully("Aborting on container exit...")
        if exit_code_service and self._exit_code_from_status is None:
            self._exit_code_from_status = self._find_exit_status(exit_code_service)
        return True

    def _find_exit_status(self, service: str) -> int:
        """Return the exit code of the service's first container, or 0 if it has none."""
        all_containers = list_containers(self._context.api, self._project.name)
        containers = [container for container in all_containers if container.service == service]
        if not containers:
            return 0
        state = self._context.api.inspect_container(containers[0].id)["State"]
        return int(state["ExitCode"])

    def _list_containers_to_stop(self) -> list[ObservedContainer]:
        """Return the containers of the named services, or of all services if none is named."""
        containers = list_containers(self._context.api, self._project.name)
        services = self._named_services or self._project.services
        return [container for container in containers if container.service in services]

    # Stopping

    def _join_readers(self) -> None:
        """Wait up to `JOIN_TIMEOUT_S` for each thread that prints a container's output."""
        for reader in list(self._readers.values()):
            reader.join(JOIN_TIMEOUT_S)

    def _stop_gracefully(self, text: str) -> None:
        """Print `text`, stop the selected containers and report their exits; kill on Ctrl-C."""
        self._context.err(f"{text}\n")
        try:
            self._stop_all()
            self._report_stopped()
        except KeyboardInterrupt:
            self._kill_all()

    def _report_stopped(self) -> None:
        """Print the last lines and exit codes of the watched containers that were just stopped.

        Only attached services are shown. Gives up if no event arrives for `RESTART_GRACE_S`.
        """
        self._join_readers()
        while self._running:
            try:
                event = self._monitor.queue.get(timeout=RESTART_GRACE_S)
            except Empty:
                return
            if event.kind != EXITED:
                continue
            if self._running.pop(event.container, "") in self._attached_services:
                name = strip_project(event.name, self._project.name)
                self._printer.print_status(name, f"exited with code {event.exit_code}")

    def _stop_all(self) -> None:
        """Stop the named services' containers, or else all, in reverse dependency order."""
        containers = self._list_containers_to_stop()
        timeout_s = self._options.apply.stop_timeout_s
        with self._context.open_display("Stopping") as display:
            operations = ProjectContainerOperations(
                self._context.api, display, self._project, timeout_s, self._print_hook_line
            )
            operations.run_in_dependency_order(containers, operations.stop, reverse=True)

    def _kill_all(self) -> None:
        """Send SIGKILL, in parallel, to the live containers of the named or else all services."""
        with self._context.open_display("Killing") as display:
            operations = ProjectContainerOperations(self._context.api, display, self._project)
            alive = [
                container for container in self._list_containers_to_stop() if container.is_alive
            ]
            gather([partial(operations.kill, container, "SIGKILL") for container in alive])


class OutputThread:
    """A thread, started at once, that copies one container's output.

    A SampanError is stored in `failure`, and an OSError is ignored.
    """

    def __init__(self, copy: Callable[[], None]) -> None:

        self.is_done = False
        self.failure: SampanError | None = None
        self._copy = copy
        self._thread = Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        try:
            self._copy()
        except SampanError as error:
            self.failure = error  # ignored when following: container events report the cause
        except OSError:
            return  # the CLI closed the stream
        finally:
            self.is_done = True

    def join(self, timeout_s: float | None) -> None:
        self._thread.join(timeout_s)


def start_log_reader(
    context: ComposeContext, printer: LogPrinter, container: str, name: str, query: Query
) -> OutputThread:
    """Start a thread that prints the container's log, prefixing each line with `name`."""
    return OutputThread(
        partial(copy_logs, context.api, container, query, partial(printer.print_line, name))
    )


def _receive_chunks(hijacked: Hijacked) -> Iterator[bytes]:
    """Yield the connection's early data and then the rest; close it at EOF."""
    if hijacked.early:
        yield hijacked.early
    while data := hijacked.stream.recv(CHUNK_BYTES):
        yield data
    hijacked.stream.close()


def _raise_interrupt(_signum: int, _frame: FrameType | None) -> None:
    """Raise KeyboardInterrupt, as a signal handler."""
    raise KeyboardInterrupt


def _drop_actions(plan: ProjectPlan, *kinds: ActionKind) -> ProjectPlan:
    """Return a plan with only the actions of other kinds; all other fields are reset."""
    return ProjectPlan(actions=tuple(action for action in plan.actions if action.kind not in kinds))


def _is_rolling(plan: ProjectPlan) -> bool:
    return any(action.kind is ActionKind.REPLACE for action in plan.actions)


def _select_before_attach(plan: ProjectPlan) -> ProjectPlan:
    """Return the actions to run before attaching. Only a rolling plan includes starts."""
    return plan if _is_rolling(plan) else _drop_actions(plan, ActionKind.START, ActionKind.RESUME)


def _keep_actions(plan: ProjectPlan, *kinds: ActionKind) -> ProjectPlan:
    """Return a plan with only the actions of these kinds; all other fields are reset."""
    return ProjectPlan(actions=tuple(action for action in plan.actions if action.kind in kinds))
