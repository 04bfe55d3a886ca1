"""Sends the logs of this node's tasks to a manager's subscribers.

Each subscription runs in an asyncio task until the session ends, the subscriber leaves or all logs
end. Without `follow`, lines of several tasks are merged by time. Each batch is acknowledged before
the next is sent, so a slow reader applies backpressure.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from sampan.errors import NotFound, SampanError
from sampan.lib.log import fields
from sampan.swarm.agent.executor import Executor
from sampan.swarm.agent.link import ManagerLink
from sampan.swarm.agent.worker import Worker
from sampan.swarm.concurrency import cancel_all
from sampan.swarm.dispatcher.routes import PUBLISH_LOGS, PublishLogsRequest
from sampan.swarm.log_order import merge_by_time
from sampan.swarm.messages import LogLines, SubscribeLogs, TaskLogLine
from sampan.swarm.model import Task

log = logging.getLogger(__name__)

# small batches are combined up to these limits
MAX_BATCH_LINES = 2000
MAX_BATCH_BYTES = 64 << 10
MAX_QUEUED_BATCHES = 4  # per subscription

LogBatchQueue = asyncio.Queue[Sequence[TaskLogLine] | str | None]


class LogPublisher:
    """Serves the log subscriptions of one session."""

    def __init__(self, executor: Executor, worker: Worker, link: ManagerLink, session: str) -> None:
        self._executor = executor
        self._worker = worker
        self._link = link
        self._session = session
        self._running: dict[str, asyncio.Task[None]] = {}

    def subscribe(self, request: SubscribeLogs) -> None:
        """Start serving a subscription in the background."""
        job = asyncio.create_task(self._serve(request), name=f"logs {request.subscription}")
        self._running[request.subscription] = job
        job.add_done_callback(lambda _: self._running.pop(request.subscription, None))

    def unsubscribe(self, subscription: str) -> None:
        """Cancel the subscription, if it is active."""
        if (job := self._running.get(subscription)) is not None:
            job.cancel()

    async def close(self) -> None:
        """Cancel all subscriptions, and wait for them to finish."""
        await cancel_all(self._running.values())

    async def _serve(self, request: SubscribeLogs) -> None:
        """Read and forward the requested logs. Skip unknown tasks, and log send failures."""
        tasks_by_id = self._worker.tasks
        tasks = [tasks_by_id[task] for task in request.tasks if task in tasks_by_id]
        queue: LogBatchQueue = asyncio.Queue(MAX_QUEUED_BATCHES)
        groups = [[task] for task in tasks] if request.options.follow else [tasks]
        readers = [asyncio.ensure_future(self._read(group, request, queue)) for group in groups]
        try:
            await self._forward(request.subscription, queue, len(readers))
        except SampanError as error:
            log.info(fields("logs.not_sent", subscription=request.subscription, why=error.message))
        finally:
            await cancel_all(readers)

    async def _read(
        self, tasks: Sequence[Task], request: SubscribeLogs, queue: LogBatchQueue
    ) -> None:
        """Queue the tasks' lines merged by time, errors as text, and None at the end."""
        logs = [self._read_task(task, request, queue) for task in tasks]
        async with aclosing(merge_by_time(logs)) as merged:
            async for batch in merged:
                await queue.put(batch)
        await queue.put(None)

    async def _read_task(
        self, task: Task, request: SubscribeLogs, queue: LogBatchQueue
    ) -> AsyncGenerator[Sequence[TaskLogLine], None]:
        """Yield nonempty batches of the task's log lines; put an error's message into `queue`.

        A missing container is only logged.
        """
        try:
            async with aclosing(self._executor.stream_logs(task, request.options)) as records:
                async for batch in records:
                    if batch:
                        yield batch
        except NotFound as error:  # an old task, whose container was pruned
            log.info(fields("logs.gone", task=task.id, why=error.message))
        except SampanError as error:
            await queue.put(error.message)
        except Exception:
            log.exception(fields("logs.broke", task=task.id))
            await queue.put(f"logs of task {task.id} can't be read")

    async def _forward(self, subscription: str, queue: LogBatchQueue, readers: int) -> None:
        """Send queued batches to the manager until all readers end or nobody listens.

        Waiting lines and errors are combined up to the batch limits. The last message has `ended`
        set.
        """
        while True:
            log_lines: list[TaskLogLine] = []
            errors: list[str] = []
            size_bytes = 0
            while readers and len(log_lines) < MAX_BATCH_LINES and size_bytes < MAX_BATCH_BYTES:
                if (log_lines or errors) and queue.empty():
                    break
                batch = await queue.get()
                if batch is None:
                    readers -= 1
                elif isinstance(batch, str):
                    errors.append(batch)
                else:
                    log_lines += batch
                    size_bytes += sum(len(line.data) for line in batch)
            message = LogLines(
                subscription=subscription,
                lines=tuple(log_lines),
                errors=tuple(errors),
                ended=not readers,
            )
            if (
                not await self._link.call(PUBLISH_LOGS, PublishLogsRequest(self._session, message))
                or message.ended
            ):
                return
