"""The open problems, one for each subject, and when each begins and is over. No I/O.

    a fault --> open --(settled)--> announced --+--> the subject has run well for the calm time
                  ^-- further faults            +--> it was stopped or removed, and stays so
                                                '--> a `succeeded`, for a `failed`

Times here are monotonic, and begin anew with each daemon.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

from msgspec.structs import replace

from sampan.engine.containers.kinds import TASK
from sampan.engine.containers.record import HEALTH_HEALTHY, Container
from sampan.lib.labels import HEALTH_ON_FAILURE
from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.recorder.facts import ENDINGS, Problem
from sampan.recorder.narrator import FactEntry
from sampan.recorder.settings import RecorderSettings
from sampan.wire.recorder.records import RecordedFact
from sampan.wire.recorder.wording import format_span


class Problems:
    def __init__(self, settings: RecorderSettings) -> None:
        self.open: dict[str, Problem] = {}
        self._settings = settings
        self._opened_s: dict[str, float] = {}
        self._well_s: dict[str, tuple[bool, float]] = {}  # whether it runs, and since when it's so

    def take(self, entry: FactEntry, now_s: float) -> bool:
        """Let a fact begin or change its subject's problem; return False if it is no news."""
        fact, subject = entry.fact, entry.fact.Subject
        problem = self.open.get(subject)
        if problem and entry.watch and problem.fault.What == fact.What:
            return self._refresh(problem, fact)
        if fact.Kind in facts.FAULTS and not entry.is_quiet:
            begun = problem or Problem(fact, fact.Time, 0)
            crashes = begun.crashes + (fact.Kind in facts.CRASHES)
            self.open[subject] = replace(
                begun, fault=fact, crashes=crashes, ending=None, watch=entry.watch
            )
            self._opened_s.setdefault(subject, now_s)
            self._well_s.pop(subject, None)
            # Other parts repeat a fault for as long as it lasts, and a kernel its lack of memory.
            if not problem or fact.Kind not in {facts.FAILED, facts.MEMORY}:
                return True
            before = problem.fault
            return fact.Time - before.Time > 3600 or replace(before, Time=fact.Time) != fact
        if problem and not entry.is_quiet:
            is_ending = fact.Kind in ({facts.SUCCEEDED} if _is_reported(problem) else ENDINGS)
            if is_ending or (fact.Kind == facts.STARTED and not _is_reported(problem)):
                self.open[subject] = replace(problem, ending=fact if is_ending else None)
        return fact.Kind != facts.SUCCEEDED or bool(fact.Command)

    def _refresh(self, problem: Problem, fault: RecordedFact) -> bool:
        """Keep the detail of a lasting finding up to date, and the time at which it was found."""
        refreshed = replace(problem, fault=replace(fault, Time=problem.fault.Time), ending=None)
        if refreshed != problem:
            self.open[fault.Subject] = refreshed
        return False

    def announce_due(self, now_s: float) -> list[RecordedFact]:
        """Mark the problems that have settled as announced, and return them."""
        due = []
        for subject, problem in self.open.items():
            waited_s = now_s - self._opened_s.get(subject, 0)
            is_due = _is_reported(problem) or waited_s >= self._settings.settle_s
            if is_due and not problem.is_announced:
                self.open[subject] = replace(problem, is_announced=True)
                due.append(problem.summarize())
        return due

    def drop_quotes(self, is_doomed: Callable[[str], bool]) -> None:
        """Remove the health checks' output of some containers, by their id."""
        for subject, problem in self.open.items():
            if is_doomed(problem.fault.ContainerId):
                self.open[subject] = replace(problem, fault=facts.drop_quote(problem.fault))

    def end_reported(self) -> list[RecordedFact]:
        """End the announced problems that a `succeeded` has followed; return the ends."""
        found = [one for one in self.open.values() if one.is_announced]
        return [self._end(one, one.ending) for one in found if _is_reported(one) and one.ending]

    def review(
        self,
        containers: Sequence[Container],
        swarm: Mapping[str, object] | None,
        now_s: float,
        held: Collection[str] = (),
    ) -> list[RecordedFact]:
        """End the problems of subjects that have been well for long enough; return the ends.

        `swarm` has the swarm's subjects with their faults; it is None unless this node leads.
        The problems of `held` subjects stay open.
        """
        members = facts.group_by_subject(containers if self.open else ())
        ends = []
        for subject, problem in list(self.open.items()):
            if _is_reported(problem) or not problem.is_announced:
                continue
            ending = self._find_ending(problem, members[subject], swarm)
            if ending is None or subject in held or (swarm and swarm.get(subject)):
                self._well_s.pop(subject, None)
                continue
            is_calm = ending.Kind not in ENDINGS
            if self._well_s.get(subject, (None,))[0] != is_calm:
                self._well_s[subject] = is_calm, now_s
            if now_s - self._well_s[subject][1] >= self._settings.calm_s / (1 if is_calm else 5):
                ends.append(self._end(problem, ending))
        return ends

    def _find_ending(
        self, problem: Problem, members: Sequence[Container], swarm: Mapping[str, object] | None
    ) -> RecordedFact | None:
        """Return the fact that ends the problem if things stay as they are; None if they're bad."""
        if any(_is_unwell(one, problem.since_s) for one in members):
            return None
        fault, calm = problem.fault, format_span(self._settings.calm_s)
        ending = replace(fault, Kind=facts.RECOVERED, Time=0, What="recovered", Detail="", Quote="")
        if any(one.state.running for one in members) or fault.Subject in (swarm or ()):
            old = " with its old version" * facts.is_update_owed(fault, members)
            return replace(ending, Detail=f"{old}, after {calm} without a fault")
        if problem.ending:
            return problem.ending
        if members and all(_is_stopped(one, fault) for one in members):  # a killed daemon lost that
            return replace(ending, Kind=facts.STOPPED, What="was found stopped")
        is_task = any(one.kind is TASK for one in members)
        if swarm is None and (is_task or fault.Kind == facts.SWARM_FAULT):
            return replace(
                ending,
                Kind=facts.OTHER,
                What="was left to the swarm's leader",
                Detail=", another node",
            )
        is_gone = is_task or not members
        return replace(ending, Kind=facts.REMOVED, What="was gone") if is_gone else None

    def _end(self, problem: Problem, ending: RecordedFact) -> RecordedFact:
        subject = ending.Subject
        del self.open[subject]
        self._opened_s.pop(subject, None)
        self._well_s.pop(subject, None)
        ended = problem.summarize(is_over=True)
        return replace(ending, Kind=facts.OVER, Ending=ending.Kind, Command="", Problem=ended)


def _is_reported(problem: Problem) -> bool:
    return problem.fault.Kind == facts.FAILED


def _is_stopped(container: Container, fault: RecordedFact) -> bool:
    """Tell whether a user has stopped a container, and not an update or its health check."""
    is_reaction = container.own_labels.get(HEALTH_ON_FAILURE) == "stop"
    is_ours = is_reaction or container.succession or fault.Kind == facts.UPDATE_FAILED
    return container.state.manually_stopped and not is_ours


def _is_unwell(container: Container, since_s: float) -> bool:
    """Tell whether a container isn't healthy, or has failed since then and wasn't replaced."""
    state = container.state
    if state.running:
        return state.restarting or bool(state.health and state.health.status != HEALTH_HEALTHY)
    has_failed = state.exit_code and (state.error or state.finished_ns / NANOS >= since_s)
    return bool(has_failed) and not state.manually_stopped and container.kind is not TASK
