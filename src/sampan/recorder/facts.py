"""The kinds of facts, their subjects, and how a series of failures becomes one problem. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers import kinds
from sampan.engine.containers.record import Container
from sampan.engine.findings import ProblemFinding
from sampan.wire.recorder.arguments import hide_arguments
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.formatting import format_fact_sentence, format_rough_duration
from sampan.wire.recorder.records import RecordedFact

# Normal lifecycle.
CREATED = "created"
UPDATED = "updated"
CHANGED = "changed"
STARTED = "started"
HEALTHY = "healthy"
STOPPED = "stopped"
FINISHED = "finished"
REMOVED = "removed"
OTHER = "other"
SUCCESSOR_EXITED = "trial"  # the exit of an update's new container, which the update evaluates
RESTARTED = "restarted"  # by its restart policy
BOOTED = "booted"
AWAITED = "awaited"  # a client waits for the container's exit; not recorded
# Failures that resolve once the subject runs stably. The container survives `memory`, not `oom`.
EXITED = "exited"
OOM = "oom"
START_FAILED = "start-failed"
MEMORY = "memory"
UNHEALTHY = "unhealthy"
UPDATE_FAILED = "update-failed"
SWARM_FAILURE = "swarm"
# A failure that lasts until its subject's `succeeded`: jobs, backups, disks, other components.
FAILED = "failed"
SUCCEEDED = "succeeded"
CRASH_LOOP = "crash-loop"
# The resolution or dismissal of a problem.
RESOLVED = "over"

ENDING_KINDS = frozenset({STOPPED, FINISHED, REMOVED})
CRASH_KINDS = frozenset({EXITED, OOM, START_FAILED})
FAILURE_KINDS = CRASH_KINDS | {MEMORY, UNHEALTHY, UPDATE_FAILED, SWARM_FAILURE, FAILED}
CRASH_LOOP_THRESHOLD = 3
RECOVERED = "recovered"  # the `Ending` of a problem whose subject runs
DISMISSED = "dismissed"  # the `Ending` of a problem that a user dismissed
# The kinds that may hold a container's output, or the names that it looked up.
QUOTING_KINDS = (UNHEALTHY, UPDATE_FAILED, RESOLVED, EXITED, FAILED)
# Prefixes of `What` that distinguish the two containers of an update.
OLD_CONTAINER = "(old container) "
NEW_CONTAINER = "(new container) "
SERVICE_UPDATE_FAILED = "failed to update"  # the `What` of a swarm service's failed update
FOUND_DOWN = "was found down"  # the `What` of an exit that no monitor observed
FAILING_CHECK_DETAIL = ": its health check fails"

_CONTROL_CODES = (*range(32), *range(127, 160))
_BIDI_CODES = (0x61C, 0x200E, 0x200F, *range(0x202A, 0x202F), *range(0x2066, 0x206A))
_SANITIZE_TABLE = {code: " " if code == 9 else None for code in (*_CONTROL_CODES, *_BIDI_CODES)}


class Problem(Struct, frozen=True):
    """A subject's failures since it was last healthy. `ending` is a later stop or removal."""

    # The latest failure.
    failure: RecordedFact = field(name="fault")
    since_s: float
    crashes: int
    is_announced: bool = False
    ending: RecordedFact | None = None
    watch: str = ""  # the name of the watch that found it
    # The severity of its worst failure; 0: unknown.
    severity: int = field(name="gravity", default=0)
    # The `What` of each failure for which an alert was sent.
    alerted_failures: tuple[str, ...] = field(name="told", default=())
    # The time of its last alert; 0: none, or unknown.
    alerted_s: float = field(name="told_s", default=0)
    is_dismissed: bool = False
    # The services of a finding; their problems can't resolve before it.
    affected_services: tuple[str, ...] = field(name="concerns", default=())
    # The service whose alerts include this finding.
    alerted_with: str = field(name="told_with", default="")
    failed_update: RecordedFact | None = None  # in a swarm; later failures must not hide it
    is_superseded: bool = False  # the container was replaced; see `is_superseded_by`

    @property
    def is_crash_loop(self) -> bool:
        return self.failure.Kind in CRASH_KINDS and self.crashes >= CRASH_LOOP_THRESHOLD

    def is_superseded_by(self, later: RecordedFact) -> bool:
        """Return whether `later` replaced the container of a crash loop, failed update or start."""
        if self.is_crash_loop:
            return _is_replacement(self.failure, later)
        return is_superseded_by(self.failure, later)

    def is_worsened_by(self, failure: RecordedFact, *, is_down: bool) -> bool:
        """Return whether a further failure warrants its own alert.

        A `failed` fact does if its wording is new. Other kinds do if they are more severe, except
        an OOM kill within a minute of a `memory` failure.
        """
        if failure.Kind == FAILED:  # each kind of failure has one fixed wording
            return failure.What not in {self.failure.What, *self.alerted_failures}
        is_oom_after_memory = (self.failure.Kind, failure.Kind) == (MEMORY, OOM)
        if is_oom_after_memory and failure.Time - self.failure.Time < 60:
            return False  # the same out-of-memory incident
        return rate_severity(failure, is_down=is_down) > max(
            self.severity, rate_severity(self.failure)
        )

    def to_finding(self) -> ProblemFinding:
        """Return a finding that keeps this problem unchanged while its watch has no data."""
        failure = self.failure
        detail = failure.Detail.removeprefix(": ")
        return ProblemFinding(failure.Subject, failure.What, detail, failure.Command)

    def summarize(self, *, is_resolved: bool = False) -> RecordedFact:
        """Return the latest failure with `Since` and `Text`; three crashes make it a crash loop.

        The detail also mentions an earlier failed swarm update, or a deploy that superseded it.
        """
        failure = replace(self.failure, Since=self.since_s)
        if self.is_crash_loop:
            count = (
                f"{self.crashes} failures in {format_rough_duration(failure.Time - self.since_s)}"
            )
            verb = "was" if is_resolved or self.is_superseded else "is"
            what = f"{verb} in a crash loop ({count}): it {failure.What}"
            failure = replace(failure, Kind=CRASH_LOOP, What=what)
        update = self.failed_update
        if update and update != self.failure:
            detail = f"{failure.Detail}; before that it {update.What}{update.Detail}"
            failure = replace(failure, Detail=detail)
        if self.is_superseded:
            note = (
                "that container has since been replaced"
                if self.is_crash_loop
                else "a later deploy replaced that version"
            )
            failure = replace(failure, Detail=f"{failure.Detail}; {note}")
        return add_text(failure)


def rate_severity(failure: RecordedFact, *, is_down: bool = False) -> int:
    """Return a failure's severity: 1 if the service still works, 2 if degraded, 3 if down."""
    if is_down or failure.Kind in CRASH_KINDS:
        return 3
    return 1 if failure.Kind in {MEMORY, UPDATE_FAILED} else 2


def is_superseded_by(failure: RecordedFact, later: RecordedFact) -> bool:
    """Return whether `failure` is a failed update or start whose container `later` replaced."""
    return failure.Kind in {UPDATE_FAILED, START_FAILED} and _is_replacement(failure, later)


def _is_replacement(failure: RecordedFact, later: RecordedFact) -> bool:
    return later.Kind in {CREATED, UPDATED} and later.Container == failure.Container


def is_failed_service_update(fact: RecordedFact) -> bool:
    return (fact.Kind, fact.What) == (SWARM_FAILURE, SERVICE_UPDATE_FAILED)


def is_update_pending(failure: RecordedFact, members: Sequence[Container]) -> bool:
    """Return whether `failure` is a failed update, and all `members` (at least one) predate it."""
    predates_failure = [member.created_ns / 1e9 < failure.Time for member in members]
    return failure.Kind == UPDATE_FAILED and bool(predates_failure) and all(predates_failure)


def group_by_subject(containers: Iterable[Container]) -> defaultdict[str, list[Container]]:
    """Group containers by `find_subject`; a missing subject yields an empty list."""
    groups = defaultdict[str, list[Container]](list)
    for container in containers:
        groups[find_subject(container)].append(container)
    return groups


def add_text(fact: RecordedFact) -> RecordedFact:
    """Return a copy of the fact with `Text` set to its full sentence."""
    return replace(
        fact, Text=f"{fact.Subject} {format_fact_sentence(fact.What, fact.Time, fact.Detail)}"
    )


def drop_quote(fact: RecordedFact) -> RecordedFact:
    """Return the fact, and the problem that it resolves, without the output of a health check.

    Also drops the quotes of its notes. Clears `Text` where it removes output.
    """
    if fact.Problem:
        return replace(fact, Problem=drop_quote(fact.Problem))
    if fact.Notes:
        fact = replace(fact, Notes=tuple(note.drop_quote() for note in fact.Notes))
    if fact.Kind == UNHEALTHY:  # older releases didn't mark the quote
        return replace(fact, Detail=FAILING_CHECK_DETAIL, Quote="", Text="")
    if fact.Quote:
        return replace(fact, Detail=fact.Detail.replace(fact.Quote, "…"), Quote="", Text="")
    return fact


def drop_arguments(fact: RecordedFact) -> RecordedFact:
    """Return the fact, and the problem that it resolves, without a quoted command line."""
    return replace(
        fact,
        Detail=hide_arguments(fact.Detail),
        Quote=hide_arguments(fact.Quote),
        Text=hide_arguments(fact.Text),
        Problem=fact.Problem and drop_arguments(fact.Problem),
    )


def get_name(container: Container) -> str:
    """Return the name by which users know a container, also while an update changes it."""
    return kinds.COMPOSE_TEMP_NAME.sub("", container.display_name)


def find_subject(container: Container) -> str:
    """Return the key of a container's history: its service, or "copy NAME" for a restore test."""
    if container.kind is kinds.RESTORE_TEST:
        return f"copy {container.name}"
    return sanitize_line(container.service)


def make_command(subcommand: str, *names: str) -> str:
    """Return a shell-quoted `sampan` command, with `--` if the last name starts with a dash."""
    separator = ["--"] if names[-1].startswith("-") else []
    return join_command(["sampan", *subcommand.split(), *names[:-1], *separator, names[-1]])


def sanitize_line(text: str, max_length: int = 300) -> str:
    """Return untrusted text as one truncated line, without control or bidi characters."""
    text = " ".join(text.splitlines()).translate(_SANITIZE_TABLE).rstrip()
    return text if len(text) <= max_length else f"{text[: max_length - 1]}…"
