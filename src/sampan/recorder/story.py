"""Tell a subject's story from its recorded facts: for `why`, `logs --previous` and alerts.

The headline is the open problem. Without one it is the last fault, unless that is a day old or the
subject has recovered and was stopped since; then it is the last thing that was done to it.
"""

import asyncio
import re
import socket
import time
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import reduce

import msgspec
from msgspec.structs import replace

from sampan.engine.containers.io.logs import LogReading, LogSelection
from sampan.engine.containers.record import Container
from sampan.engine.trash.store import Trash
from sampan.errors import InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.go.gotime import NANOS
from sampan.lib.structs import Collaborator
from sampan.recorder import facts
from sampan.recorder.delivery import AlertMessage
from sampan.recorder.facts import Problem, add_fault, add_text, clean, find_subject, make_command
from sampan.recorder.store import RecorderStore
from sampan.wire.recorder.records import RecordedFact, RunLine, SubjectStory, Suggestion
from sampan.wire.recorder.wording import format_span, tell

DAY_S = 86400
_MOST_FACTS, _SHOWN_LINES = 2000, 10
_CAUSES = frozenset({facts.UPDATED, facts.CHANGED, facts.UPDATE_FAILED})
_ENDS = frozenset({facts.STOPPED, facts.FINISHED, facts.REMOVED})
_MINOR = frozenset({facts.HEALTHY, facts.OVER, facts.TRIAL, facts.OTHER})
_RETOLD = {
    facts.OOM: {facts.MEMORY},
    facts.SUCCEEDED: {facts.FINISHED},
    facts.FAILED: facts.CRASHES,
}
_COLOURS = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


class Stories(Collaborator):
    store: RecorderStore
    problems: Mapping[str, Problem]
    logs: LogReading
    trash: Trash
    calm_s: float

    async def find_subject(self, text: str) -> str:
        """Return the subject of a name, a container's id, or a service's or job's own name.

        Raises NotFound, and InvalidArgument if there are several.
        """
        query, registry = self.store.query, self.logs.registry
        if (container := registry.find(text) if "/" not in text.lstrip("/") else None) and (
            text.lstrip("/") == container.name or len(text) >= 12
        ):
            return find_subject(container)
        if text in self.problems:
            return text
        for statement in (
            "SELECT name FROM subjects WHERE name = ?1",
            """SELECT name FROM subjects
                WHERE substr(name, -length(?1) - 1) IN ('/' || ?1, ' ' || ?1)""",
            """SELECT DISTINCT subject FROM records WHERE name = ?1
                OR (length(?1) > 3 AND substr(container, 1, length(?1)) = ?1)""",
        ):
            found = sorted(name for (name,) in await self.logs.workers.run(query, statement, text))
            if len(found) > 1:
                raise InvalidArgument(
                    f"{text} may mean {' or '.join(found[:10])}: name one of them"
                )
            if found:
                return str(found[0])
        raise NotFound(f"nothing is recorded about {text}", hint="`sampan status` names problems")

    def read_facts(self, condition: str, *values: object) -> list[RecordedFact]:
        """Return the newest facts that meet a condition in SQL, oldest first. Blocks."""
        statement = f"""SELECT id * (typeof(log) = 'blob'), body FROM records WHERE number = 0
            AND {condition} ORDER BY id DESC LIMIT {_MOST_FACTS}"""  # noqa: S608 - ours
        with self.store.using() as connection:
            rows = connection.execute(statement, values).fetchall()[::-1]
            return [replace(msgspec.json.decode(b, type=RecordedFact), Log=n) for n, b in rows]

    async def read_log(self, subject: str, name: str = "", number: int = 0) -> list[RunLine]:
        """Return a subject's kept lines of that number, or else those of its last run that ended.

        Runs of the container with this name or id come first. Raises NotFound.
        """
        statement = """SELECT log FROM records WHERE number = 0 AND subject = ?1 AND ?3 IN (0, id)
            AND typeof(log) = 'blob' ORDER BY ?2 IN (name, container) DESC, id DESC LIMIT 1"""

        def read() -> list[RunLine]:
            with self.store.using() as connection:
                for (kept,) in connection.execute(statement, (subject, name, number)):
                    return msgspec.json.decode(zlib.decompress(kept), type=list[RunLine])
            raise NotFound(f"no log of an earlier run of {subject} was kept")

        return await self.logs.workers.run(read)

    async def tell(self, subject: str, since_s: float = 0, until_s: float = 0) -> SubjectStory:
        """Return the story between two moments; `until_s` 0 is now."""
        problem, told = self.problems.get(subject), []
        try:
            condition = "subject = ? AND time BETWEEN ? AND ?"
            told = await self.logs.workers.run(
                self.read_facts, condition, subject, since_s, until_s or 1e18
            )
        except Unavailable:
            if problem is None:
                raise
        told = _drop_repetitions(told)
        members = [one for one in self.logs.registry.list() if find_subject(one) == subject]
        if problem and since_s <= problem.fault.Time <= (until_s or 1e18):
            headline: RecordedFact | None = problem.summarize()
        else:
            oldest_s = since_s or (until_s or time.time()) - DAY_S
            headline = choose_headline(told, oldest_s, self.calm_s)
        story = SubjectStory(Subject=subject, Facts=told, Now=_tell_state(members, told))
        if headline is None:
            return story
        cause = _find_cause(told, headline)
        context = cause and f"{format_span(headline.Time - cause.Time)} earlier it {cause.What}"
        lines, number = await self._read_lines(told, headline)
        return replace(
            story,
            Headline=add_text(headline),
            Context=f"{context}{cause.Detail}" if cause else "",
            Lines=lines,
            Advice=self._advise(story, headline, cause, members, has_log=bool(number and lines)),
        )

    async def _read_lines(
        self, told: Sequence[RecordedFact], headline: RecordedFact
    ) -> tuple[list[str], int]:
        """Return the last lines of the run in which a fault happened, and their number if kept."""
        if headline.Kind not in {*facts.FAULTS, facts.CRASH_LOOP, *_ENDS}:
            return [], 0
        runs = [one for one in told if one.Log and one.ContainerId == headline.ContainerId]
        is_live = headline.Kind in {facts.UNHEALTHY, facts.MEMORY}
        found = [one for one in runs if (one.Time > headline.Time) == is_live]
        number = found[0 if is_live else -1].Log if found else 0
        container = self.logs.registry.find(headline.ContainerId or "/")
        texts: list[str] = []
        with suppress(SampanError, OSError, TimeoutError):  # its log driver keeps nothing
            if number:
                texts = [one.Text for one in await self.read_log(headline.Subject, number=number)]
            elif container and container.state.started_ns <= headline.Time * NANOS:
                wanted = LogSelection(tail=_SHOWN_LINES, since_ns=container.state.started_ns)
                async with asyncio.timeout(5):
                    async for batch in self.logs.records(container, wanted):
                        texts += [one.line.decode(errors="replace") for one in batch]
        return [clean(_COLOURS.sub("", text)) for text in texts[-_SHOWN_LINES:]], number

    def _advise(
        self,
        story: SubjectStory,
        headline: RecordedFact,
        cause: RecordedFact | None,
        members: Sequence[Container],
        *,
        has_log: bool,
    ) -> list[Suggestion]:
        advice, subject = [], story.Subject
        last_log = max((one.Time for one in story.Facts if one.Log), default=0)
        if has_log and last_log <= headline.Time:
            advice.append(Suggestion("More of its log", make_command("logs --previous", subject)))
        for fact in filter(None, [headline, cause]):
            if fact.Kind == facts.UPDATED and fact.Command:
                advice.append(Suggestion("Undo the update", fact.Command))
            elif fact.Command and not fact.Command.startswith("sampan why "):
                advice.append(Suggestion("See", fact.Command))
        if headline.Kind in {facts.OOM, facts.MEMORY}:
            advice.append(Suggestion("Its memory", make_command("stats --since 24h", subject)))
        names = [one.name for one in members if not (one.state.running or one.succession)]
        if names and len(names) == len(members) and " " not in subject and len(names) < 4:
            advice.append(Suggestion("Start it again", make_command("start", *names)))
        last = story.Facts[-1] if story.Facts else headline
        if not members and self.trash.find(last.ContainerId):
            advice.append(
                Suggestion("Bring it back", make_command("trash restore", last.ContainerId[:12]))
            )
        return advice

    async def make_message(self, fact: RecordedFact) -> AlertMessage:
        """Return the alert for a problem that begins, or for the fact that ends one."""
        host, ended, story = socket.gethostname(), fact.Problem, SubjectStory(Subject="")
        if ended is None:
            with suppress(Unavailable):
                story = await self.tell(fact.Subject)
        text = f"{fact.Subject} {tell(fact.What, fact.Time, fact.Detail, story.Context)}."
        if ended:
            text = f"Resolved: {text}\n\nThe problem: {add_text(ended).Text}."
        lines = "".join(f"\n  {line}" for line in story.Lines)
        parts = [
            text,
            lines and f"Its last log lines:{lines}",
            fact.Command and f"→ {fact.Command}",
        ]
        what = fact.What.partition(" (")[0]
        return AlertMessage(
            text=f"{host}: " + "\n\n".join(filter(None, parts)),
            title=f"{host}: {'resolved: ' * bool(ended)}{fact.Subject} {what}",
            event="resolved" if ended else "problem",
            kind=(ended or fact).Kind,
            subject=fact.Subject,
            time=fact.Time,
            lines=story.Lines,
        )


def choose_headline(
    told: Sequence[RecordedFact], oldest_s: float, calm_s: float
) -> RecordedFact | None:
    """Return the most important of a subject's facts; faults before `oldest_s` may be stale."""
    series: list[RecordedFact] = []  # the last faults that belong together
    done, is_over, is_recovered = None, False, False
    for fact in told:
        if fact.Kind in facts.FAULTS:
            is_new = is_over or not series or fact.Time - series[-1].Time > calm_s
            series = [] if is_new else series
            series.append(fact)
            done, is_over, is_recovered = None, False, False
        elif fact.Kind == facts.OVER:
            is_over, is_recovered = True, fact.What == facts.RECOVERED
        elif fact.Kind not in _MINOR and not _is_sequel(done, fact):
            done = fact
    if series:
        is_stale = series[-1].Time < oldest_s or (is_recovered and done and done.Kind in _ENDS)
        if not (done and is_stale):
            problem = reduce(add_fault, series[1:], add_fault(None, series[0]))
            return problem.summarize(is_over=is_over)
    return done or (told[-1] if told else None)


def _is_sequel(done: RecordedFact | None, fact: RecordedFact) -> bool:
    """Tell whether a fact merely completes an update: the new start, the old container's end."""
    if done is None or done.Kind != facts.UPDATED or fact.Time - done.Time > 600:
        return False
    is_own = fact.ContainerId == done.ContainerId
    return fact.Kind in ({facts.STARTED} if is_own else {*_ENDS, facts.STARTED, facts.CREATED})


def _find_cause(told: Sequence[RecordedFact], headline: RecordedFact) -> RecordedFact | None:
    """Return the last change in the day before a fault, or the end before a removal."""
    kinds, first_s = _CAUSES, (headline.Since or headline.Time) - DAY_S
    if headline.Kind == facts.REMOVED:
        kinds = frozenset({facts.STOPPED, facts.FINISHED})
    elif not headline.Since or headline.Kind == facts.UPDATE_FAILED:
        return None
    found = [one for one in told if one.Kind in kinds and first_s < one.Time < headline.Time]
    return found[-1] if found else None


def _drop_repetitions(told: Sequence[RecordedFact]) -> list[RecordedFact]:
    """Leave out the facts that the next one says again, in more words; their logs stay."""
    kept: list[RecordedFact] = []
    for fact in told:
        last = kept[-1] if kept else fact
        is_near = last.ContainerId == fact.ContainerId and fact.Time - last.Time < 30
        if kept and is_near and last.Kind in _RETOLD.get(fact.Kind, ()):
            kept[-1] = replace(fact, Log=fact.Log or last.Log)
        elif not (fact.Problem and any(one.Time == fact.Time for one in kept[-20:])):
            kept.append(fact)
    return kept


def _tell_state(members: Sequence[Container], told: Sequence[RecordedFact]) -> str:
    """Return what a subject's containers are doing now, as the end of a sentence."""
    running = [one.state for one in members if one.state.pid]
    if any(" " in one.Subject for one in told[:1]) and not running:  # a job, the backup
        return ""
    if len(members) > 1 and len(running) != 1:
        return f"{len(running)} of its {len(members)} containers run"
    for state in running:
        health = f", and is {state.health.status}" if state.health else ""
        since = format_span(time.time() - state.started_ns / NANOS)
        return "it is paused" if state.paused else f"it has been running for {since}{health}"
    if any(one.state.restarting for one in members):
        return "it waits for its next restart"
    return "it isn't running" if members else "it has no container on this machine"
