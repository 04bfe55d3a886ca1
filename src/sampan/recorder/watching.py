"""Poll the watches of other components. A slow watch delays only its own findings."""

import asyncio
import logging
import time
from collections.abc import Mapping, Sequence

from msgspec import field

from sampan.engine.containers.live import BackgroundTasks
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.recorder import facts
from sampan.recorder.event_translator import FactEntry
from sampan.recorder.facts import Problem, find_subject, sanitize_line
from sampan.wire.recorder.records import RecordedFact

log = logging.getLogger(__name__)

_WATCH_TIMEOUT_S = 1.0  # a late result is processed with the next notes
_MAX_DETAIL_LENGTH = 600


class Watches(BaseComponent):
    builtin: Sequence[ProblemWatch]
    registered: Sequence[ProblemWatch]  # may grow
    background: BackgroundTasks
    _tasks: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _deadlines_s: dict[str, float] = field(default_factory=dict)
    _findings: dict[str, Sequence[ProblemFinding]] = field(default_factory=dict)  # last results
    _completed: dict[str, ProblemWatch] = field(default_factory=dict)  # since `take_entries`

    async def poll(self) -> None:
        """Start each watch that isn't still running, and wait up to a second for the results.

        First waits for running watches until their own deadline. `take_entries` returns the
        results.
        """
        await self._await_results()  # running watches may return results from before this call
        for watch in (*self.builtin, *self.registered):
            task = self._tasks.get(watch.name)
            if task is None or task.done():
                task = self.background.spawn(self._run_watch(watch), what=f"watch {watch.name}")
                self._tasks[watch.name] = task
                self._deadlines_s[watch.name] = time.monotonic() + _WATCH_TIMEOUT_S
        await self._await_results()

    async def _await_results(self) -> None:
        """Wait for each running watch until its deadline."""
        for name, deadline_s in list(self._deadlines_s.items()):
            task = self._tasks[name]
            remaining_s = deadline_s - time.monotonic()
            if remaining_s > 0 and not task.done():
                await asyncio.wait([task], timeout=remaining_s)

    async def _run_watch(self, watch: ProblemWatch) -> None:
        """Run a watch and store its findings for `take_entries`; log any exception instead."""
        try:
            self._findings[watch.name] = await watch.find()
        except Exception:  # task boundary: the watch's problems remain unchanged
            log.exception(fields("recorder.watch_failed", watch=watch.name))
        else:
            self._completed[watch.name] = watch

    def take_entries(self, problems: Mapping[str, Problem]) -> list[FactEntry]:
        """Consume new results; return a failure per finding and a success per resolved problem."""
        entries = []
        for name, watch in self._completed.items():
            failures = [_make_entry(finding, name) for finding in self._findings[name]]
            entries += failures
            failing = {entry.fact.Subject for entry in failures}
            for subject, problem in problems.items():
                if problem.watch == name and subject not in failing and not problem.ending:
                    resolution = _make_resolution(subject, watch)
                    entries.append(FactEntry(resolution))
        self._completed.clear()
        return entries


def _make_entry(finding: ProblemFinding, watch: str) -> FactEntry:
    """Return a finding as a sanitized `failed` fact, dated now, with its containers' services."""
    failure = RecordedFact(
        Subject=sanitize_line(finding.subject),
        Kind=facts.FAILED,
        Time=time.time(),
        What=sanitize_line(finding.summary),
        Detail=finding.detail and f": {sanitize_line(finding.detail, _MAX_DETAIL_LENGTH)}",
        Command=finding.command,
    )
    services = sorted(set(map(find_subject, finding.containers)))
    return FactEntry(failure, watch=watch, affected_services=tuple(services))


def _make_resolution(subject: str, watch: ProblemWatch) -> RecordedFact:
    """Return a `succeeded` fact, dated now, with the watch's wording for a resolution."""
    summary = (
        watch.resolved_text
        if isinstance(watch.resolved_text, str)
        else watch.resolved_text(subject)
    )
    return RecordedFact(Subject=subject, Kind=facts.SUCCEEDED, Time=time.time(), What=summary)
