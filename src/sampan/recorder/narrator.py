"""Translate events and notes into facts, which describe what happened to a subject.

A fact states only what the engine observed. An exit counts as requested if a stop was recorded, or
if a client's signal arrived just before it. Runs in a worker thread, one batch at a time.
"""

import re
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct

from sampan.engine.causes import HEALTH_CHECK, RESTART_POLICY, SHUTDOWN
from sampan.engine.containers.kinds import JOB_RUN, ORDINARY, RESTORE_TEST, TASK
from sampan.engine.containers.record import HEALTH_UNHEALTHY, ROLE_RETIRED, Container
from sampan.engine.events import ContainerRunExit, EngineEvent, EventNote
from sampan.lib.ids import shorten_id
from sampan.lib.labels import ALERTS, TRASH
from sampan.lib.units import NANOS
from sampan.logs.jsonfile import JsonLogRecord
from sampan.recorder import facts
from sampan.recorder.facts import clean, find_subject, make_command
from sampan.runtime.restart import decide_at_daemon_start
from sampan.wire.recorder.records import RecordedFact
from sampan.wire.recorder.wording import format_bytes, format_span

BACKUP = "the backup"
RESTORE_TEST = "the restore test"
_SOON_NS = 30 * NANOS  # an exit this soon after a signal or OOM event is attributed to it
_STOP_NS = 3600 * NANOS  # an older stop signal counts as ignored
_SHORT_RUN_S = 10  # repeated shorter runs are a crash loop with any status
_KILLED = 128 + signal.SIGKILL
_ENDING_SIGNALS = {signal.SIGINT, signal.SIGQUIT, signal.SIGKILL, signal.SIGTERM}
_MAX_DATA_LENGTH = 1000  # of the text that lists a failed update's volumes and snapshots
_NEW = " (the new container)"
_START_ERROR_PREFIX = re.compile(r"^.*(start container process|on endpoint \S+ \(\w+\)): ")
_NO_WISH = {HEALTH_CHECK, SHUTDOWN}
_PLAIN = {
    "start": (facts.STARTED, "was started"),
    "destroy": (facts.REMOVED, "was removed"),
    "update": (facts.CHANGED, "had its limits changed"),
    "pause": (facts.OTHER, "was paused"),
    "unpause": (facts.OTHER, "was resumed"),
}
_BACKUP_WORDS = {
    "save": "was completed",
    "test": "passed",
    "missed": "was missed",
    "prune-failed": "couldn't remove old backups",
}

_Told = tuple[str, str, str]  # kind, what, detail
# Given a new container and the ID of an earlier one: did a rollback replace the earlier one?
RollbackCheck = Callable[[Container, str], bool]


class ImageVersion(Struct, frozen=True):
    name: str
    id: str
    version: str = ""  # from the image's label
    container_id: str = ""  # of the container that was created from it; "" in older records


class FactEntry(Struct, frozen=True):
    """A fact with the log lines to retain.

    A quiet failure opens no problem, and a quiet stop resolves none.
    """

    fact: RecordedFact
    is_quiet: bool = False
    lines: Sequence[JsonLogRecord] | None = None
    watch: str = ""  # the watch that found the failure
    concerns: tuple[str, ...] = ()  # the services that its finding names
    is_down: bool = False  # a failed update has left the service without a running container
    is_swarm_update: bool = False  # the fact is a swarm service's failed update


def read_version(container: Container) -> ImageVersion:
    label = container.labels.get("org.opencontainers.image.version", "")
    return ImageVersion(container.image_name, container.image_id, clean(label, 40), container.id)


def name_change(old: ImageVersion, new: ImageVersion, *, is_rollback: bool = False) -> str:
    """Return "from 1.4.1 to 1.5.0", by the shortest names that distinguish two images.

    Two builds with the same name have only their IDs: "to a new image of shop-web (d84b45eeb8e4)".
    """

    def split(image: ImageVersion) -> tuple[str, str, str]:
        name = image.name.partition("@")[0].removeprefix("sha256:")
        tag = name.rpartition("/")[2].partition(":")[2]
        return name, name.removesuffix(f":{tag}"), tag

    (name, repository, tag) = split(old)
    (new_name, new_repository, new_tag) = split(new)
    names = (tag, new_tag) if repository == new_repository and tag and new_tag else (name, new_name)
    for before, after in (names, (old.version, new.version)):
        if before and after and before != after:
            return f"from {before} to {after}"
    if not (old.id and new.id) or old.id == new.id:
        return "to the previous settings" if is_rollback else "to new settings"
    image = "the previous image" if is_rollback else "a new image"
    return f"to {image} of {new_name.removesuffix(':latest')} ({shorten_id(new.id)})"


class EventTranslator:
    """Turns notes into facts. `swap_image` stores a subject's image and returns the previous."""

    def __init__(
        self,
        swap_image: Callable[[str, ImageVersion], ImageVersion | None],
        is_rollback: RollbackCheck,
    ) -> None:
        self._swap_image = swap_image
        self._is_rollback = is_rollback
        # the last signal to each container's current run
        self._signals: dict[str, EngineEvent] = {}
        self._stop_timeouts: dict[str, EventNote] = {}  # of runs that are about to be killed
        self._job_ends: dict[str, RecordedFact] = {}  # of each job's last container
        self._checked: set[str] = set()  # updates' new containers that had a health check

    def tell(self, note: EventNote) -> FactEntry | None:
        """Return the timeline fact for a note, or None if it has none.

        Pass notes in order: signals, stop timeouts and images are remembered for later notes.
        """
        event = note.event
        container = note.container
        if container is None:
            fact = self._tell_other(event)
            is_quiet = event.attributes.get("alerts") == "false"
            is_update = event.action == "update_failed"
            return FactEntry(fact, is_quiet, is_swarm_update=is_update) if fact else None
        if event.action == "stop_timed_out":
            self._stop_timeouts[container.id] = note
            return None
        subject = find_subject(container)
        timeout = self._stop_timeouts.pop(container.id, None) if note.end else None
        told = (
            self._tell_end(container, note.end, timeout)
            if note.end
            else self._tell_event(subject, container, event)
        )
        if told is None:
            return None
        is_update = told[0] == facts.UPDATE_FAILED  # whose log lines are the new container's
        fact = RecordedFact(
            Subject=subject,
            Kind=told[0],
            Time=event.time_ns / NANOS,
            What=told[1],
            Detail=told[2],
            Quote=self._find_quote(note, told[0]),
            Container=facts.get_name(container),
            ContainerId=event.attributes.get("new", "") if is_update else container.id,
            Former=_find_former(container, event),
            Command=make_command("why", subject),
            Diagnosis=(timeout or note).diagnosis,
            IsAutoRemoved=container.auto_remove,
        )
        if fact.Former:
            self._swap_image(subject, read_version(container))
        if note.end and container.kind is JOB_RUN:
            self._job_ends[subject] = fact
        return FactEntry(
            fact,
            self._is_quiet(container, fact, note),
            note.end.lines if note.end else None,
            is_down=is_update and bool(event.attributes.get("down")),
        )

    def _find_quote(self, note: EventNote, kind: str) -> str:
        """Return the part of a fact's detail that may hold a health check's output."""
        container = note.container
        given = note.event.attributes
        if container and kind == facts.UNHEALTHY:
            return _read_output(container, given)
        if container and kind == facts.TRIAL and container.state.health:
            self._checked.add(container.id)
        if kind == facts.UPDATE_FAILED and given.get("new") in self._checked:
            self._checked.remove(given["new"])
            return clean(given["reason"])
        return ""

    def _is_quiet(self, container: Container, fact: RecordedFact, note: EventNote) -> bool:
        """Return whether the fact must neither open nor resolve a problem."""
        if fact.Kind == facts.STOPPED:  # a stop by the engine doesn't resolve a problem
            sent = self._signals.get(container.id)
            return bool(container.succession or (sent and sent.cause.reason in _NO_WISH))
        if fact.Kind == facts.START_FAILED and note.event.cause.reason != RESTART_POLICY:
            is_service = container.project and container.kind is ORDINARY
            if not is_service:  # such as a mistyped `run`, whose user has seen the error
                return True
        is_attended = note.end is not None and note.end.is_attended
        is_silenced = container.control_labels.get(ALERTS) == "false"
        return fact.Kind in facts.FAULTS and (
            not container.kind.is_alerted or is_attended or is_silenced
        )

    def _tell_event(self, subject: str, container: Container, event: EngineEvent) -> _Told | None:
        """Return kind, summary and detail of a container event, or None; track its signals."""
        action = event.action
        given = event.attributes
        if action == "kill":
            self._signals[container.id] = event
        elif action in {"start", "destroy"}:
            self._signals.pop(container.id, None)
            self._stop_timeouts.pop(container.id, None)
        if container.kind is JOB_RUN or (container.auto_remove and action != "start_failed"):
            return None
        if not event.number:
            return _tell_note(container, event)
        by = f" by {clean(event.cause.describe())}"
        if action == "create":
            return self._tell_creation(subject, container, by)
        if action == "rename" and not given["oldName"].endswith(f"_{container.name}"):
            return facts.OTHER, "was renamed", f" from {given['oldName'][1:]}{by}"
        if action == "stop" and container.id not in self._signals:  # stopped between two runs
            return facts.STOPPED, "was stopped", by
        if action == "start" and event.cause.reason == RESTART_POLICY:
            return facts.RESTARTED, "was started", by
        if action == "oom":
            return facts.MEMORY, "ran out of memory", _name_limit(container)
        return (*_PLAIN[action], by) if action in _PLAIN and not container.succession else None

    def _tell_creation(self, subject: str, container: Container, by: str) -> _Told:
        """Describe a creation as rollback, update or plain creation; store the new image."""
        new = read_version(container)
        old = self._swap_image(subject, new)
        if old and container.kind is not RESTORE_TEST:
            if self._is_rollback(container, old.container_id):
                change = name_change(old, new, is_rollback=True)
                return facts.UPDATED, "was rolled back", f" {change}{by}"
            if old.id != new.id:
                return facts.UPDATED, "was updated", f" {name_change(old, new)}{by}"
        return facts.CREATED, "was created", f" from {new.name}{by}"

    def _tell_end(
        self, container: Container, end: ContainerRunExit, timeout: EventNote | None
    ) -> _Told:
        """Describe an exit as requested, unobserved or unexpected: kind, summary and detail."""
        code = end.status.code
        now_ns = end.status.exited_ns
        sent = self._signals.get(container.id)
        number = int(sent.attributes["signal"]) if sent else 0
        is_new = container.succession and container.succession.role != ROLE_RETIRED
        age_ns = now_ns - sent.time_ns if sent else 0
        is_signalled = age_ns < _SOON_NS and (
            number in _ENDING_SIGNALS or (number and code == 128 + number)
        )
        if is_signalled or (end.is_asked and age_ns < _STOP_NS):
            by = f" by {clean(sent.cause.describe())}" if sent else " on request"
            what = "was killed" if number == signal.SIGKILL else "was stopped"
            if timeout and code == _KILLED:
                seconds = timeout.event.attributes["seconds"]
                what = "was stopped"
                by += f", and was killed because it did not exit within {seconds} s"
            return (facts.TRIAL, what, by + _NEW) if is_new else (facts.STOPPED, what, by)
        if not end.is_seen:
            decision = decide_at_daemon_start(
                container.host.RestartPolicy,
                was_running=True,
                exit_code=code,
                restart_count=container.restart_count,
                stopped_by_user=False,
            )
            detail = ": its exit wasn't recorded, as happens when the machine goes down"
            return facts.OTHER if decision.restart else facts.EXITED, "was found down", detail
        kind, what, detail = _tell_exit(container, end)
        if container.succession:
            return facts.TRIAL, what, detail + (_NEW if is_new else " (the old container)")
        return kind, what, detail

    def _tell_other(self, event: EngineEvent) -> RecordedFact | None:
        """Return the fact about a backup, job, swarm service or other component, or None."""
        action = event.action
        given = event.attributes
        subject = event.actor_id
        kind = facts.FAILED if action == "open" else facts.SUCCEEDED
        what = given.get("what", "failed" if action == "open" else "succeeded")
        reason = given.get("error") or given.get("detail", "")
        command = given.get("command", "")
        if event.type == "backup" and (reason or action in {"save", "test"}):
            subject = RESTORE_TEST if "test" in action else BACKUP
            command = "sampan backup ls"
            kind = facts.FAILED if reason else kind
            what = _word_backup(action, given.get("result", ""))
            reason = given.get("reason", reason)
        elif event.type == "job":
            subject = f"job {subject}"
            command = make_command("why", subject)
            run = self._job_ends.pop(subject, None)
            if "status" in given:
                is_known = run and run.ContainerId == given["container"]
                told = run.What + run.Detail if run and is_known else ""
                reason = f"it {told or 'exited with status ' + given['status']}"
        elif event.type == "service" and action == "update_failed":
            kind = facts.SWARM_FAULT
            command = make_command("service ps --no-trunc", subject)
        elif event.type != "problem":
            return None
        return RecordedFact(
            Subject=clean(subject),
            Kind=kind,
            Time=event.time_ns / NANOS,
            What=what,
            Detail=reason and f": {clean(reason)}",
            ContainerId=given.get("container", ""),
            Command=command,
        )


def _find_former(container: Container, event: EngineEvent) -> str:
    """Return a standalone container's previous subject if the event is a `rename`, or ""."""
    if event.action != "rename" or find_subject(container) != container.name:
        return ""
    return event.attributes["oldName"].removeprefix("/")


def _word_backup(action: str, result: str) -> str:
    """Return what a backup or its test did."""
    if result == "incomplete":
        return "was left incomplete"
    return _BACKUP_WORDS.get(action, "failed")


def _tell_note(container: Container, event: EngineEvent) -> _Told | None:
    """Describe a wait, failed start, failed update or health change; None for other notes."""
    given = event.attributes
    if event.action == "wait" and container.kind is not TASK:  # the node always awaits tasks
        return facts.AWAITED, "", ""
    if event.action == "start_failed":
        return _tell_failed_start(container, given)
    if event.action == "update_failed":
        old = read_version(container)
        new = ImageVersion(given.get("image", old.name), given.get("image_id", ""))
        change = "" if new.name == old.name and not new.id else f" {name_change(old, new)}"
        state = "the service was left down" if given.get("down") else "the old version was kept"
        detail = f": {clean(given['reason'])}; {state}"
        if given.get("data"):
            detail += f"; data after the update: {clean(given['data'], _MAX_DATA_LENGTH)}"
        return facts.UPDATE_FAILED, f"failed to update{change}", detail
    if event.action != "health" or container.succession or container.state.manually_stopped:
        return None
    if given["status"] != HEALTH_UNHEALTHY:
        return facts.HEALTHY, "became healthy", ""
    output = _read_output(container, given)
    detail = f": its health check said “{output}”" if output else facts.FAILING_CHECK
    return facts.UNHEALTHY, "became unhealthy", detail


def _tell_failed_start(container: Container, given: Mapping[str, str]) -> _Told:
    reason = _START_ERROR_PREFIX.sub("", given["reason"]).removesuffix(": unknown")
    detail = f": {clean(reason)}"
    if hint := given.get("hint"):
        detail += f" ({clean(hint)})"
    if container.succession:
        return facts.TRIAL, "failed to start", detail + _NEW
    return facts.START_FAILED, "failed to start", detail


def _read_output(container: Container, given: Mapping[str, str]) -> str:
    """Return a health check's output, or "" if the container opts out of the trash."""
    is_private = container.control_labels.get(TRASH) == "false"
    return "" if is_private else clean(given["output"].strip(), 200)


def _tell_exit(container: Container, end: ContainerRunExit) -> _Told:
    """Return kind, summary and detail of an exit that was not requested."""
    status = end.status
    code = end.status.code
    run_s = (status.exited_ns - container.state.started_ns) / NANOS
    is_restarted = container.host.RestartPolicy.Name in {"always", "unless-stopped"}
    is_looping = is_restarted and run_s < _SHORT_RUN_S and container.restart_count > 1
    if not (code or is_looping):
        return facts.FINISHED, "finished", " with status 0"
    detail = f" with status {code}"
    with suppress(ValueError):
        detail += f" ({signal.Signals(code - 128).name})"
    if status.oom_killed and status.exited_ns - (status.oom_ns or status.exited_ns) < _SOON_NS:
        limit = container.host.Memory
        if code != _KILLED:
            return (
                facts.OOM,
                "exited",
                f"{detail} after running out of memory{_name_limit(container)}",
            )
        if limit and status.oom_at_limit:
            detail = f" for exceeding its memory limit of {format_bytes(limit)}"
            return facts.OOM, "was killed", detail
        return (
            facts.OOM,
            "was killed",
            f" because memory ran out{_name_limit(container)}",
        )
    age = f"{format_span(run_s)} after its start" if run_s >= 1 else "right after its start"
    return facts.EXITED, "exited", f"{detail}, {age}"


def _name_limit(container: Container) -> str:
    limit = container.host.Memory
    return f" (its limit is {format_bytes(limit)})" if limit else " (it has no limit of its own)"
