"""In-memory container state: tasks, waiting clients and background work.

Nothing here is persisted; `restore.py` rebuilds it after a daemon restart. Use on the event loop
only. Waiters are notified of an exit after it is committed and the container's network is released.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec import Struct

from sampan.engine.containers.run.starts import StartTracker
from sampan.errors import Conflict
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS
from sampan.linux.killed_processes import KilledProcesses
from sampan.runtime.task import ContainerTask

if TYPE_CHECKING:
    from sampan.engine.containers.record import Container
    from sampan.engine.containers.symptoms import Symptom, SymptomExaminer
    from sampan.wire.recorder.records import Diagnosis

log = logging.getLogger(__name__)

T = TypeVar("T")
_MAX_CREATED_SOURCES = 256
_MAX_LEFT_BEHIND = 256


class NotRunning(Conflict):
    def __init__(self, identifier: str) -> None:
        super().__init__(f"container {identifier} is not running")


class WaitOutcome(Struct, frozen=True):
    """The result of a wait: the exit code, and an error text if the removal failed."""

    exit_code: int
    error: str = ""
    diagnosis: "Diagnosis | None" = None


_Waiters = dict[ContainerId, set[asyncio.Future[WaitOutcome]]]


class LiveContainers:
    """Tasks and waiters by container, and the starts that are underway."""

    def __init__(self) -> None:
        self.starts = StartTracker()
        self.tasks: dict[ContainerId, ContainerTask] = {}
        # Runs that an earlier release started with an egress label: their pids by container ID.
        self.unenforced_egress: dict[str, int] = {}
        # Awaited before a run gets a signal that is meant to stop it; they must not raise.
        self.stop_observers: list[Callable[[ContainerId], Awaitable[None]]] = []
        # Awaited before a client's `stop`, `kill` or `rm` acts; they must not raise.
        self.stop_request_observers: list[Callable[[ContainerId], Awaitable[None]]] = []
        # Awaited before a new container with a domain runs; they raise if its authentication is not
        # active.
        self.auth_loaders: list[Callable[[ContainerId], Awaitable[None]]] = []
        # Stopped containers that a command will start or replace, with a monotonic deadline.
        self.expected_restarts: dict[ContainerId, float] = {}
        self.load_diagnoser: Callable[[], SymptomExaminer] | None = None  # set by the wiring
        # The bind sources that were missing at a start, and that the engine therefore created.
        self.created_sources: deque[str] = deque(maxlen=_MAX_CREATED_SOURCES)
        self.killed_processes = KilledProcesses()
        # The background programs that recent runs left behind, with each run's start time.
        self.left_behind: deque[tuple[ContainerId, int, list[str]]] = deque(maxlen=_MAX_LEFT_BEHIND)
        self._exits: _Waiters = {}
        self._removals: _Waiters = {}
        self._attached: _Waiters = {}

    def get_task(self, identifier: ContainerId) -> ContainerTask:
        """Return the container's running task. Raises NotRunning."""
        if identifier not in self.tasks:
            raise NotRunning(identifier)
        return self.tasks[identifier]

    def is_restart_expected(self, identifier: ContainerId) -> bool:
        """Return whether requests should wait for a container although it was stopped."""
        return time.monotonic() < self.expected_restarts.get(identifier, 0.0)

    async def notify_stopping(self, identifier: ContainerId) -> None:
        """Await the stop observers, which drain traffic from a container that is about to stop."""
        for observer in self.stop_observers:
            await observer(identifier)

    def record_left_behind(self, container: "Container", exited_ns: int) -> None:
        """Remember the processes that died with the main process of a run that has just ended."""
        state = container.state
        if programs := self.killed_processes.list_children(state.pid, exited_ns - NANOS):
            self.left_behind.append((container.id, state.started_ns, programs))

    def list_left_behind(self, container: "Container") -> list[str]:
        """Return the background programs that the container's last run is known to have left."""
        run = container.id, container.state.started_ns
        return next((entry[2] for entry in self.left_behind if entry[:2] == run), [])

    def find_diagnoser(self) -> "SymptomExaminer | None":
        """Return the diagnoser, or None if its modules cannot be loaded."""
        try:
            return self.load_diagnoser() if self.load_diagnoser else None
        except (ImportError, OSError):  # an upgrade has replaced them, or no file can be opened
            return None

    async def diagnose(self, container: "Container", symptom: "Symptom") -> "Diagnosis | None":
        """Return the cause of a container's symptom and its fix, if they are known."""
        diagnoser = self.find_diagnoser()
        return await diagnoser.diagnose(container, symptom) if diagnoser else None

    def wait_for_exit(self, identifier: ContainerId) -> asyncio.Future[WaitOutcome]:
        """Return a future that completes when the current or next run ends."""
        return _add_waiter(self._exits, identifier)

    def register_attached(self, identifier: ContainerId) -> asyncio.Future[WaitOutcome]:
        """Return a future for the exit, and count a client as attached until it completes."""
        return _add_waiter(self._attached, identifier)

    def has_attached_client(self, identifier: ContainerId) -> bool:
        return identifier in self._attached

    def wait_for_removal(self, identifier: ContainerId) -> asyncio.Future[WaitOutcome]:
        """Return a future that completes when the container's removal succeeds or fails."""
        return _add_waiter(self._removals, identifier)

    def notify_exit(self, identifier: ContainerId, outcome: WaitOutcome) -> None:
        """Resolve the container's exit waiters and attached clients with the outcome."""
        _resolve_waiters(self._exits, identifier, outcome)
        _resolve_waiters(self._attached, identifier, outcome)

    def notify_removal(self, identifier: ContainerId, outcome: WaitOutcome) -> None:
        """Resolve the container's removal waiters, and its exit waiters too."""
        self.notify_exit(identifier, outcome)
        _resolve_waiters(self._removals, identifier, outcome)


def _add_waiter(waiters: _Waiters, identifier: ContainerId) -> asyncio.Future[WaitOutcome]:
    """Add a future to the container's waiters; it removes itself when done."""

    def forget(future: asyncio.Future[WaitOutcome]) -> None:
        waiters[identifier].remove(future)
        if not waiters[identifier]:
            del waiters[identifier]

    future = asyncio.Future[WaitOutcome]()
    future.add_done_callback(forget)
    waiters.setdefault(identifier, set()).add(future)
    return future


def _resolve_waiters(waiters: _Waiters, identifier: ContainerId, outcome: WaitOutcome) -> None:
    """Give the outcome to each of the container's waiters that is not done yet."""
    for future in waiters.get(identifier, ()):
        if not future.done():
            future.set_result(outcome)


class BackgroundTasks:
    """Owner of the engine's own asyncio tasks: watchers, restart timers and deferred cleanup."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()
        self._shielded: set[asyncio.Task[Any]] = set()

    def spawn(self, work: Coroutine[Any, Any, None], *, what: str) -> asyncio.Task[None]:
        """Run `work` in a task that `aclose` cancels; a failure is logged with the label `what`."""
        task = asyncio.get_running_loop().create_task(_log_failure(work, what), name=what)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def run_to_completion(self, work: Coroutine[Any, Any, T], *, what: str) -> T:
        """Run `work` to its end and return its result, even if the caller is cancelled."""
        task = asyncio.get_running_loop().create_task(work, name=what)
        self._shielded.add(task)
        task.add_done_callback(self._shielded.discard)
        return await asyncio.shield(task)

    async def aclose(self) -> None:
        """Wait for `run_to_completion` tasks, then cancel and await those started by `spawn`."""
        while self._shielded or self._tasks:
            shielded = list(self._shielded)
            await asyncio.gather(*shielded, return_exceptions=True)
            tasks = list(self._tasks)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            # Since Python 3.12, gathering finished tasks does not yield to the loop, so the done
            # callbacks that remove them may not have run.
            self._shielded.difference_update(shielded)
            self._tasks.difference_update(tasks)


async def _log_failure(work: Coroutine[Any, Any, None], what: str) -> None:
    """Await background work, logging its exception instead of raising it."""
    try:
        await work
    except Exception:
        log.exception("background work failed what=%s", what)
