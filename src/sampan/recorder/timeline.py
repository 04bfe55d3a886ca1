"""Build a subject's timeline from its recorded facts, for `why`, `logs --previous` and alerts.

The headline is the open problem, or else the last failure. If that failure is a day old, or the
subject recovered and was then stopped, the headline is the last operation on the subject. A failed
update is no longer the headline once a later deploy has replaced the container.
"""

import time
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from heapq import merge
from itertools import chain
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.record import Container
from sampan.engine.containers.views.parts import format_status
from sampan.engine.trash.store import Trash
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.errors import NotFound, Unavailable
from sampan.lib.go.gotime import now_ns
from sampan.lib.ids import shorten_id
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.logs.excerpt import make_excerpt, strip_colors
from sampan.recorder import facts, names, traffic
from sampan.recorder.evidence import add_evidence, can_start_help
from sampan.recorder.facts import (
    ENDING_KINDS,
    Problem,
    add_text,
    find_subject,
    make_command,
    sanitize_line,
)
from sampan.recorder.messages import QueuedMessage, make_message
from sampan.recorder.store import RecorderStore, decode_row
from sampan.wire.extensions.labels import TRASH
from sampan.wire.recorder.arguments import hide_arguments
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import Advice, RecordedFact, RunLine, SubjectTimeline
from sampan.wire.recorder.subjects import is_service

DAY_S = 86400
_MAX_FACTS = 2000
_MAX_SHOWN_LINES = 10
_MAX_RENAMES = 5
_MINOR_KINDS = frozenset({facts.HEALTHY, facts.RESOLVED, facts.SUCCESSOR_EXITED, facts.OTHER})
_REPEATED_KINDS = {
    facts.OOM: {facts.MEMORY},
    facts.SUCCEEDED: ENDING_KINDS,
    facts.FAILED: facts.CRASH_KINDS,
}
_CHANGE_KINDS_SQL = f"'{facts.UPDATED}', '{facts.CHANGED}', '{facts.UPDATE_FAILED}'"
_CONTEXT_KINDS_SQL = {
    facts.REMOVED: f"'{facts.STOPPED}', '{facts.FINISHED}'",
    facts.UPDATE_FAILED: "''",
}
_MAX_READ_LINES = 200


class Timelines(BaseComponent):
    store: RecorderStore
    problems: Mapping[str, Problem]
    logs: ContainerLogs
    trash: Trash
    histories: ProjectHistories

    def read_facts(self, condition: str, *values: object) -> list[RecordedFact]:
        """Return the newest 2,000 facts that match an SQL condition, oldest first.

        Blocks. `Log` is the record's id if it has saved log lines, else 0. Undecodable rows are
        skipped.
        """
        statement = f"""SELECT id * (typeof(log) = 'blob'), body FROM records WHERE number = 0
            AND {condition} ORDER BY id DESC LIMIT {_MAX_FACTS}"""  # noqa: S608 - ours
        subject_facts = []
        for number, body in reversed(self.store.query(statement, *values)):
            if fact := decode_row(body, RecordedFact):
                subject_facts.append(replace(fact, Log=number))
        return subject_facts

    def read_log(self, subject: str, name: str = "", number: int = 0) -> list[RunLine]:
        """Return the log lines retained in record `number`, or else those of the last run.

        Runs of the container with this name or id come first. Raises NotFound. Blocks.
        """
        if not number:
            runs = self.read_facts("subject = ? AND typeof(log) = 'blob'", subject)
            runs.sort(key=lambda run: name in {run.Container, run.ContainerId})
            number = runs[-1].Log if runs else 0
        with self.store.transaction() as connection:
            statement = "SELECT log FROM records WHERE id = ? AND log NOT NULL"
            for (compressed,) in connection.execute(statement, (number,)):
                return msgspec.json.decode(zlib.decompress(compressed), type=list[RunLine])
        raise NotFound(f"no log of an earlier run of {subject} was kept")

    async def build(self, subject: str, since_s: float = 0, until_s: float = 0) -> SubjectTimeline:
        """Return the timeline of a subject, or of a project (`shop/`); `until_s` 0 is now."""
        if subject.endswith("/"):
            return await self._build_for_project(subject, since_s, until_s)
        problem = self.problems.get(subject)
        is_exit = problem and problem.failure.Kind in {facts.EXITED, facts.OOM}
        if problem and problem.is_superseded and not is_exit:  # a crash remains the headline
            problem = None
        return await self._build_for_subject(subject, problem, since_s, until_s)

    async def _build_for_subject(
        self, subject: str, problem: Problem | None, since_s: float = 0, until_s: float = 0
    ) -> SubjectTimeline:
        """Return a subject's timeline with its state, diagnosis, traffic, log lines and advice."""
        end_s = until_s or 1e18
        is_open = problem and since_s <= problem.failure.Time <= end_s
        headline = problem.summarize() if problem and is_open else None
        timeline = await self.logs.workers.run(
            self._read_timeline, subject, headline, since_s, end_s
        )
        members = [
            container
            for container in self.logs.registry.list_all()
            if find_subject(container) == subject
        ]
        states = [
            format_status(member.state, now_ns()) for member in members if not member.replacement
        ]
        if is_service(subject):
            timeline = replace(
                timeline, Now=", ".join(states[:4]) or "no container on this machine"
            )
        if not until_s:
            timeline = replace(timeline, Related=self._list_related(subject))
        timeline = await add_evidence(timeline, [] if until_s else members, self.logs.live)
        outages: list[RecordedFact] = []
        if domains := traffic.list_subject_domains(subject, members):
            args = self.store, domains, timeline.Facts, min(end_s, time.time())
            with suppress(Unavailable):
                sums = await self.logs.workers.run(traffic.sum_requests, *args)
                timeline = replace(timeline, Requests=sums)
                if is_service(subject):
                    outages = await self.logs.workers.run(
                        self._read_outages, domains, since_s, end_s
                    )
        if (headline := timeline.Headline) is None:
            return _add_facts(timeline, outages)
        lines = await self._read_excerpt(timeline, headline)
        advice = list(self._advise(timeline, headline, members))
        return _add_facts(replace(timeline, Lines=lines, Advice=advice), outages)

    async def _read_excerpt(self, timeline: SubjectTimeline, headline: RecordedFact) -> list[str]:
        """Return an excerpt of the saved lines, or else of a failing container's current log."""
        texts = timeline.Lines
        # A server that responds with errors has no recorded failure, but may have notes.
        has_symptom = bool(headline.Since or timeline.Notes)
        current = self.logs.registry.find(headline.ContainerId or "/")
        if current and has_symptom and not texts:
            is_same_run = current.state.started_ns < headline.Time * NANOS
            if is_same_run or not headline.Since:
                records = await self.logs.read_last(current, _MAX_READ_LINES)
                texts = [record.log for record in records]
        shown = make_excerpt(texts, _MAX_SHOWN_LINES) if has_symptom else texts[-_MAX_SHOWN_LINES:]
        return [sanitize_line(strip_colors(text)) for text in shown]

    def _read_outages(
        self, domains: Sequence[str], since_s: float, end_s: float
    ) -> list[RecordedFact]:
        """Return the facts of a service's sites, each prefixed with its site. Blocks."""
        condition = "(subject = ? OR subject GLOB ?) AND time BETWEEN ? AND ?"
        outages = []
        for name in domains:
            outages += self.read_facts(condition, f"site {name}", f"site {name}/*", since_s, end_s)
        return [replace(fact, What=f"{fact.Subject} {fact.What}") for fact in outages]

    def _list_related(self, subject: str) -> list[RecordedFact]:
        """Return the open findings that concern a service."""
        problems = self.problems.values()
        return [problem.summarize() for problem in problems if subject in problem.affected_services]

    async def _build_for_project(
        self, project: str, since_s: float, until_s: float
    ) -> SubjectTimeline:
        """Return the timeline of the project's worst service, with the facts of all services."""
        subjects = await self.logs.workers.run(names.list_services, self.store, project)
        timelines = [await self.build(subject, since_s, until_s) for subject in subjects]
        history = chain.from_iterable(timeline.Facts for timeline in timelines)
        related = {fact.Subject: fact for timeline in timelines for fact in timeline.Related}
        states = [
            f"{timeline.Subject.removeprefix(project)}: {timeline.Now}" for timeline in timelines
        ]
        return replace(
            max(timelines, key=_rank, default=SubjectTimeline(Subject=project)),
            Subject=project.removesuffix("/"),
            Now="; ".join(states),
            Facts=sorted(history, key=lambda fact: fact.Time),
            Related=list(related.values()),
            Requests=list(chain.from_iterable(timeline.Requests for timeline in timelines)),
        )

    def _read_timeline(
        self, subject: str, headline: RecordedFact | None, since_s: float, end_s: float
    ) -> SubjectTimeline:
        """Read the facts, and the headline's cause and saved log lines.

        Blocks. A given `headline` is an open problem, and is returned even if the database is
        unavailable. Otherwise the headline is chosen from the facts.
        """
        is_open = headline is not None
        try:
            history = self._read_facts_across_renames(subject, since_s, end_s)
            headline = headline or choose_headline(
                history, since_s or min(end_s, time.time()) - DAY_S
            )
            context = self._read_context(headline) if headline else ""
            lines = self._read_lines(headline) if headline else []
        except Unavailable:
            if headline is None:  # an open problem is reported even without the database
                raise
            history = []
            context = ""
            lines = []
        return SubjectTimeline(
            Subject=subject,
            Headline=headline and add_text(headline),
            IsOpen=is_open,
            Over=None if is_open or not headline else _find_resolution(history, headline),
            Context=context,
            Facts=_drop_repetitions(history),
            Lines=lines,
        )

    def _read_facts_across_renames(
        self, subject: str, since_s: float, end_s: float
    ) -> list[RecordedFact]:
        """Return a subject's facts, including those under up to five earlier names.

        All of them get the current subject.
        """
        condition = "subject = ? AND time BETWEEN ? AND ?"
        spans: list[object] = [subject, since_s, end_s]
        history = self.read_facts(condition, *spans)
        segment = history
        for _ in range(_MAX_RENAMES):
            renames = [fact for fact in segment if fact.Former]
            if not renames:
                break
            last = renames[-1]
            segment = self.read_facts(condition, last.Former, since_s, last.Time)
            spans += [last.Former, since_s, last.Time]
        if segment is not history:  # in the order of recording: the clock may have gone backward
            any_span = " OR ".join([condition] * (len(spans) // 3))
            history = self.read_facts(f"({any_span})", *spans)
        return [replace(fact, Subject=subject) for fact in history]

    def _read_context(self, headline: RecordedFact) -> str:
        """Describe the last change in the day before a failure or stop before a removal, or ""."""
        if facts.is_failed_service_update(headline):
            return ""  # this node's last update may be an earlier one
        kinds = _CONTEXT_KINDS_SQL.get(headline.Kind, _CHANGE_KINDS_SQL if headline.Since else "''")
        span = (headline.Since or headline.Time) - DAY_S, headline.Time
        condition = f"subject = ? AND kind IN ({kinds}) AND time BETWEEN ? AND ?"
        for fact in self.read_facts(condition, headline.Subject, *span)[-1:]:
            detail = facts.drop_quote(fact).Detail
            return (
                f"{format_rough_duration(headline.Time - fact.Time)} earlier it {fact.What}{detail}"
            )
        return ""

    def _read_lines(self, headline: RecordedFact) -> list[str]:
        """Return the retained log lines of the run that the headline belongs to. Blocks.

        That is the next saved run for `unhealthy` and `memory`, and the last one up to the headline
        for other failures and for endings. Other facts yield [].
        """
        runs = self.read_facts("container = ? AND log NOT NULL", headline.ContainerId)
        if headline.Kind in {facts.UNHEALTHY, facts.MEMORY}:  # that run continued
            runs = [run for run in runs if run.Time > headline.Time][:1]
        elif headline.Since or headline.Kind in ENDING_KINDS:
            runs = [run for run in runs if run.Time <= headline.Time][-1:]
        else:
            return []
        return [line.Text for run in runs for line in self.read_log("", number=run.Log)]

    def _advise(
        self, timeline: SubjectTimeline, headline: RecordedFact, members: Sequence[Container]
    ) -> Iterator[Advice]:
        """Yield advice on logs, memory, the headline, related findings, rollback and restart."""
        subject = timeline.Subject
        history = timeline.Facts or [headline]
        runs = [run.Time for run in history if run.Log]
        if timeline.Lines[_MAX_SHOWN_LINES:] and runs and runs[-1] <= headline.Time:
            yield Advice("More of its log", make_command("logs --previous", subject))
        if headline.Kind in {facts.OOM, facts.MEMORY}:
            yield Advice("Its memory", make_command("stats --since 24h", subject))
        if headline.Command not in {"", make_command("why", subject)}:
            yield Advice("See", headline.Command)
        project, _, service = subject.rpartition("/")
        updates = [run for run in history if run.Kind in {facts.UPDATED, facts.UPDATE_FAILED}]
        why_command = make_command("why", subject)
        findings = [
            related for related in self._list_related(subject) if related.Command != why_command
        ]
        for finding in findings:
            yield Advice(sanitize_line(f"{finding.Subject} {finding.What}"), finding.Command)
        if members and updates and not findings and _is_likely_cause(updates[-1], headline):
            changes = self.histories.list_changes(members[0].history_key)
            if changes and 0 <= updates[-1].Time - changes[-1].Time < 3600:  # it is the same update
                args = ("compose -p", project, "rollback") if project else ("updates rollback",)
                change = "rollback" if changes[-1].Command == "rollback" else "update"
                yield Advice(f"Undo the {change}", make_command(*args, service))
        yield from self._advise_on_restart(timeline, headline, members)

    def _advise_on_restart(
        self, timeline: SubjectTimeline, headline: RecordedFact, members: Sequence[Container]
    ) -> Iterator[Advice]:
        """Yield advice to start a stopped container, restore it from the trash, or omit `--rm`."""
        is_stopped = len(members) == 1 and not members[0].state.running
        if is_stopped and timeline.Now and can_start_help(members[0], timeline):
            yield Advice("Start it again", make_command("start", members[0].name))
        if not members and headline.IsAutoRemoved and headline.Kind in {facts.EXITED, facts.OOM}:
            yield Advice("Its log was removed with it. To keep the log, run it again without --rm")
        last = (timeline.Facts or [headline])[-1].ContainerId
        if not members and self.trash.find(last):
            yield Advice("Restore it", make_command("trash restore", shorten_id(last)))

    async def make_message(self, fact: RecordedFact, *, is_reminder: bool) -> QueuedMessage:
        """Return the alert for an open problem, or for the fact that resolves one.

        A problem's alert includes the diagnosis, the context, related findings, and the last log
        lines unless the container opts out of the trash.
        """
        fact = facts.drop_arguments(fact)
        if fact.Problem:
            return make_message(fact)
        timeline = await self._build_for_subject(fact.Subject, self.problems.get(fact.Subject))
        container = self.logs.registry.find(fact.ContainerId or "/")
        is_private = container and container.control_labels.get(TRASH) == "false"
        lines = () if is_private else timeline.Lines
        problems = self.problems.values()
        related = [other.summarize() for other in problems if other.alerted_with == fact.Subject]
        fact = replace(fact, Diagnosis=timeline.Diagnosis)
        related = list(map(facts.drop_arguments, related))
        context = hide_arguments(timeline.Context)
        return make_message(fact, context, lines, related, is_reminder=is_reminder)


def _add_facts(timeline: SubjectTimeline, extra: Sequence[RecordedFact]) -> SubjectTimeline:
    """Return the timeline with `extra` merged in by time; its facts keep their order."""
    by_time = attrgetter("Time")
    return replace(
        timeline, Facts=list(merge(timeline.Facts, sorted(extra, key=by_time), key=by_time))
    )


def _rank(timeline: SubjectTimeline) -> tuple[bool, bool, float]:
    """Return a sort key that ranks open problems over failures, then by recency."""
    headline = timeline.Headline
    return timeline.IsOpen, bool(headline and headline.Since), headline.Time if headline else 0


def _find_resolution(
    history: Sequence[RecordedFact], headline: RecordedFact
) -> RecordedFact | None:
    """Return the fact that resolved the headline's problem, or None."""
    resolutions = (fact for fact in history if fact.Problem and fact.Problem.Time >= headline.Time)
    return next(resolutions, None) if headline.Since else None


def choose_headline(history: Sequence[RecordedFact], oldest_s: float) -> RecordedFact | None:
    """Return the last failure, or else the last operation, or else the last fact, or None.

    A later operation wins if the failure is before `oldest_s`, or if the subject recovered and then
    stopped. A superseded or retried failure doesn't count.
    """
    failure = None
    operation = None
    is_recovered = False
    for fact in history:
        if fact.Kind in facts.FAILURE_KINDS:
            failure = replace(fact, Since=fact.Time)
            operation = None
            is_recovered = False
        elif fact.Problem and failure and failure.Time <= fact.Problem.Time:
            failure = fact.Problem
            is_recovered = fact.Ending == facts.RECOVERED
        elif fact.Kind not in _MINOR_KINDS and not _completes_update(operation, fact):
            operation = fact
        if failure and (facts.is_superseded_by(failure, fact) or _is_retry(failure, fact)):
            failure = None
    if (
        failure
        and operation
        and (failure.Time < oldest_s or (is_recovered and operation.Kind in ENDING_KINDS))
    ):
        return operation
    return failure or operation or (history[-1] if history else None)


def _is_retry(failure: RecordedFact, later: RecordedFact) -> bool:
    """Return whether `failure` is a failed start, and a user has since started the container."""
    is_start = later.Kind == facts.STARTED and later.ContainerId == failure.ContainerId
    return failure.Kind == facts.START_FAILED and is_start


def _is_likely_cause(update: RecordedFact, headline: RecordedFact) -> bool:
    """Return whether a successful update is the headline, or preceded its failure within a day."""
    first_s = headline.Since - DAY_S if headline.Since else headline.Time
    return update.Kind == facts.UPDATED and first_s <= update.Time <= headline.Time


def _completes_update(operation: RecordedFact | None, fact: RecordedFact) -> bool:
    """Return whether a fact is an update's new start or old stop, within ten minutes of it."""
    if operation is None or fact.Time - operation.Time > 600:
        return False
    is_other = fact.ContainerId != operation.ContainerId
    if operation.Kind == facts.STARTED:  # a rolling update that has kept the image
        return is_other and fact.Container == operation.Container and fact.Kind in ENDING_KINDS
    if operation.Kind != facts.UPDATED:
        return False
    return fact.Kind == facts.STARTED or (is_other and fact.Kind in {*ENDING_KINDS, facts.CREATED})


def _drop_repetitions(history: Sequence[RecordedFact]) -> list[RecordedFact]:
    """Drop facts that a more detailed fact repeats; mark those of replaced containers.

    The detailed fact must follow within 30 s, and inherits the saved log. A resolution with the
    time of a recent fact is dropped.
    """
    retained: list[RecordedFact] = []
    newest: dict[str, str] = {}  # the id of the last container of each name
    for fact in history:
        if fact.Kind in {facts.CREATED, facts.UPDATED}:
            newest[fact.Container] = fact.ContainerId
        elif fact.Kind in ENDING_KINDS and newest.get(fact.Container) not in {
            None,
            fact.ContainerId,
        }:
            fact = replace(fact, What=facts.OLD_CONTAINER + fact.What)
        last = retained[-1] if retained else fact
        is_near = last.ContainerId == fact.ContainerId and fact.Time - last.Time < 30
        if is_near and last.Kind in _REPEATED_KINDS.get(fact.Kind, ()):
            retained[-1] = replace(fact, Log=fact.Log or last.Log)
        elif not (fact.Problem and any(earlier.Time == fact.Time for earlier in retained[-20:])):
            retained.append(fact)
    return retained
