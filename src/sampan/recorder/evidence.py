"""Add the cause, the notes and the command to a timeline, and decide whether a start can help."""

from collections.abc import Sequence

from msgspec.structs import replace

from sampan.engine.containers.kinds import JOB_RUN, TASK
from sampan.engine.containers.live import LiveContainers
from sampan.engine.containers.record import Container
from sampan.engine.containers.symptoms import Examination, SymptomKind, find_symptom
from sampan.engine.diagnosis.invocation import describe_check_command, describe_command
from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.wire.recorder.records import EvidenceNote, RecordedFact, SubjectTimeline

_START_KINDS = frozenset({facts.STARTED, facts.RESTARTED})
_EXIT_KINDS = frozenset({facts.EXITED, facts.START_FAILED, facts.CRASH_LOOP, facts.FINISHED})
_MAX_REPLICAS = 3  # to examine; replicas have the same configuration
_STARTUP_NS = 60 * NANOS  # a container that exits sooner will probably do so again
_KILLED_EXIT_CODES = frozenset({137, 143})  # SIGKILL and SIGTERM


async def add_evidence(
    timeline: SubjectTimeline, members: Sequence[Container], live: LiveContainers
) -> SubjectTimeline:
    """Return the timeline with the headline's recorded evidence, or else the members' current."""
    headline = timeline.Headline
    failure = None
    if headline and not _is_outdated(headline, timeline, members):
        failure = headline if headline.Since else None
        for member in members:
            if member.id == headline.ContainerId and headline.Kind in _EXIT_KINDS:
                timeline = replace(timeline, Invocation=describe_command(member))
            elif member.id == headline.ContainerId and headline.Kind == facts.UNHEALTHY:
                commands = describe_command(member) + describe_check_command(member)
                timeline = replace(timeline, Invocation=commands)
        if headline.Diagnosis or headline.Notes:
            return replace(timeline, Diagnosis=headline.Diagnosis, Notes=list(headline.Notes))
    current = [member for member in members if _needs_diagnosis(member, timeline)]
    for member in current[:_MAX_REPLICAS]:
        examination = await _examine(member, live)
        diagnosis = examination.diagnosis
        notes = list(examination.notes)
        if diagnosis and failure and member.state.pid:  # a port does not explain that failure
            notes.insert(0, EvidenceNote(diagnosis.Rule, diagnosis.Cause))
            diagnosis = None
        if headline and headline.Since and headline.ContainerId != member.id:
            prefix = "in the current container, "
            diagnosis = diagnosis and replace(diagnosis, Cause=prefix + diagnosis.Cause)
            notes = [replace(note, Text=prefix + note.Text) for note in notes]
        if diagnosis or notes:
            return replace(timeline, Diagnosis=diagnosis, Notes=notes)
    return timeline


async def _examine(container: Container, live: LiveContainers) -> Examination:
    symptom = find_symptom(container.state, SymptomKind.NONE)
    if symptom and (diagnoser := live.find_diagnoser()):
        return await diagnoser.examine(container, symptom)
    return Examination()


def can_start_help(container: Container, timeline: SubjectTimeline) -> bool:
    """Return whether a stopped container may work if it is started without any change."""
    state = container.state
    if state.error:
        return False
    if state.manually_stopped or state.oom_killed or not state.started_ns:
        return True
    headline = timeline.Headline
    if headline and (headline.Kind == facts.STOPPED or headline.What == facts.FOUND_DOWN):
        return True
    if timeline.Diagnosis:
        return timeline.Diagnosis.Rule == "start-order"
    if state.exit_code in _KILLED_EXIT_CODES:
        return True
    is_done = not (state.exit_code or container.config.ExposedPorts)
    return not is_done and state.finished_ns - state.started_ns > _STARTUP_NS


def _is_outdated(
    failure: RecordedFact, timeline: SubjectTimeline, members: Sequence[Container]
) -> bool:
    """Return whether the service has recovered, or a user may have applied the fix since."""
    if timeline.Over and timeline.Over.Ending == facts.RECOVERED:
        return True
    if any(
        member.created_ns / NANOS > failure.Time for member in members if member.kind is not TASK
    ):
        return True
    later = [fact for fact in timeline.Facts if fact.Time > failure.Time]
    if any(fact.Kind == facts.FINISHED for fact in later):
        return True
    # A start is recorded after its commit, which may be later than an immediate exit.
    is_running = any(member.state.pid for member in members if member.id == failure.ContainerId)
    last_kind = next((fact.Kind for fact in reversed(later) if fact.Kind in _START_KINDS), "")
    return is_running and last_kind == facts.STARTED


def _needs_diagnosis(container: Container, timeline: SubjectTimeline) -> bool:
    """Return whether a container is running, has exited with status 0, or has an unrecorded exit.

    False during an update, after a failed start, and for exited tasks and job runs. A recorded
    failure was diagnosed when it happened, and the evidence may have changed since.
    """
    state = container.state
    if container.replacement:
        return False
    if state.pid or not (state.exit_code or container.kind in {TASK, JOB_RUN}):
        return True
    is_recorded = any(fact.Time == state.finished_ns / NANOS for fact in timeline.Facts)
    return not (is_recorded or state.error or container.kind in {TASK, JOB_RUN})
