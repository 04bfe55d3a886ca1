"""Collects task logs from their nodes into one stream.

The API reads from `TaskLogs`, which reaches each node through the `LogBroker` of the manager that
holds the node's session. With `follow`, new tasks can be added. An unreachable node does not affect
the others; it is reported at the end, in swarmkit's wording.
"""

import asyncio
import logging
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, aclosing
from typing import Any, Protocol

from msgspec.structs import replace

from sampan.errors import Internal, NotFound, SampanError, Unavailable
from sampan.lib.log import fields
from sampan.swarm.concurrency import cancel_all
from sampan.swarm.dispatcher.sessions import NodeSession
from sampan.swarm.log_order import merge_by_time
from sampan.swarm.messages import (
    LogLines,
    SubscribeLogs,
    TaskLogLine,
    TaskLogOptions,
    UnsubscribeLogs,
)
from sampan.swarm.model import Task
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store, StoreCommit

log = logging.getLogger(__name__)

MAX_QUEUED_BATCHES = 1  # per node, in each of the two queues
SESSION_CHECK_INTERVAL_S = 1.0  # interval for checking that the node's session is still open


class IncompleteLogs(Internal):
    def __init__(self, reasons: Sequence[str]) -> None:
        super().__init__(
            "warning: incomplete log stream. some logs could not be retrieved for the following "
            f"reasons: {', '.join(reasons)}"
        )


class NodeNotConnected(NotFound):
    """The node has no session with this manager."""

    def __init__(self, node_id: str) -> None:
        super().__init__(f"node {node_id} is not available")


class NodeLogs(Protocol):
    """A manager that may have a node in session."""

    def read(
        self, node_id: str, tasks: Sequence[str], options: TaskLogOptions
    ) -> AsyncGenerator[LogLines, None]:
        """Stream the logs of a node's tasks. Raises NodeNotConnected if it has no session there."""
        ...


class LogBroker:
    """The subscriptions of this manager's own sessions."""

    def __init__(self, sessions: Callable[[str], NodeSession | None]) -> None:
        self._sessions = sessions
        self._queues: dict[str, asyncio.Queue[LogLines]] = {}

    async def read(
        self, node_id: str, tasks: Sequence[str], options: TaskLogOptions
    ) -> AsyncGenerator[LogLines, None]:
        """Subscribe to a node's logs and yield the batches; unsubscribe on exit.

        Lines of tasks that weren't requested are dropped. Raises NodeNotConnected if the node has
        no session here, or the session ends.
        """
        session = self._sessions(node_id)
        if session is None:
            raise NodeNotConnected(node_id)
        subscription = secrets.token_hex(12)
        queue = self._queues[subscription] = asyncio.Queue(MAX_QUEUED_BATCHES)
        requested = frozenset(tasks)
        session.send(SubscribeLogs(subscription=subscription, tasks=tuple(tasks), options=options))
        try:
            while True:
                batch = await _wait_for_batch(queue, session)
                allowed_lines = tuple(line for line in batch.lines if line.task_id in requested)
                # A node may send only the requested tasks' logs.
                yield replace(batch, lines=allowed_lines)
                if batch.ended:
                    return
        finally:
            del self._queues[subscription]
            while not queue.empty():  # unblock a pending `publish`
                queue.get_nowait()
            session.send(UnsubscribeLogs(subscription=subscription))

    async def publish(self, batch: LogLines) -> bool:
        """Queue a batch, waiting while the reader lags. Return False if the reader is gone."""
        queue = self._queues.get(batch.subscription)
        if queue is None:
            return False
        await queue.put(batch)
        return self._queues.get(batch.subscription) is queue


async def _wait_for_batch(queue: "asyncio.Queue[LogLines]", session: NodeSession) -> LogLines:
    """Return the next batch. Raises NodeNotConnected if the session ends first."""
    while True:
        try:
            async with asyncio.timeout(SESSION_CHECK_INTERVAL_S):
                return await queue.get()
        except TimeoutError:
            if session.ended:
                raise NodeNotConnected(session.node_id) from None


class TaskLogs:
    """Reads logs from all nodes. `brokers` lists this manager first, then the others."""

    def __init__(self, store: Store, brokers: Callable[[], Sequence[NodeLogs]]) -> None:
        self._store = store
        self._brokers = brokers

    async def read(
        self,
        tasks: Sequence[Task],
        options: TaskLogOptions,
        *,
        select_new: Callable[[Task], bool] = lambda _: False,
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Stream the tasks' lines in time order. Raises IncompleteLogs at the end if any failed.

        With `follow`, lines are ordered only within each task, the stream stays open, and new tasks
        that match `select_new` are included.
        """
        reader = _LogReader(self._brokers, options)
        async with aclosing(reader), AsyncExitStack() as stack:
            reader.add_tasks(tasks)
            if options.follow:  # an unread watch would accumulate commits
                reader.watch_new_tasks(stack.enter_context(self._store.watch()), select_new)
            async for batch in await stack.enter_async_context(aclosing(reader.stream())):
                yield batch
        if reader.errors:
            raise IncompleteLogs(reader.errors)


class _Queue(asyncio.Queue[LogLines | None]):
    """Batches on their way to the reader. Each of its `writers` puts None when it finishes."""

    writers = 0


class _LogReader:
    """One call of `TaskLogs.read`."""

    def __init__(self, brokers: Callable[[], Sequence[NodeLogs]], options: TaskLogOptions) -> None:
        self._brokers = brokers
        self._options = options
        self._queue = _Queue(MAX_QUEUED_BATCHES)  # shared by all nodes when following
        self._node_queues: list[_Queue] = []  # otherwise one per node, merged by time
        self._workers: set[asyncio.Task[None]] = set()
        self._task_ids: set[str] = set()
        self.errors: list[str] = []

    def add_tasks(self, tasks: Sequence[Task]) -> None:
        """Start fetching the logs of those tasks that have one and aren't being read yet."""
        by_node: dict[str, list[str]] = {}
        for task in tasks:
            if _has_log(task) and task.id not in self._task_ids:
                self._task_ids.add(task.id)
                by_node.setdefault(task.node_id, []).append(task.id)
        for node_id, task_ids in by_node.items():
            queue = self._queue
            if not self._options.follow:
                self._node_queues.append(queue := _Queue(MAX_QUEUED_BATCHES))
            self._spawn(self._forward(node_id, task_ids, queue), queue)

    def watch_new_tasks(
        self, commits: AsyncIterator[StoreCommit], select: Callable[[Task], bool]
    ) -> None:
        """Also read the logs of the selected tasks that appear in future commits."""

        async def watch() -> None:
            async for commit in commits:
                items = [event.item for event in commit.events]
                self.add_tasks([item for item in items if isinstance(item, Task) and select(item)])
            await self._queue.put(None)

        self._spawn(watch(), self._queue)

    def stream(self) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Return the batches of lines: as they come when following, else merged by time."""
        if self._options.follow:
            return self._drain(self._queue)
        return merge_by_time([self._drain(queue) for queue in self._node_queues])

    async def _drain(self, queue: _Queue) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Yield batches until all writers finish, collecting their messages in `errors`."""
        while queue.writers:
            batch = await queue.get()
            if batch is None:
                queue.writers -= 1
                continue
            self.errors += batch.errors
            if batch.lines:
                yield batch.lines

    async def aclose(self) -> None:
        await cancel_all(self._workers)

    def _spawn(self, work: Coroutine[Any, Any, None], queue: _Queue) -> None:
        """Start `work` in the background, counting it as a writer of the queue."""
        queue.writers += 1
        task = asyncio.ensure_future(work)
        self._workers.add(task)
        task.add_done_callback(self._workers.discard)

    async def _forward(self, node_id: str, tasks: Sequence[str], queue: _Queue) -> None:
        """Put one node's logs into the queue, record any failure, and end with None."""
        try:
            await self._forward_from_any(node_id, tasks, queue)
        except SampanError as error:
            self.errors.append(error.message)
        except Exception:
            log.exception(fields("logs.broke", node=node_id))
            self.errors.append(f"node {node_id} failed")
        await queue.put(None)

    async def _forward_from_any(self, node_id: str, tasks: Sequence[str], queue: _Queue) -> None:
        """Forward a node's logs from the manager that has its session; skip dead managers.

        Raises NodeNotConnected if none has it, and Unavailable if a manager fails mid-stream.
        """
        for broker in self._brokers():
            has_started = False
            try:
                async with aclosing(broker.read(node_id, tasks, self._options)) as batches:
                    async for batch in batches:
                        has_started = True
                        await queue.put(batch)
                return
            except NotFound:
                continue
            except Unavailable:
                if has_started:
                    raise
        raise NodeNotConnected(node_id)


def _has_log(task: Task) -> bool:
    """Return whether the task has a node, and its state is STARTING or any later one."""
    return bool(task.node_id) and task.status.state >= TaskState.STARTING
