"""The end of an update whose new container didn't take over.

    stop it -> set its data back -> COMMIT (role `undone`) -> start the old one -> wait until that
    is ready -> tell the history and the recorder -> remove the new one

Until the commit the old container can't be started. The next daemon repeats any step.
"""

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from sampan.engine.containers.io.logs import LogReading, LogSelection
from sampan.engine.containers.record import AFTER, UNDONE, Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.history import ProjectHistories
from sampan.engine.updates.readiness import ReadinessWatch, UpdateCalledOff, check_wanted
from sampan.errors import Conflict, NotFound, NotModified, SampanError

LOG_LINES = 20
INTERRUPTED = "the engine ended during the update"


class ReplaceFailed(Conflict):
    """`report` is about the data, and `down` says why the old version doesn't serve again."""

    def __init__(
        self, name: str, reason: str, log_lines: list[str], report: str = "", down: str = ""
    ) -> None:
        result = f"failed, and THE SERVICE IS DOWN, as {down}" if down else "was undone"
        data = f"\nData: {report}" if report else ""
        super().__init__(f"the update of {name} {result}: {reason}{quote_log(log_lines)}{data}")
        self.reason, self.log_lines, self.report, self.is_down = (
            reason,
            log_lines,
            report,
            bool(down),
        )


def quote_log(lines: list[str]) -> str:
    return "\n  ".join(["; its last log lines:", *lines]) if lines else ""


class UpdateUndo(ContainerVerb, kw_only=True):
    stopper: Stopper
    remover: Remover
    logs: LogReading
    watch: ReadinessWatch
    data: UpdateData
    histories: ProjectHistories

    async def read_last_lines(self, container: Container) -> list[str]:
        lines: list[str] = []
        with suppress(SampanError, OSError):  # its log driver keeps nothing
            async for batch in self.logs.records(container, LogSelection(tail=LOG_LINES)):
                lines += [one.log.rstrip()[:500] for one in batch]
        return lines

    async def undo(self, new: Container, reason: str) -> ReplaceFailed | UpdateCalledOff:
        """Remove a successor, bring the old container back, and return the update's result."""
        part, lines, report, down = new.part, await self.read_last_lines(new), "", ""
        called_off = self._find_call_off(new)
        with suppress(NotModified, NotFound):
            await self.stopper.stop(new.id)
        if part.other in self.registry:
            new = self.registry.find(new.id) or new  # a user may have removed it
            report = await self._set_back(new)
            if part.role in {AFTER, UNDONE}:
                down = await self._bring_back(self.registry.find(new.id) or new)
        if old := self.registry.find(part.other):
            is_release_bad = not called_off and reason != INTERRUPTED
            if down or is_release_bad:
                facts = {"image": new.image_name, "image_id": new.image_id, "new": new.id}
                facts |= {"reason": reason, "data": report, "down": down and "true"}
                self.note(old, "update_failed", **facts)
            await self.histories.note_failure(old, new, called_off or reason, report)
        is_used = part.other in self.registry  # else inherited volumes would go too
        with suppress(NotFound, RemovalInProgress):
            await self.remover.remove(new.id, force=True, volumes=is_used)
        self.events.hidden.discard(new.id)
        await self.data.expire()
        if called_off:
            data = f"\nData: {report}" if report else ""
            return UpdateCalledOff(f"the update of {part.name} was undone: {called_off}{data}")
        return ReplaceFailed(part.name, reason, lines, report, down)

    def _find_call_off(self, new: Container) -> str:
        try:
            check_wanted(new.id, self.registry)
        except UpdateCalledOff as error:
            return error.message
        return ""

    async def _set_back(self, new: Container) -> str:
        """Set a stopped successor's data back once, and return the report on them."""
        report = new.part.report
        if new.part.role != UNDONE:
            report = await self.data.set_back(new)
        if new.part.role == AFTER:
            with suppress(NoSuchContainer):
                await self.registry.update_anyway(new.id, partial(_mark_undone, report=report))
        await self.data.drop_snapshots(new, report)
        return report

    async def _bring_back(self, new: Container) -> str:
        """Start the old container unless a user stopped it; return why it isn't ready, or ""."""
        try:
            old = self.registry.get(new.part.other)
            # A killed daemon may have left its stop unfinished.
            if not new.part.called_off and (old.state.manually_stopped or not old.state.pid):
                await self.stopper.restart(old.id)
            await self.watch.await_ready(self.registry.get(old.id), new)
        except (UpdateCalledOff, NoSuchContainer):
            if (self.registry.find(new.id) or new).part.called_off:
                with suppress(NotModified, NotFound):
                    await self.stopper.stop(new.part.other)
        except SampanError as error:
            return f"the old container {error.message}"
        return ""


def _mark_undone(new: Container, *, report: str) -> Container:
    return replace(new, succession=replace(new.part, role=UNDONE, report=report))
