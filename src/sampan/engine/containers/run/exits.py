"""Handle a container's exit, in this order:

    task exited -> failure diagnosed -> state committed -> event `die`
    -> concurrently: network released; record removed (AutoRemove), or else the last log lines
       passed to the recorder -> waiters notified
    -> (AutoRemove) event `destroy`, removal waiters notified
    -> root unmounted, task deleted, files deleted

The last line takes longest, and clients need not wait for it. The lifecycle lock is held until it
is done, so the next operation (start, remove, cp) finds a consistent state.

The monitor's exit file remains until the state is committed, so the next daemon recovers the exit
after a crash (`restore.py`). For an AutoRemove container, the removal is the commit: its exited
state is visible but never written.
"""

import logging
from contextlib import ExitStack
from functools import partial

from msgspec.structs import replace

from sampan.engine.causes import ENGINE, caused_by
from sampan.engine.containers import record, transitions
from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.deletion import ContainerDeleter
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.containers.run.restart_policy import RestartManager
from sampan.engine.containers.run.run_resources import RunResources, gather_all
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.events import ContainerRunExit
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.spans import span
from sampan.logs.excerpt import select_lines
from sampan.runtime.restart import RestartDecision
from sampan.runtime.task import ContainerTask
from sampan.runtime.task_spec import ExitStatus
from sampan.wire.extensions.labels import TRASH

log = logging.getLogger(__name__)

RECORDED_LOG_LINES = 200
_SEARCHED_LOG_LINES = 2000  # for an error that a long stack trace follows


class ExitHandler(ContainerOperation, kw_only=True):
    resources: RunResources
    restarts: RestartManager
    deleter: ContainerDeleter
    probes: HealthChecks
    logs: ContainerLogs

    async def handle(
        self,
        identifier: ContainerId,
        task: ContainerTask | None,
        status: ExitStatus,
        *,
        is_recorded: bool = True,
    ) -> RestartDecision:
        """Commit the end of a run and release its resources; return the restart decision.

        `is_recorded` is False if no monitor has recorded the exit, as after a reboot.

        Takes the lifecycle lock, publishes `die`, notifies waiters and applies AutoRemove. Also
        stops the health probes, diagnoses an unexpected failure, and reports the exit to the
        recorder. The caller schedules the restart.
        """
        async with self.registry.lock(identifier):
            previous = self.registry.get(identifier)
            decision = self.restarts.decide(
                previous, exit_code=status.code, now_ns=status.exited_ns
            )
            is_suspended = self.restarts.is_suspended(identifier)
            auto_remove = previous.auto_remove and not decision.restart and not is_suspended
            is_requested = previous.state.manually_stopped or is_suspended
            run_exit = ContainerRunExit(
                status, is_requested, self.live.has_attached_client(identifier), is_recorded
            )
            if task and is_recorded and status.code and not (is_requested or status.oom_killed):
                symptom = Symptom(SymptomKind.EXITED, status.code)
                run_exit = replace(run_exit, diagnosis=await self.live.diagnose(previous, symptom))
            elif task and not (status.code or is_requested):
                self.live.record_left_behind(previous, status.exited_ns)
            with span("end.commit"):
                updated, saved = await self._commit(
                    previous, status, decision, in_memory=auto_remove
                )
            self.probes.stop(identifier)
            with caused_by(ENGINE):  # not the client that started the container
                self._publish_die(previous, updated, status)
            self.live.tasks.pop(identifier, None)
            steps = [self.resources.disconnect(previous)]
            if previous.auto_remove or previous.control_labels.get(TRASH) == "false":
                self.events.record_exit(previous, run_exit)
            else:
                steps.append(self._record_exit_with_logs(previous, run_exit))
            if auto_remove:
                steps.append(self.deleter.delete_record(updated, volumes=True))
            try:
                with span("end.network"):
                    await gather_all(*steps)
            finally:
                self.live.notify_exit(
                    identifier, WaitOutcome(status.code, diagnosis=run_exit.diagnosis)
                )
            await self._clean_up(previous, updated, task, saved=saved, auto_remove=auto_remove)
        return decision

    async def _clean_up(
        self,
        previous: Container,
        updated: Container,
        task: ContainerTask | None,
        *,
        saved: bool,
        auto_remove: bool,
    ) -> None:
        """Release a container's run resources, and delete its task if the exit was `saved`.

        With `auto_remove`, also delete its files and anonymous volumes, and publish `destroy`: at
        the end if it has such volumes, otherwise first.
        """
        with span("end.clean"), ExitStack() as stack:
            if auto_remove and any(point.is_anonymous for point in updated.mounts):
                # `run --rm` waits for its volumes.
                stack.callback(self.deleter.notify_removed, updated)
            elif auto_remove:
                self.deleter.notify_removed(updated)
            await self.resources.release(previous)
            # If the state wasn't saved, retain the exit file for the next daemon.
            if task is not None and saved:
                await run_shielded(task.delete, what="delete task")
            if auto_remove:
                await self.deleter.delete_files(updated, volumes=True)

    async def _commit(
        self, previous: Container, status: ExitStatus, decision: RestartDecision, *, in_memory: bool
    ) -> tuple[Container, bool]:
        """Record and log the exit; return the new record, and False if saving it failed.

        With `in_memory`, nothing is written, and the result is True.
        """
        change = partial(
            transitions.mark_exited,
            exit_code=status.code,
            now_ns=status.exited_ns,
            oom_killed=status.oom_killed,
            restarting=decision.restart,
        )
        if in_memory:
            result = await self.registry.update_in_memory(previous.id, change), True
        else:
            result = await self.registry.update_best_effort(previous.id, change)
        policy = {"restart": decision.restart, "why": decision.reason}
        log.info(fields("container.exited", id=previous.id, code=status.code, **policy))
        return result

    async def _record_exit_with_logs(
        self, container: Container, run_exit: ContainerRunExit
    ) -> None:
        """Record the exit with the last log lines, before a removal can delete the log."""
        lines = await self.logs.read_last(container, RECORDED_LOG_LINES)
        if run_exit.status.code and not run_exit.is_requested and len(lines) >= RECORDED_LOG_LINES:
            lines = await self.logs.read_last(container, _SEARCHED_LOG_LINES)
            texts = [line.log for line in lines]
            indexes = await self.workers.run(select_lines, texts, RECORDED_LOG_LINES)
            lines = [lines[index] for index in indexes]
        self.events.record_exit(container, replace(run_exit, lines=lines))

    def _publish_die(self, previous: Container, updated: Container, status: ExitStatus) -> None:
        """Publish `die`, preceded by `oom` if an OOM kill has not been reported yet.

        `die` has `exitCode`, `execDuration` and, if a restart follows, `restarting`.
        """
        if status.oom_killed and not status.oom_reported:
            self.publish(updated, "oom")
        seconds = record.get_run_duration_s(previous, now_ns=status.exited_ns)
        attributes = {"exitCode": str(status.code), "execDuration": str(seconds)}
        if updated.state.restarting or self.restarts.will_restart(updated.id):
            attributes["restarting"] = "true"
        self.publish(updated, "die", **attributes)
