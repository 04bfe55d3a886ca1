"""Track the open problems, one per subject, from opening to resolution. No I/O.

    failure --> open --(settled)--> announced --+--> the subject was healthy for `cooldown_s`
                  ^-- worse failure --'         +--> it remains stopped or removed
                                                '--> a `succeeded`, for a `failed`

A finding caused by a service's failed update is included in that service's alerts. A dismissed
problem is hidden and sends no alerts until it is resolved or recurs. Timers are monotonic, and
reset when the daemon restarts.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

from msgspec.structs import replace

from sampan.engine.containers.kinds import TASK
from sampan.engine.containers.record import HEALTH_HEALTHY, Container
from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.recorder.event_translator import FactEntry
from sampan.recorder.facts import ENDING_KINDS, Problem
from sampan.recorder.settings import RecorderSettings
from sampan.wire.extensions.labels import HEALTH_ON_FAILURE
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import RecordedFact

REMINDER_INTERVAL_S = 86400
_MAX_ANNOUNCED_FAILURES = 10


class Problems:
    def __init__(self, settings: RecorderSettings) -> None:
        self.open: dict[str, Problem] = {}  # includes dismissed problems
        self._settings = settings
        self._opened_s: dict[str, float] = {}
        self._healthy_since: dict[str, tuple[bool, float]] = {}  # (is running, since when)
        self._awaited: set[str] = set()  # containers whose exit a client waits for

    def list_visible(self) -> dict[str, Problem]:
        """Return the problems that weren't dismissed, by subject."""
        return {key: problem for key, problem in self.open.items() if not problem.is_dismissed}

    def apply(self, entry: FactEntry, now_s: float) -> bool:
        """Open or update the subject's problem; return whether to record the fact.

        A rename moves the problem, and a quiet entry changes nothing else. Waits, repeated failures
        and successes without a command aren't recorded.
        """
        fact = entry.fact
        if fact.Kind == facts.AWAITED:
            self._awaited.add(fact.ContainerId)
            return False
        if fact.Former:
            self._follow_rename(fact)
        if fact.Kind in facts.FAILURE_KINDS and not entry.is_quiet:
            return self._apply_failure(entry, now_s)
        problem = self.open.get(fact.Subject)
        if problem and not entry.is_quiet:
            self._apply_change(problem, fact)
        if fact.Kind == facts.REMOVED:
            self._awaited.discard(fact.ContainerId)
        return fact.Kind != facts.SUCCEEDED or bool(fact.Command)

    def _apply_failure(self, entry: FactEntry, now_s: float) -> bool:
        """Open or escalate a problem; return False if the failure is only a repetition.

        A dismissed problem is opened again, and a worse failure or a failed swarm update is
        announced again. A watch's unchanged finding only refreshes the details.
        """
        failure = entry.fact
        subject = failure.Subject
        existing = self.open.get(subject)
        if existing and entry.watch and existing.failure.What == failure.What:
            # A lasting finding keeps the time at which it was found.
            failure = replace(failure, Time=existing.failure.Time)
            refreshed = replace(
                existing,
                failure=failure,
                ending=None,
                watch=entry.watch,
                affected_services=entry.affected_services,
            )
            if refreshed != existing:
                self.open[subject] = refreshed
            return False
        problem = (
            existing
            if existing and not existing.is_dismissed
            else Problem(failure, failure.Time, 0)
        )
        if problem.is_announced and problem.is_worsened_by(failure, is_down=entry.is_down):
            problem = replace(problem, is_announced=False)
        if entry.is_swarm_update:  # nothing else reports that the release isn't live
            problem = replace(problem, is_announced=False, failed_update=failure)
        self.open[subject] = replace(
            problem,
            failure=failure,
            crashes=problem.crashes + (failure.Kind in facts.CRASH_KINDS),
            ending=None,
            is_superseded=False,
            watch=entry.watch,
            affected_services=entry.affected_services,
            severity=max(problem.severity, facts.rate_severity(failure, is_down=entry.is_down)),
        )
        if problem is not existing:
            self._opened_s[subject] = now_s
        self._healthy_since.pop(subject, None)
        # Components repeat a failure while it lasts, and the kernel repeats OOM events.
        if not existing or failure.Kind not in {facts.FAILED, facts.MEMORY}:
            return True
        previous = existing.failure
        return (
            failure.Time - previous.Time > 3600 or replace(previous, Time=failure.Time) != failure
        )

    def _apply_change(self, problem: Problem, fact: RecordedFact) -> None:
        """Apply a stop, removal, replacement, start or success of a subject that has a problem.

        Sets or clears its `ending`, or marks it as superseded. Removing a container whose exit a
        client awaited forgets the problem.
        """
        is_removal = fact.Kind == facts.REMOVED and fact.ContainerId == problem.failure.ContainerId
        if is_removal and self._is_awaited(problem):
            self._forget(fact.Subject)  # the client has seen the status: it was a foreground run
        elif fact.Kind in ({facts.SUCCEEDED} if _is_reported(problem) else ENDING_KINDS):
            self.open[fact.Subject] = replace(problem, ending=fact)
        elif problem.is_superseded_by(fact):
            self.open[fact.Subject] = replace(problem, is_superseded=True)
        elif fact.Kind == facts.STARTED and not _is_reported(problem):
            self.open[fact.Subject] = replace(problem, ending=None)

    def _is_awaited(self, problem: Problem) -> bool:
        """Return whether the problem is a single unannounced exit that a client waited for."""
        is_new_exit = problem.crashes == 1 and not problem.is_announced and not problem.alerted_s
        return is_new_exit and problem.failure.ContainerId in self._awaited

    def _follow_rename(self, fact: RecordedFact) -> None:
        """Move the problem of the fact's previous subject to its new one, and clear its ending.

        Does nothing without a problem, or if its container was removed and another took the name.
        """
        problem = self.open.get(fact.Former)
        if problem is None:
            return
        was_removed = problem.ending is not None and problem.ending.Kind == facts.REMOVED
        if was_removed and problem.failure.ContainerId != fact.ContainerId:
            return  # an unrelated container has since taken the name
        opened_s = self._opened_s.get(fact.Former, 0)
        self._forget(fact.Former)
        command = facts.make_command("why", fact.Subject)
        failure = replace(problem.failure, Subject=fact.Subject, Command=command)
        self.open[fact.Subject] = replace(problem, failure=failure, ending=None)
        self._opened_s[fact.Subject] = opened_s

    def announce_due(self, now_s: float, wall_time_s: float = 0) -> list[RecordedFact]:
        """Mark the problems whose alert delay has passed as announced; return their summaries.

        A finding that concerns a service's failed update is marked with it, but not returned.
        """
        due = []
        updates = self.list_unannounced_updates()
        for subject, problem in self.open.items():
            service = next((name for name in problem.affected_services if name in updates), "")
            alert_subject = service or subject
            waited_s = now_s - self._opened_s.get(alert_subject, 0)
            has_settled = waited_s >= self._choose_delay_s(self.open[alert_subject])
            # A resolved finding skips the delay, so that `status` stops showing it.
            is_resolved = bool(service and problem.ending)
            if problem.is_announced or not (has_settled or is_resolved):
                continue
            announced = (*problem.alerted_failures, problem.failure.What)[-_MAX_ANNOUNCED_FAILURES:]
            self.open[subject] = replace(
                problem,
                is_announced=True,
                alerted_failures=announced,
                alerted_s=wall_time_s,
                alerted_with=service,
            )
            if not service:
                due.append(problem.summarize())
        return due

    def list_unannounced_updates(self) -> set[str]:
        """Return the services whose failed update is about to be announced."""
        return {
            subject
            for subject, problem in self.open.items()
            if problem.failure.Kind == facts.UPDATE_FAILED and not problem.is_announced
        }

    def _is_covered_by_other(self, problem: Problem) -> bool:
        """Return whether another, undismissed problem's alerts include this problem."""
        covering = self.open.get(problem.alerted_with)
        return covering is not None and not covering.is_dismissed

    def _choose_delay_s(self, problem: Problem) -> float:
        """Return how long to wait between opening and announcing the problem.

        That is 0 for a component's report, at least `cooldown_s / 5` for an exit that a client
        awaited, and otherwise `alert_delay_s`.
        """
        if _is_reported(problem):
            return 0
        if self._is_awaited(problem):  # its client may fetch logs and files before it removes it
            return max(self._settings.alert_delay_s, self._settings.cooldown_s / 5)
        return self._settings.alert_delay_s

    def remind_due(self, wall_time_s: float) -> list[RecordedFact]:
        """Return the problems whose last alert is a day old, and reset their reminder time.

        Omits dismissed problems, those that another's alerts cover, and those whose alert time is
        unknown.
        """
        due = []
        for subject, problem in self.list_visible().items():
            age_s = wall_time_s - problem.alerted_s
            # An older release, or a corrected clock.
            is_unknown = not problem.alerted_s or age_s < 0
            if problem.is_announced and (is_unknown or age_s >= REMINDER_INTERVAL_S):
                self.open[subject] = replace(problem, alerted_s=wall_time_s)
                if not (is_unknown or self._is_covered_by_other(problem)):
                    due.append(problem.summarize())
        return due

    def forget_dismissed(self, watch: str) -> None:
        """Forget a watch's dismissed problems, so that its findings count as new."""
        for subject, problem in list(self.open.items()):
            if problem.is_dismissed and problem.watch == watch:
                self._forget(subject)

    def dismiss(self, subject: str, actor: str) -> RecordedFact:
        """Hide an open problem until it recurs, and return the dismissal fact, with `Time` 0."""
        problem = self.open[subject]
        self.open[subject] = replace(problem, is_announced=True, is_dismissed=True)
        return RecordedFact(
            Subject=subject,
            Kind=facts.RESOLVED,
            Ending=facts.DISMISSED,
            Time=0,
            What="was dismissed",
            Detail=f" by {actor}",
            Problem=problem.summarize(is_resolved=True),
        )

    def drop_quotes(self, is_selected: Callable[[str], bool]) -> None:
        """Remove the health check output of the containers whose id `is_selected`."""
        for subject, problem in self.open.items():
            if is_selected(problem.failure.ContainerId):
                self.open[subject] = replace(problem, failure=facts.drop_quote(problem.failure))

    def list_covered(self) -> set[str]:
        """Return the subjects whose resolution needs no alert: their service's alert covers it."""
        return {key for key, problem in self.open.items() if self._is_covered_by_other(problem)}

    def resolve_reported(self) -> list[RecordedFact]:
        """Resolve announced problems that a `succeeded` followed; return the resolutions."""
        resolutions = []
        for problem in list(self.open.values()):
            if problem.is_announced and _is_reported(problem) and problem.ending:
                resolutions += self._resolve(problem, problem.ending)
        return resolutions

    def resolve_succeeded(self, successes: Sequence[RecordedFact]) -> list[RecordedFact]:
        """Resolve announced problems of swarm jobs that succeeded since; return the resolutions."""
        resolutions = []
        for success in successes:
            problem = self.open.get(success.Subject)
            if problem and problem.is_announced and success.Time > problem.failure.Time:
                resolutions += self._resolve(problem, success)
        return resolutions

    def resolve_recovered(
        self,
        containers: Sequence[Container],
        swarm: Mapping[str, object] | None,
        now_s: float,
        pinned: Collection[str] = (),
    ) -> list[RecordedFact]:
        """Resolve problems whose subjects were healthy long enough; return the resolutions.

        That is `cooldown_s`, or a fifth of it for a stopped or removed subject. `swarm` has the
        swarm's subjects with their outages; it is None unless this is a manager. The problems of
        `pinned` subjects remain open, and so do unannounced or reported ones and those that a
        finding concerns.
        """
        pinned = set(pinned).union(*(problem.affected_services for problem in self.open.values()))
        self._awaited &= {container.id for container in containers} | self._list_failed_containers()
        members = facts.group_by_subject(containers if self.open else ())
        resolutions = []
        for subject, problem in list(self.open.items()):
            if _is_reported(problem) or not problem.is_announced:
                continue
            ending = self._find_ending(problem, members[subject], swarm)
            if ending is None or subject in pinned or (swarm and swarm.get(subject)):
                self._healthy_since.pop(subject, None)
                continue
            is_recovered = ending.Kind not in ENDING_KINDS
            if self._healthy_since.get(subject, (None,))[0] != is_recovered:
                self._healthy_since[subject] = is_recovered, now_s
            if now_s - self._healthy_since[subject][1] >= self._settings.cooldown_s / (
                1 if is_recovered else 5
            ):
                resolutions += self._resolve(problem, ending)
        return resolutions

    def _list_failed_containers(self) -> set[str]:
        return {problem.failure.ContainerId for problem in self.open.values()}

    def _find_ending(
        self, problem: Problem, members: Sequence[Container], swarm: Mapping[str, object] | None
    ) -> RecordedFact | None:
        """Return the fact that would resolve the problem in this state; None if still failing.

        In order: recovered if a member or the swarm service runs; the recorded ending; stopped if a
        user stopped all members; left to the managers for a swarm problem on a non-manager; gone
        for a task or without members.
        """
        if any(is_failing(member, problem.since_s) for member in members):
            return None
        failure = problem.failure
        ending = replace(
            failure, Kind=facts.RECOVERED, Time=0, What="recovered", Detail="", Quote=""
        )
        if any(member.state.running for member in members) or failure.Subject in (swarm or ()):
            version_note = (
                " with its old version" if facts.is_update_pending(failure, members) else ""
            )
            cooldown_text = format_rough_duration(self._settings.cooldown_s)
            return replace(
                ending, Detail=f"{version_note}, after {cooldown_text} without a failure"
            )
        if problem.ending:
            return problem.ending
        # A stop after a crash emits no event, and a killed daemon may have lost one.
        if members and all(_is_stopped(member, failure) for member in members):
            return replace(ending, Kind=facts.STOPPED, What="was found stopped")
        is_task = any(member.kind is TASK for member in members)
        if swarm is None and (is_task or failure.Kind == facts.SWARM_FAILURE):
            summary = "was left to the swarm's managers"
            return replace(ending, Kind=facts.OTHER, What=summary)
        is_gone = is_task or not members
        return replace(ending, Kind=facts.REMOVED, What="was gone") if is_gone else None

    def _resolve(self, problem: Problem, ending: RecordedFact) -> list[RecordedFact]:
        """Remove a problem; return its resolution fact, unless it was dismissed."""
        self._forget(ending.Subject)
        if problem.is_dismissed:
            return []
        summary = problem.summarize(is_resolved=True)
        return [
            replace(ending, Kind=facts.RESOLVED, Ending=ending.Kind, Command="", Problem=summary)
        ]

    def _forget(self, subject: str) -> None:
        del self.open[subject]
        self._opened_s.pop(subject, None)
        self._healthy_since.pop(subject, None)


def _is_reported(problem: Problem) -> bool:
    """Return whether a component reported the problem, so only a `succeeded` resolves it."""
    return problem.failure.Kind == facts.FAILED


def _is_stopped(container: Container, failure: RecordedFact) -> bool:
    """Return whether a user has stopped a container, and not an update or its health check."""
    stops_when_unhealthy = container.control_labels.get(HEALTH_ON_FAILURE) == "stop"
    is_engine_stop = (
        stops_when_unhealthy or container.replacement or failure.Kind == facts.UPDATE_FAILED
    )
    return container.state.manually_stopped and not is_engine_stop


def is_failing(container: Container, since_s: float) -> bool:
    """Return whether a container isn't healthy, or has failed since then and wasn't replaced.

    Restarting, paused and `starting` count as not healthy. A manually stopped container or an
    exited swarm task isn't failing.
    """
    state = container.state
    if state.running:
        is_healthy = state.health is None or state.health.status == HEALTH_HEALTHY
        return state.restarting or state.paused or not is_healthy
    has_failed = state.exit_code and (state.error or state.finished_ns / NANOS >= since_s)
    return bool(has_failed) and not state.manually_stopped and container.kind is not TASK
