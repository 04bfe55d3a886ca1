"""Waits until a service has converged, and shows its progress.

    overall progress: 1 out of 3 tasks
    1/3: running   [==================================================>]
    2/3: starting  [============================================>      ]
    verify: Waiting 3 seconds to verify that tasks are stable...

The service, its up-to-date tasks and the nodes are polled five times a second. A converged service
is watched for its monitor time. After an interrupt the operation continues in the background.
Without a terminal, only changes are printed, one line each.
"""

import sys
import time

from sampan.cli.command import PROGRAM, Exit
from sampan.cli.context import Context
from sampan.cli.hints import Any, Document, TextIO
from sampan.client.api import encode_filters

PAUSE_S = 0.2
MONITOR_S = 5.0
MOST_BARS = 20
ERROR_WIDTH = 60
_STEPS = "new allocated pending assigned accepted preparing ready starting running"
STATES = {word: number for number, word in enumerate(_STEPS.split(), 1)}
LONGEST = max(map(len, STATES))
ENDED = frozenset({"complete", "failed", "rejected", "shutdown", "remove", "orphaned"})


class Display:
    """A progress display with named rows, which are redrawn in place on a terminal."""

    def __init__(self, out: TextIO | None) -> None:
        from sampan.cli.progress import Screen
        from sampan.cli.terminal import get_size

        self._out = out
        self._last: dict[str, str] = {}
        self._screen: Screen | None = None
        if out is not None and out.isatty():
            self._screen = Screen(out, get_size(out.fileno())[1] or 80)

    def row(self, name: str, text: str, *, step: int = 0, is_tick: bool = False) -> None:
        """Show a row if it has changed; `step` draws a bar, and `tty_only` needs a terminal."""
        if self._out is None or self._last.get(name) == text:
            return
        self._last[name] = text
        if self._screen is None:
            if not is_tick:
                self._out.write(f"{name}: {text}\n")
        else:
            message: Document = {"id": name, "status": text}
            if step:
                message["progressDetail"] = {
                    "current": step,
                    "total": len(STATES),
                    "hidecounts": True,
                }
            self._screen.show(message)
        self._out.flush()


def _show_tasks(display: Display, service: Document, tasks: list[Document]) -> bool:
    """Show the progress of a replicated or global service, and return whether it has converged.

    A completed task that will not be restarted counts as running.
    """
    replicated = service["Spec"]["Mode"].get("Replicated")
    places: dict[Any, Document] = {}  # by slot or node: the desired task, else the newest
    for task in sorted(tasks, key=lambda task: (_is_wanted(task), str(task["CreatedAt"]))):
        places[task.get("NodeID", "") if replicated is None else task.get("Slot", 0)] = task
    wanted = len(places) if replicated is None else int(replicated.get("Replicas", 0))
    if replicated is None and not wanted:
        display.row("overall progress", "waiting for new tasks")
        return False
    policy = service["Spec"]["TaskTemplate"].get("RestartPolicy") or {}
    may_end = policy.get("Condition") in {"none", "on-failure"}
    running = sum(_is_wanted(task) and _get_state(task) == "running" for task in places.values())
    complete = sum(may_end and _get_state(task) == "complete" for task in places.values())
    text = f"{min(running + complete, wanted)} out of {wanted} tasks"
    is_back = (service.get("UpdateStatus") or {}).get("State") == "rollback_started"
    display.row("overall progress", f"rolling back update: {text}" if is_back else text)
    for number, place in enumerate(sorted(places)[:wanted] if wanted <= MOST_BARS else (), 1):
        _show_bar(
            display, place[:12] if replicated is None else f"{number}/{wanted}", places[place]
        )
    return running <= wanted <= running + complete


def _show_bar(display: Display, name: str, task: Document) -> None:
    """Show a task's state as a progress row, or its error if it has terminated."""
    state = _get_state(task)
    error = task["Status"].get("Err")
    if error and (task.get("DesiredState") in ENDED or state in ENDED):
        display.row(name, " ".join(str(error).split())[: ERROR_WIDTH - 1])
    elif state in STATES:
        display.row(name, state.ljust(LONGEST), step=STATES[state], is_tick=True)


def _show_job(display: Display, service: Document, tasks: list[Document], nodes: set[str]) -> bool:
    """Show the progress of a job; return whether all its tasks are complete."""
    job = service["Spec"]["Mode"].get("ReplicatedJob")
    completed = sum(_get_state(task) == "complete" for task in tasks)
    active = [
        task for task in tasks if _get_state(task) not in ENDED and task.get("NodeID") in nodes
    ]
    if job is not None:
        wanted = int(job.get("TotalCompletions", 1))
    else:
        wanted = len({task.get("NodeID", "") for task in tasks if task.get("NodeID")})
    display.row("job progress", f"{completed} out of {wanted} complete")
    running = sum(_get_state(task) == "running" for task in active)
    display.row("active tasks", f"{running} out of {len(active)} tasks", is_tick=True)
    if 0 < wanted <= completed:
        display.row("job complete", "all tasks are complete")
    return 0 < wanted <= completed


def _get_state(task: Document) -> str:
    return str(task["Status"].get("State", ""))


def _is_wanted(task: Document) -> bool:
    """Return whether the task's desired state is neither shutdown nor remove."""
    return task.get("DesiredState") not in {"shutdown", "remove"}


def wait_until_converged(
    context: Context, service_id: str, *, quiet: bool = False, is_update: bool = False
) -> None:
    """Show progress until the service has converged. Ctrl-C stops waiting and returns normally.

    Raises Exit if the update or rollback is paused, or if `is_update` is set and the update was
    rolled back.
    """
    display = Display(None if quiet else sys.stdout)
    watch = _Watch(context, service_id, display)
    try:
        while not watch.look():
            time.sleep(PAUSE_S)
        if is_update and watch.is_rolled_back:
            raise Exit(1, f"the update of service {service_id} failed, and was rolled back")
    except KeyboardInterrupt:
        if not quiet and not watch.has_converged:
            context.out(
                "Operation continuing in background.\n"
                f"Use `{PROGRAM} service ps {service_id}` to check progress.\n"
            )


class _Watch:
    def __init__(self, context: Context, service_id: str, display: Display) -> None:
        self._client = context.client
        self._id = service_id
        self._display = display
        self._since: float | None = None
        self._epilogue = ""
        self.is_rolled_back = False

    @property
    def has_converged(self) -> bool:
        return self._since is not None

    def look(self) -> bool:
        """Poll the service once, show its progress, and return whether the wait is over."""
        service = self._client.get(f"/services/{self._id}", [("insertDefaults", "false")])
        if due := (service.get("JobStatus") or {}).get("NextExecution"):
            self._display.row("next run", str(due))
            return True
        self._check_update(service.get("UpdateStatus") or {})
        monitor_s = _get_monitor_s(service)
        if self._since is not None and time.monotonic() - self._since >= monitor_s:
            self._display.row("verify", f"Service {self._id} converged")
            if self._epilogue:
                self._display.row("rollback", self._epilogue)
            return True
        filters = {"service": [self._id], "_up-to-date": ["true"]}
        tasks = self._client.get("/tasks", encode_filters(filters))
        known = self._client.get("/nodes")
        nodes = {node["ID"] for node in known if node["Status"].get("State") != "down"}
        mode = service["Spec"]["Mode"]
        if mode.get("Replicated") is None and mode.get("Global") is None:
            return _show_job(self._display, service, tasks, nodes)
        reachable = [task for task in tasks if not task.get("NodeID") or task["NodeID"] in nodes]
        if not _show_tasks(self._display, service, reachable):
            if self._since is not None:
                self._display.row("verify", "Detected task failure")
            self._since = None
            return False
        if self._since is None:
            self._since = time.monotonic()
        left_s = monitor_s - (time.monotonic() - self._since)
        if left_s >= 0:
            self._display.row(
                "verify",
                f"Waiting {int(left_s) + 1} seconds to verify that tasks are stable...",
            )
        return False

    def _check_update(self, status: Document) -> None:
        """Show or save a rollback's message. Raises Exit if the update or rollback is paused."""
        state = status.get("State", "")
        message = status.get("Message", "")
        self.is_rolled_back = state.startswith("rollback")
        if state == "paused":
            raise Exit(1, f"service update paused: {message}")
        if state == "rollback_paused":
            raise Exit(1, f"service rollback paused: {message}")
        if state == "rollback_started" and message:
            self._display.row("rollback", message)
        if state == "rollback_completed" and self._since is None:
            self._epilogue = message


def _get_monitor_s(service: Document) -> float:
    """Return the monitoring period of the service's update or rollback, in seconds."""
    spec = service["Spec"]
    back = (service.get("UpdateStatus") or {}).get("State", "").startswith("rollback")
    config = spec.get("RollbackConfig" if back else "UpdateConfig") or {}
    return float(config.get("Monitor") or MONITOR_S * 1e9) / 1e9
