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
from sampan.engine.containers import record
from sampan.engine.containers.io.logs import LogReading
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.deletion import Eraser
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.containers.run.restart_policy import Restarts
from sampan.engine.containers.run.run_resources import RunResources, together
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.events import RunEnd
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.ids import ContainerId
from sampan.lib.labels import TRASH
from sampan.lib.log import fields
from sampan.lib.spans import span
from sampan.runtime.restart import RestartDecision
from sampan.runtime.task import ContainerTask
from sampan.runtime.task_spec import ExitStatus

log = logging.getLogger(__name__)

KEPT_LINES = 200


class ExitHandler(ContainerVerb, kw_only=True):
    resources: RunResources
    restarts: Restarts
    eraser: Eraser
    probes: HealthChecks
    logs: LogReading

    async def handle(
        self,
        identifier: ContainerId,
        task: ContainerTask | None,
        status: ExitStatus,
        *,
        seen: bool = True,
    ) -> RestartDecision:
        """Commit the end of a run and release its resources; return the restart decision.

        `is_recorded` is False if no monitor has recorded the exit, as after a reboot.

        Takes the lifecycle lock, publishes `die`, notifies waiters and applies AutoRemove.
        """
        async with self.registry.lock(identifier):
            before = self.registry.get(identifier)
            decision = self.restarts.decide(before, exit_code=status.code, now_ns=status.exited_ns)
            is_held = self.restarts.is_held(identifier)
            auto_remove = before.auto_remove and not decision.restart and not is_held
            is_asked = before.state.manually_stopped or is_held
            end = RunEnd(status, is_asked, self.live.is_attended(identifier), seen)
            if task and seen and status.code and not (is_asked or status.oom_killed):
                symptom = Symptom(SymptomKind.EXITED, status.code)
                end = replace(end, diagnosis=await self.live.diagnose(before, symptom))
            with span("end.commit"):
                after, saved = await self._commit(before, status, decision, unsaved=auto_remove)
            self.probes.stop(identifier)
            with caused_by(ENGINE):  # not the client that started the container
                self._publish_die(before, after, status)
            self.live.tasks.pop(identifier, None)
            ending = [self.resources.disconnect(before)]
            if before.auto_remove or before.own_labels.get(TRASH) == "false":
                self.events.note_end(before, end)
            else:
                ending.append(self._note_with_lines(before, end))
            if auto_remove:
                ending.append(self.eraser.commit(after, volumes=True))
            try:
                with span("end.network"):
                    await together(*ending)
            finally:
                self.live.tell_exit(identifier, WaitOutcome(status.code, diagnosis=end.diagnosis))
            with span("end.clean"), ExitStack() as cleaned:
                if auto_remove and any(point.own for point in after.mounts):
                    cleaned.callback(self.eraser.tell, after)  # `run --rm` waits for its volumes
                elif auto_remove:
                    self.eraser.tell(after)
                await self.resources.release(before)
                # If the state wasn't saved, retain the exit file for the next daemon.
                if task is not None and saved:
                    await run_shielded(task.delete, what="delete task")
                if auto_remove:
                    await self.eraser.clean(after, volumes=True)
        return decision

    async def _commit(
        self, before: Container, status: ExitStatus, decision: RestartDecision, *, unsaved: bool
    ) -> tuple[Container, bool]:
        """Record the exit. Return the new record, and False if it couldn't be saved."""
        change = partial(
            record.mark_exited,
            exit_code=status.code,
            now_ns=status.exited_ns,
            oom_killed=status.oom_killed,
            restarting=decision.restart,
        )
        if unsaved:
            done = await self.registry.update_unsaved(before.id, change), True
        else:
            done = await self.registry.update_anyway(before.id, change)
        policy = {"restart": decision.restart, "why": decision.reason}
        log.info(fields("container.exited", id=before.id, code=status.code, **policy))
        return done

    async def _note_with_lines(self, container: Container, end: RunEnd) -> None:
        """Record the exit with the last log lines, before a removal can delete the log."""
        lines = await self.logs.read_last(container, KEPT_LINES)
        self.events.note_end(container, replace(end, lines=lines))

    def _publish_die(self, before: Container, after: Container, status: ExitStatus) -> None:
        """Publish `die`, preceded by `oom` if an OOM kill has not been reported yet."""
        if status.oom_killed and not status.oom_told:
            self.publish(after, "oom")
        seconds = record.count_run_seconds(before, now_ns=status.exited_ns)
        attributes = {"exitCode": str(status.code), "execDuration": str(seconds)}
        if after.state.restarting or self.restarts.starts_again(after.id):
            attributes["restarting"] = "true"
        self.publish(after, "die", **attributes)
