"""Poll the watches of other components. A slow watch delays only its own findings."""

import asyncio
import logging
import time
from collections.abc import Mapping, Sequence

from msgspec import field

from sampan.engine.containers.live import BackgroundTasks
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.recorder import facts
from sampan.recorder.facts import Problem, clean, find_subject
from sampan.recorder.narrator import FactEntry
from sampan.wire.recorder.records import RecordedFact

log = logging.getLogger(__name__)

_ANSWER_S = 1.0  # a late result is processed with the next notes
_DETAIL_LENGTH = 600


class Watches(Collaborator):
    own: Sequence[ProblemWatch]
    others: Sequence[ProblemWatch]  # may grow
    background: BackgroundTasks
    _asking: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _due_s: dict[str, float] = field(default_factory=dict)
    _findings: dict[str, Sequence[ProblemFinding]] = field(default_factory=dict)  # last results
    _answered: dict[str, ProblemWatch] = field(default_factory=dict)  # since `take_news`

    async def ask(self) -> None:
        """Start each watch that isn't still running, and wait briefly for the results."""
        await self._await_answers()  # running watches may return results from before this call
        for watch in (*self.own, *self.others):
            task = self._asking.get(watch.name)
            if task is None or task.done():
                task = self.background.spawn(self._ask(watch), what=f"watch {watch.name}")
                self._asking[watch.name] = task
                self._due_s[watch.name] = time.monotonic() + _ANSWER_S
        await self._await_answers()

    async def _await_answers(self) -> None:
        """Wait for each running watch until its deadline."""
        for name, due_s in list(self._due_s.items()):
            task = self._asking[name]
            left_s = due_s - time.monotonic()
            if left_s > 0 and not task.done():
                await asyncio.wait([task], timeout=left_s)

    async def _ask(self, watch: ProblemWatch) -> None:
        try:
            self._findings[watch.name] = await watch.find()
        except Exception:  # task boundary: the watch's problems remain unchanged
            log.exception(fields("recorder.watch_failed", watch=watch.name))
        else:
            self._answered[watch.name] = watch

    def take_news(self, problems: Mapping[str, Problem]) -> list[FactEntry]:
        """Consume new results; return a failure per finding and a success per resolved problem."""
        news = []
        for name, watch in self._answered.items():
            faults = [_make_entry(finding, name) for finding in self._findings[name]]
            news += faults
            lasting = {entry.fact.Subject for entry in faults}
            for subject, problem in problems.items():
                if problem.watch == name and subject not in lasting and not problem.ending:
                    end = _make_end(subject, watch)
                    news.append(FactEntry(end))
        self._answered.clear()
        return news


def _make_entry(finding: ProblemFinding, watch: str) -> FactEntry:
    fault = RecordedFact(
        Subject=clean(finding.subject),
        Kind=facts.FAILED,
        Time=time.time(),
        What=clean(finding.what),
        Detail=finding.detail and f": {clean(finding.detail, _DETAIL_LENGTH)}",
        Command=finding.command,
    )
    services = sorted(set(map(find_subject, finding.containers)))
    return FactEntry(fault, watch=watch, concerns=tuple(services))


def _make_end(subject: str, watch: ProblemWatch) -> RecordedFact:
    what = watch.mended if isinstance(watch.mended, str) else watch.mended(subject)
    return RecordedFact(Subject=subject, Kind=facts.SUCCEEDED, Time=time.time(), What=what)
