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
from sampan.cli.type_hints import Any, Document, TextIO
from sampan.client.api import encode_filters

POLL_INTERVAL_S = 0.2
DEFAULT_MONITOR_S = 5.0
MAX_BARS = 20
ERROR_WIDTH = 60
_STATE_ORDER = "new allocated pending assigned accepted preparing ready starting running"
STATE_STEPS = {word: number for number, word in enumerate(_STATE_ORDER.split(), 1)}
STATE_WIDTH = max(map(len, STATE_STEPS))
TERMINAL_STATES = frozenset({"complete", "failed", "rejected", "shutdown", "remove", "orphaned"})


class ServiceProgressDisplay:
    """A progress display with named rows, which are redrawn in place on a terminal."""

    def __init__(self, out: TextIO | None) -> None:
        from sampan.cli.progress import ProgressScreen
        from sampan.cli.terminal import get_size

        self._out = out
        self._last_texts: dict[str, str] = {}
        self._screen: ProgressScreen | None = None
        if out is not None and out.isatty():
            rows, columns = get_size(out.fileno())
            self._screen = ProgressScreen(out, columns or 80, rows or 24)

    def show_row(self, name: str, text: str, *, step: int = 0, tty_only: bool = False) -> None:
        """Show a row if it has changed; `step` draws a bar, and `tty_only` needs a terminal."""
        if self._out is None or self._last_texts.get(name) == text:
            return
        self._last_texts[name] = text
        if self._screen is None:
            if not tty_only:
                self._out.write(f"{name}: {text}\n")
        else:
            message: Document = {"id": name, "status": text}
            if step:
                message["progressDetail"] = {
                    "current": step,
                    "total": len(STATE_STEPS),
                    "hidecounts": True,
                }
            self._screen.show(message)
        self._out.flush()


def _show_tasks(display: ServiceProgressDisplay, service: Document, tasks: list[Document]) -> bool:
    """Show the progress of a replicated or global service, and return whether it has converged.

    A completed task that will not be restarted counts as running. Per-task bars are shown only up
    to MAX_BARS tasks. A global service without tasks has not converged.
    """
    replicated = service["Spec"]["Mode"].get("Replicated")
    tasks_by_slot: dict[Any, Document] = {}  # by slot or node: the desired task, else the newest
    for task in sorted(tasks, key=lambda task: (_is_desired(task), str(task["CreatedAt"]))):
        tasks_by_slot[task.get("NodeID", "") if replicated is None else task.get("Slot", 0)] = task
    desired = len(tasks_by_slot) if replicated is None else int(replicated.get("Replicas", 0))
    if replicated is None and not desired:
        display.show_row("overall progress", "waiting for new tasks")
        return False
    policy = service["Spec"]["TaskTemplate"].get("RestartPolicy") or {}
    may_complete = policy.get("Condition") in {"none", "on-failure"}
    running = sum(
        _is_desired(task) and _get_state(task) == "running" for task in tasks_by_slot.values()
    )
    complete = sum(
        may_complete and _get_state(task) == "complete" for task in tasks_by_slot.values()
    )
    text = f"{min(running + complete, desired)} out of {desired} tasks"
    is_rolling_back = (service.get("UpdateStatus") or {}).get("State") == "rollback_started"
    display.show_row(
        "overall progress", f"rolling back update: {text}" if is_rolling_back else text
    )
    for number, slot in enumerate(
        sorted(tasks_by_slot)[:desired] if desired <= MAX_BARS else (), 1
    ):
        _show_bar(
            display, slot[:12] if replicated is None else f"{number}/{desired}", tasks_by_slot[slot]
        )
    return running <= desired <= running + complete


def _show_bar(display: ServiceProgressDisplay, name: str, task: Document) -> None:
    """Show a task's state as a progress row, or its error if it has terminated.

    The state is shown only on a terminal, and an error is cut to fit ERROR_WIDTH.
    """
    state = _get_state(task)
    error = task["Status"].get("Err")
    if error and (task.get("DesiredState") in TERMINAL_STATES or state in TERMINAL_STATES):
        display.show_row(name, " ".join(str(error).split())[: ERROR_WIDTH - 1])
    elif state in STATE_STEPS:
        display.show_row(name, state.ljust(STATE_WIDTH), step=STATE_STEPS[state], tty_only=True)


def _show_job(
    display: ServiceProgressDisplay, service: Document, tasks: list[Document], nodes: set[str]
) -> bool:
    """Show the progress of a job; return whether it has reached its desired completions.

    A global job needs one completion per node that has a task, and is not complete without any.
    Only tasks on `nodes` count as active. Raises Exit if the job has failed.
    """
    job = service["Spec"]["Mode"].get("ReplicatedJob")
    completed = sum(_get_state(task) == "complete" for task in tasks)
    active = [
        task
        for task in tasks
        if _get_state(task) not in TERMINAL_STATES and task.get("NodeID") in nodes
    ]
    if job is not None:
        desired = int(job.get("TotalCompletions", 1))
    else:
        desired = len({task.get("NodeID", "") for task in tasks if task.get("NodeID")})
    display.show_row("job progress", f"{completed} out of {desired} complete")
    running = sum(_get_state(task) == "running" for task in active)
    display.show_row("active tasks", f"{running} out of {len(active)} tasks", tty_only=True)
    if 0 < desired <= completed:
        display.show_row("job complete", "all tasks are complete")
        return True
    _check_job_failure(service, tasks, desired)
    return False


def _check_job_failure(service: Document, tasks: list[Document], desired: int) -> None:
    """Raise Exit if all `desired` slots of an incomplete job have run, and none will run again.

    The swarm shuts a failed task down and creates its successor in one transaction.
    """
    retained = [task for task in tasks if task.get("DesiredState") != "remove"]
    slots = {task.get("Slot") or task.get("NodeID") for task in retained}
    incomplete = [task for task in retained if _get_state(task) != "complete"]
    if len(slots) < desired or not incomplete or any(map(_is_desired, incomplete)):
        return
    last = max(incomplete, key=lambda task: str(task["CreatedAt"]))
    reason = last["Status"].get("Err") or "its task was shut down"
    name = service["Spec"]["Name"]
    raise Exit(
        1, f"job {name} failed: {reason}\nFor its output, run: {PROGRAM} service logs {name}"
    )


def _get_state(task: Document) -> str:
    return str(task["Status"].get("State", ""))


def _is_desired(task: Document) -> bool:
    """Return whether the task's desired state is neither shutdown nor remove."""
    return task.get("DesiredState") not in {"shutdown", "remove"}


def wait_until_converged(
    context: Context, service_id: str, *, quiet: bool = False, is_update: bool = False
) -> None:
    """Show progress until the service has converged. Ctrl-C stops waiting and returns normally.

    Raises Exit if the update or rollback is paused, if a job has failed, or if `is_update` is set
    and the update was rolled back.
    """
    display = ServiceProgressDisplay(None if quiet else sys.stdout)
    poller = _ConvergencePoller(context, service_id, display)
    try:
        while not poller.poll():
            time.sleep(POLL_INTERVAL_S)
        if is_update and poller.is_rolled_back:
            raise Exit(1, f"the update of service {service_id} failed, and was rolled back")
    except KeyboardInterrupt:
        if not quiet and not poller.has_converged:
            context.out(
                "Operation continuing in background.\n"
                f"Use `{PROGRAM} service ps {service_id}` to check progress.\n"
            )


class _ConvergencePoller:
    def __init__(self, context: Context, service_id: str, display: ServiceProgressDisplay) -> None:
        self._client = context.client
        self._service_id = service_id
        self._display = display
        self._converged_at_s: float | None = None
        self._rollback_message = ""
        self.is_rolled_back = False

    @property
    def has_converged(self) -> bool:
        return self._converged_at_s is not None

    def poll(self) -> bool:
        """Poll the service once, show its progress, and return whether the wait is over.

        The wait is over at once for a scheduled job, on completion for other jobs, and otherwise
        after the service has remained converged for its monitor time. Tasks on nodes that are down
        are ignored. Raises Exit if the update or rollback is paused.
        """
        service = self._client.get(f"/services/{self._service_id}", [("insertDefaults", "false")])
        if next_run := (service.get("JobStatus") or {}).get("NextExecution"):
            self._display.show_row("next run", str(next_run))
            return True
        self._check_update(service.get("UpdateStatus") or {})
        monitor_s = _get_monitor_s(service)
        if (
            self._converged_at_s is not None
            and time.monotonic() - self._converged_at_s >= monitor_s
        ):
            self._display.show_row("verify", f"Service {self._service_id} converged")
            if self._rollback_message:
                self._display.show_row("rollback", self._rollback_message)
            return True
        filters = {"service": [self._service_id], "_up-to-date": ["true"]}
        tasks = self._client.get("/tasks", encode_filters(filters))
        all_nodes = self._client.get("/nodes")
        nodes = {node["ID"] for node in all_nodes if node["Status"].get("State") != "down"}
        mode = service["Spec"]["Mode"]
        if mode.get("Replicated") is None and mode.get("Global") is None:
            return _show_job(self._display, service, tasks, nodes)
        reachable = [task for task in tasks if not task.get("NodeID") or task["NodeID"] in nodes]
        if not _show_tasks(self._display, service, reachable):
            if self._converged_at_s is not None:
                self._display.show_row("verify", "Detected task failure")
            self._converged_at_s = None
            return False
        if self._converged_at_s is None:
            self._converged_at_s = time.monotonic()
        remaining_s = monitor_s - (time.monotonic() - self._converged_at_s)
        if remaining_s >= 0:
            self._display.show_row(
                "verify",
                f"Waiting {int(remaining_s) + 1} seconds to verify that tasks are stable...",
            )
        return False

    def _check_update(self, status: Document) -> None:
        """Show or save a rollback's message. Raises Exit if the update or rollback is paused.

        Also sets `is_rolled_back`.
        """
        state = status.get("State", "")
        message = status.get("Message", "")
        self.is_rolled_back = state.startswith("rollback")
        if state == "paused":
            raise Exit(1, f"service update paused: {message}")
        if state == "rollback_paused":
            raise Exit(1, f"service rollback paused: {message}")
        if state == "rollback_started" and message:
            self._display.show_row("rollback", message)
        if state == "rollback_completed" and self._converged_at_s is None:
            self._rollback_message = message


def _get_monitor_s(service: Document) -> float:
    """Return the monitoring period of the service's update or rollback, in seconds.

    The default is DEFAULT_MONITOR_S.
    """
    spec = service["Spec"]
    is_rollback = (service.get("UpdateStatus") or {}).get("State", "").startswith("rollback")
    config = spec.get("RollbackConfig" if is_rollback else "UpdateConfig") or {}
    return float(config.get("Monitor") or DEFAULT_MONITOR_S * 1e9) / 1e9
