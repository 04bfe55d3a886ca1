"""Attached `up`: print logs until all services exit, an exit aborts the command, or Ctrl-C.

The command watches the named services, or by default the services whose output is shown. Their
dependencies may exit earlier or keep running. It attaches between create and start so that no
output is lost, and follows a restarted container through its log. The first interrupt stops the
containers gracefully, and the second kills them.
"""

import signal
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial
from queue import Empty
from threading import Thread
from types import FrameType

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import INTERRUPTED
from sampan.cli.commands.compose.releases.deploy import Deployment
from sampan.client.api import Hijacked
from sampan.compose.api import Query
from sampan.compose.apply.apply import Apply
from sampan.compose.apply.conditions import AwaitedContainer
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.lifecycle import ProjectContainerVerbs
from sampan.compose.apply.logs import STDERR, LogPrinter, copy_logs, make_logs_query, read_streams
from sampan.compose.apply.monitor import (
    ENDED,
    STARTED,
    ContainerChange,
    ProjectMonitor,
    has_ended_for_good,
)
from sampan.compose.apply.parallel import gather
from sampan.compose.model.model import Project
from sampan.compose.plan.actions import ActionKind, ProjectPlan
from sampan.compose.plan.convergence import UpOptions
from sampan.compose.plan.observe import ObservedContainer, list_containers, strip_project
from sampan.errors import SampanError
from sampan.lib.text.flags import Flags

GRACE_S = 0.7  # in a manual restart, the start event immediately follows the exit
JOIN_S = 2.0
CHUNK = 65536


class Foreground:
    """One attached `compose up` invocation."""

    def __init__(
        self,
        context: ComposeContext,
        flags: Flags,
        project: Project,
        choices: UpOptions,
        names: Sequence[str],
    ) -> None:
        self._context = context
        self._flags = flags
        self._project = project
        self._choices = choices
        self._names = {
            name for name in project.services if any(fnmatchcase(name, n) for n in names)
        }
        self._shown = self._list_attached_services()
        self._watched = self._names or self._shown or frozenset(project.services)
        coloured = context.colours(1) and not flags.on("no-color")
        prefixed = not flags.on("no-log-prefix")
        self._printer = LogPrinter(sys.stdout, sys.stderr, coloured=coloured, prefixed=prefixed)
        self._monitor = ProjectMonitor(context.api, project.name)
        self._live: dict[str, str] = {}  # running watched containers: ID -> service
        self._readers: dict[str, OutputThread] = {}
        self._awaited: set[str] = set()  # attached to, and about to be started
        self._ends: dict[str, str] = {}  # container ID -> last exit time, where its log resumes
        self._short_names: dict[str, str] = {}
        self._diagnosed: set[str] = set()  # services whose failure was already diagnosed
        self._status = 0
        self._chosen_status: int | None = None  # None until that service exits

    def _list_attached_services(self) -> set[str]:
        """Return the services whose output is shown."""
        services = self._project.services
        chosen = set(self._flags.items("attach")) or self._names or set(services)
        if self._flags.on("attach-dependencies"):
            chosen = set(services)
        chosen -= set(self._flags.items("no-attach"))
        return {
            name
            for name in chosen
            if name in services
            and (services[name].attach is not False or name in self._flags.items("attach"))
        }

    def run(self) -> int:
        """Start the project, print its output until it exits, and return the exit status.

        Ctrl-C or SIGTERM stops the containers and returns 130.
        """
        deployment = Deployment(self._context, self._project, self._choices, self._flags)
        previous = signal.signal(signal.SIGTERM, _interrupt)
        try:
            with self._context.display() as display:
                apply, plan = deployment.run(display, _select_before_attach)
            if _is_rolling(plan):  # everything is already started: updates wait for dependencies
                plan = ProjectPlan()
                containers = list_containers(self._context.api, self._project.name)
                apply.containers = ProjectContainers(
                    container for container in containers if container.alive
                )
            self._follow(apply, plan)
        except KeyboardInterrupt:
            self._stop_gracefully("Gracefully Stopping... press Ctrl+C again to force")
            return INTERRUPTED
        finally:
            signal.signal(signal.SIGTERM, previous)
            self._monitor.close()
        return self._status if self._chosen_status is None else self._chosen_status

    def _follow(self, apply: Apply, plan: ProjectPlan) -> None:
        """Attach to the containers, start them, and wait until they exit."""
        members = [m for replicas in apply.containers.members().values() for m in replicas]
        members = [member for member in members if member.service in self._project.services]
        self._short_names = {
            member.id: strip_project(member.name, self._project.name) for member in members
        }
        self._monitor.listen()
        watch = self._begin_watch()
        self._attach(members)
        self._live = {m.id: m.service for m in members if m.service in self._watched}
        starts = _keep_actions(plan, ActionKind.START)
        self._awaited = {
            apply.containers.find(action.key, action.name) for action in starts.actions
        }
        apply.heard = self._print_hook_line
        with self._context.display() as display:
            apply.progress_to(display)
            apply.run(_keep_actions(plan, ActionKind.START, ActionKind.RESUME))
        watch()
        self._wait()
        self._join()

    def _attach(self, members: Iterable[AwaitedContainer]) -> None:
        """Start printing the output of those containers whose services are shown."""
        shown = [member for member in members if member.service in self._shown]
        names = self._short_names
        self._printer.register(names[member.id] for member in shown)
        if shown:
            text = ", ".join(sorted(names[member.id] for member in shown))
            self._context.say(f"Attaching to {text}")
        for member in shown:
            tty = self._project.services[member.service].tty
            if self._flags.on("timestamps"):
                self._follow_log(member.id, names[member.id], since="")
                continue
            hijacked = self._context.api.attach(member.id)
            lines = read_streams(_receive_chunks(hijacked), framed=not tty)
            self._read(member.id, names[member.id], lines)

    def _print_hook_line(self, container: str, line: str) -> None:
        self._printer.line(f"{self._short_names.get(container, container[:12])} ->", line)

    def _read(self, container: str, name: str, lines: Iterable[tuple[int, str]]) -> None:
        """Start a thread that prints a container's output lines, prefixed with `name`."""

        def copy() -> None:
            for stream, line in lines:
                self._printer.line(name, line, error=stream == STDERR)

        self._readers[container] = OutputThread(copy)

    def _follow_log(self, container: str, name: str, *, since: str) -> None:
        query = make_logs_query(follow=True, since=since, timestamps=self._flags.on("timestamps"))
        self._readers[container] = start_reader(
            self._context, self._printer, container, name, query
        )

    def _begin_watch(self) -> Callable[[], object]:
        """Start recording file changes for `--watch`; return a function that starts the watcher."""
        if not self._flags.on("watch"):
            return lambda: None

        from sampan.cli.commands.compose.watch import Watcher

        watcher = Watcher(self._context, self._project)
        watcher.begin()
        return Thread(target=watcher.run_beside, daemon=True).start

    # Event handling

    def _wait(self) -> None:
        """Handle events until no watched container runs, or an exit aborts the command."""
        while True:
            if self._live:
                happening = self._monitor.take_next(None)
            else:
                happening = self._monitor.take_after_ends(self._ends, GRACE_S)
            if happening is None:
                return
            if happening.kind == STARTED:
                self._handle_start(happening)
            elif self._handle_exit(happening):
                return

    def _handle_start(self, happening: ContainerChange) -> None:
        """Track a container that has started, and follow its log if no thread does yet."""
        if happening.service not in self._project.services:
            return
        if happening.container in self._awaited:
            self._awaited.discard(happening.container)
            return  # attached before its start
        again = happening.container not in self._live
        if happening.service in self._watched:
            self._live[happening.container] = happening.service
        reader = self._readers.get(happening.container)
        if happening.service in self._shown and (reader is None or again or reader.ended):
            name = strip_project(happening.name, self._project.name)
            since = self._ends.get(happening.container, "")
            self._follow_log(happening.container, name, since=since)

    def _handle_exit(self, happening: ContainerChange) -> bool:
        """Report a container's exit, and return whether it aborts the command."""
        self._ends[happening.container] = happening.moment
        if happening.container not in self._live:
            return False
        reader = self._readers.get(happening.container)
        if reader is not None:
            reader.join(JOIN_S)
        name = strip_project(happening.name, self._project.name)
        for_good = has_ended_for_good(self._context.api, happening.container)
        restarting = "" if for_good else " (restarting)"
        if happening.service in self._shown:
            self._printer.note(name, f"exited with code {happening.status}{restarting}")
            self._print_diagnosis(happening)
        if not for_good:
            self._readers.pop(happening.container, None)
            return False
        del self._live[happening.container]
        return self._abort_if_asked(happening)

    def _print_diagnosis(self, change: ContainerChange) -> None:
        """Print the cause of a service's first failure, if the engine knows it."""
        if change.status and change.service not in self._diagnosed:
            self._diagnosed.add(change.service)
            if diagnosis := self._context.api.fetch_diagnosis(change.container):
                self._context.err(f"{diagnosis}\n")

    def _abort_if_asked(self, happening: ContainerChange) -> bool:
        """Stop the project if an `--abort-on` flag applies to this exit; return whether it did."""
        chosen = self._flags.text("exit-code-from")
        failure = self._flags.on("abort-on-container-failure")
        if not (chosen or failure or self._flags.on("abort-on-container-exit")):
            return False
        if happening.service == chosen and self._chosen_status is None:
            self._chosen_status = happening.status
        if failure and not happening.status:
            return False
        self._status = happening.status
        self._stop_gracefully("Aborting on container exit...")
        if chosen and self._chosen_status is None:
            self._chosen_status = self._find_exit_status(chosen)
        return True

    def _find_exit_status(self, service: str) -> int:
        """Return the exit code of the service's first container, or 0 if it has none."""
        every = list_containers(self._context.api, self._project.name)
        containers = [container for container in every if container.service == service]
        if not containers:
            return 0
        state = self._context.api.inspect_container(containers[0].id)["State"]
        return int(state["ExitCode"])

    def _list_containers(self) -> list[ObservedContainer]:
        """Return the containers of the named services, or of all services if none is named."""
        containers = list_containers(self._context.api, self._project.name)
        meant = self._names or self._project.services
        return [container for container in containers if container.service in meant]

    # Stopping

    def _join(self) -> None:
        """Wait up to `JOIN_TIMEOUT_S` for each thread that prints a container's output."""
        for reader in list(self._readers.values()):
            reader.join(JOIN_S)

    def _stop_gracefully(self, text: str) -> None:
        """Print `text` and stop the project's containers; kill them on Ctrl-C."""
        self._context.err(f"{text}\n")
        try:
            self._stop_all()
            self._report_stopped()
        except KeyboardInterrupt:
            self._kill_all()

    def _report_stopped(self) -> None:
        """Print the last lines and exit codes of the containers that were just stopped."""
        self._join()
        while self._live:
            try:
                happening = self._monitor.queue.get(timeout=GRACE_S)
            except Empty:
                return
            if happening.kind != ENDED:
                continue
            if self._live.pop(happening.container, "") in self._shown:
                name = strip_project(happening.name, self._project.name)
                self._printer.note(name, f"exited with code {happening.status}")

    def _stop_all(self) -> None:
        containers = self._list_containers()
        timeout_s = self._choices.apply.stop_timeout_s
        with self._context.display("Stopping") as display:
            verbs = ProjectContainerVerbs(
                self._context.api, display, self._project, timeout_s, self._print_hook_line
            )
            verbs.act_in_order(containers, verbs.stop, reverse=True)

    def _kill_all(self) -> None:
        with self._context.display("Killing") as display:
            verbs = ProjectContainerVerbs(self._context.api, display, self._project)
            alive = [container for container in self._list_containers() if container.alive]
            gather([partial(verbs.kill, container, "SIGKILL") for container in alive])


class OutputThread:
    """A thread, started at once, that copies one container's output.

    A SampanError is stored in `failure`, and an OSError is ignored.
    """

    def __init__(self, copy: Callable[[], None]) -> None:

        self.ended = False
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
            self.ended = True

    def join(self, timeout_s: float | None) -> None:
        self._thread.join(timeout_s)


def start_reader(
    context: ComposeContext, printer: LogPrinter, container: str, name: str, query: Query
) -> OutputThread:
    """Start a thread that prints the container's log, prefixing each line with `name`."""
    return OutputThread(
        partial(copy_logs, context.api, container, query, partial(printer.line, name))
    )


def _receive_chunks(hijacked: Hijacked) -> Iterator[bytes]:
    if hijacked.early:
        yield hijacked.early
    while data := hijacked.stream.recv(CHUNK):
        yield data
    hijacked.stream.close()


def _interrupt(_number: int, _frame: FrameType | None) -> None:
    """Raise KeyboardInterrupt, as a signal handler."""
    raise KeyboardInterrupt


def _drop_actions(plan: ProjectPlan, *kinds: ActionKind) -> ProjectPlan:
    return ProjectPlan(actions=tuple(action for action in plan.actions if action.kind not in kinds))


def _is_rolling(plan: ProjectPlan) -> bool:
    return any(action.kind is ActionKind.REPLACE for action in plan.actions)


def _select_before_attach(plan: ProjectPlan) -> ProjectPlan:
    """Return the actions to run before attaching. Only a rolling plan includes starts."""
    return plan if _is_rolling(plan) else _drop_actions(plan, ActionKind.START, ActionKind.RESUME)


def _keep_actions(plan: ProjectPlan, *kinds: ActionKind) -> ProjectPlan:
    return ProjectPlan(actions=tuple(action for action in plan.actions if action.kind in kinds))
