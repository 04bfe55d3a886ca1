"""Translate events and notes into facts, which describe what happened to a subject.

A fact states only what the engine observed. An exit counts as requested if a stop was recorded, or
if a client's signal arrived just before it. Runs in a worker thread, one batch at a time.
"""

import re
import signal
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from sampan.engine.causes import HEALTH_CHECK, RESTART_POLICY, SHUTDOWN
from sampan.engine.containers.kinds import JOB_RUN, ORDINARY, RESTORE_TEST, TASK
from sampan.engine.containers.record import HEALTH_UNHEALTHY, ROLE_RETIRED, Container
from sampan.engine.diagnosis.environment_changes import EnvironmentTracker
from sampan.engine.events import ContainerRunExit, EngineEvent, EventNote
from sampan.lib.ids import shorten_id
from sampan.lib.units import NANOS
from sampan.logs.jsonfile import JsonLogRecord
from sampan.recorder import facts
from sampan.recorder.egress.destinations import RecentBlocks
from sampan.recorder.exits import (
    ATTRIBUTION_WINDOW_NS,
    SIGKILL_EXIT_CODE,
    describe_unrequested_exit,
    format_memory_limit,
)
from sampan.recorder.facts import find_subject, make_command, sanitize_line
from sampan.runtime.restart import decide_at_daemon_start
from sampan.wire.extensions.labels import ALERTS, TRASH
from sampan.wire.recorder.records import EvidenceNote, RecordedFact

BACKUP_SUBJECT = "the backup"
RESTORE_TEST_SUBJECT = "the restore test"
_MAX_STOP_NS = 3600 * NANOS  # an older stop signal counts as ignored
_MAX_PENDING_EVIDENCE = 256
_TERMINATING_SIGNALS = {signal.SIGINT, signal.SIGQUIT, signal.SIGKILL, signal.SIGTERM}
_MAX_DATA_LENGTH = 1000  # of the text that lists a failed update's volumes and snapshots
_START_ERROR_PREFIX = re.compile(r"^.*(start container process|on endpoint \S+ \(\w+\)): ")
_ENGINE_STOP_REASONS = {HEALTH_CHECK, SHUTDOWN}
_SIMPLE_ACTIONS = {
    "start": (facts.STARTED, "was started"),
    "destroy": (facts.REMOVED, "was removed"),
    "update": (facts.CHANGED, "had its limits changed"),
    "pause": (facts.OTHER, "was paused"),
    "unpause": (facts.OTHER, "was resumed"),
}
_BACKUP_SUMMARIES = {
    "save": "succeeded",
    "test": "passed",
    "missed": "was missed",
    "prune-failed": "couldn't remove old backups",
}

_Description = tuple[str, str, str]  # kind, what, detail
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
    affected_services: tuple[str, ...] = ()  # the services that the watch's finding names
    is_down: bool = False  # a failed update has left the service without a running container
    is_swarm_update: bool = False  # the fact is a swarm service's failed update


def read_image_version(container: Container) -> ImageVersion:
    """Return the container's image name and ID, its OCI version label, and the container's ID."""
    label = container.labels.get("org.opencontainers.image.version", "")
    return ImageVersion(
        container.image_name, container.image_id, sanitize_line(label, 40), container.id
    )


def format_image_change(old: ImageVersion, new: ImageVersion, *, is_rollback: bool = False) -> str:
    """Return "from 1.4.1 to 1.5.0", using the tags, names or version labels of two images.

    Two builds with the same name have only their IDs: "to a new image of shop-web (d84b45eeb8e4)".
    The same image yields "to new settings". `is_rollback` says "the previous" instead of "new".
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
        # The last signal to each container's current run.
        self._signals: dict[str, EngineEvent] = {}
        self._stop_timeouts: dict[str, EventNote] = {}  # of runs that are about to be killed
        self._job_exits: dict[str, RecordedFact] = {}  # of each job's last container
        self._health_checked: set[str] = set()  # updates' new containers that had a health check
        self._evidence: dict[str, Sequence[EvidenceNote]] = {}  # for each container's next failure
        self._blocks = RecentBlocks()
        self.environments = EnvironmentTracker()

    def translate(self, note: EventNote) -> FactEntry | None:
        """Return the timeline fact for a note, or None if it has none.

        Pass notes in order: signals, stop timeouts and images are remembered for later notes.
        """
        event = note.event
        container = note.container
        if container is None:
            fact = self._translate_non_container(event)
            is_quiet = event.attributes.get("alerts") == "false"
            is_update = event.action == "update_failed"
            return FactEntry(fact, is_quiet, is_swarm_update=is_update) if fact else None
        self._blocks.track(event)
        if event.action == "stop_timed_out":
            self._stop_timeouts[container.id] = note
            return None
        if note.evidence:
            self._hold_evidence(container, note.evidence)
            return None
        subject = find_subject(container)
        timeout = self._stop_timeouts.pop(container.id, None) if note.run_exit else None
        description = (
            self._describe_exit(container, note.run_exit, timeout)
            if note.run_exit
            else self._describe_event(subject, container, event)
        )
        if description is None:
            return None
        is_update = description[0] == facts.UPDATE_FAILED  # whose log lines are the new container's
        identifier = event.attributes.get("new", "") if is_update else container.id
        if is_update:
            self.environments.track(container)  # the old container remains
        fact = RecordedFact(
            Subject=subject,
            Kind=description[0],
            Time=event.time_ns / NANOS,
            What=description[1],
            Detail=description[2],
            Quote=self._find_quote(note, description[0]),
            Container=facts.get_name(container),
            ContainerId=identifier,
            Former=_find_previous_subject(container, event),
            Command=make_command("why", subject),
            Diagnosis=(timeout or note).diagnosis,
            IsAutoRemoved=container.auto_remove,
            Notes=self._take_evidence(identifier, description[0]),
        )
        if fact.Former:
            self._swap_image(subject, read_image_version(container))
        if note.run_exit and container.kind is JOB_RUN:
            self._job_exits[subject] = fact
        return FactEntry(
            self._blocks.annotate(fact, container),
            self._is_quiet(container, fact, note),
            note.run_exit.lines if note.run_exit else None,
            is_down=is_update and bool(event.attributes.get("down")),
        )

    def _hold_evidence(self, container: Container, evidence: Sequence[EvidenceNote]) -> None:
        if container.control_labels.get(TRASH) == "false":
            evidence = [note.drop_quote() for note in evidence]
        self._evidence[container.id] = evidence
        if len(self._evidence) > _MAX_PENDING_EVIDENCE:
            del self._evidence[next(iter(self._evidence))]

    def _take_evidence(self, identifier: str, kind: str) -> tuple[EvidenceNote, ...]:
        """Return the held evidence for a failure, and discard it when another run starts."""
        if kind in {*facts.CRASH_KINDS, facts.UPDATE_FAILED}:
            return tuple(self._evidence.pop(identifier, ()))
        if kind in {facts.STARTED, facts.RESTARTED}:
            self._evidence.pop(identifier, None)
        return ()

    def _find_quote(self, note: EventNote, kind: str) -> str:
        """Return the part of a fact's detail that may hold a health check's output, or "".

        That is an UNHEALTHY fact's output, or the reason of a failed update whose new container had
        a health check; SUCCESSOR_EXITED facts record which containers had one.
        """
        container = note.container
        attributes = note.event.attributes
        if container and kind == facts.UNHEALTHY:
            return _read_health_output(container, attributes)
        if container and kind == facts.SUCCESSOR_EXITED and container.state.health:
            self._health_checked.add(container.id)
        if kind == facts.UPDATE_FAILED and attributes.get("new") in self._health_checked:
            self._health_checked.remove(attributes["new"])
            return sanitize_line(attributes["reason"])
        return ""

    def _is_quiet(self, container: Container, fact: RecordedFact, note: EventNote) -> bool:
        """Return whether the fact must neither open nor resolve a problem.

        Quiet are stops by an update, a health check or a shutdown; failed manual starts outside a
        Compose service; and failures of foreground runs, of unalerted kinds, or with alerts turned
        off.
        """
        if fact.Kind == facts.STOPPED:  # a stop by the engine doesn't resolve a problem
            kill_event = self._signals.get(container.id)
            return bool(
                container.replacement
                or (kill_event and kill_event.cause.reason in _ENGINE_STOP_REASONS)
            )
        if fact.Kind == facts.START_FAILED and note.event.cause.reason != RESTART_POLICY:
            is_service = container.project and container.kind is ORDINARY
            if not is_service:  # such as a mistyped `run`, whose user has seen the error
                return True
        is_foreground = note.run_exit is not None and note.run_exit.is_attached
        is_silenced = container.control_labels.get(ALERTS) == "false"
        return fact.Kind in facts.FAILURE_KINDS and (
            not container.kind.is_alerted or is_foreground or is_silenced
        )

    def _describe_event(
        self, subject: str, container: Container, event: EngineEvent
    ) -> _Description | None:
        """Return kind, summary and detail of a container event, or None; track its signals.

        Ignores job runs, `--rm` containers (except a failed start), Compose's renames, and the
        routine actions of an update's hidden containers.
        """
        action = event.action
        attributes = event.attributes
        if action == "kill":
            self._signals[container.id] = event
        elif action in {"start", "destroy"}:
            self._signals.pop(container.id, None)
            self._stop_timeouts.pop(container.id, None)
        if container.kind is JOB_RUN or (container.auto_remove and action != "start_failed"):
            return None
        if not event.number:
            return _describe_note(container, event)
        actor_text = f" by {sanitize_line(event.cause.describe())}"
        if action == "create":
            return self._describe_creation(subject, container, actor_text)
        if action == "rename" and not attributes["oldName"].endswith(f"_{container.name}"):
            return facts.OTHER, "was renamed", f" from {attributes['oldName'][1:]}{actor_text}"
        if action == "stop" and container.id not in self._signals:  # stopped between two runs
            return facts.STOPPED, "was stopped", actor_text
        if action == "start" and event.cause.reason == RESTART_POLICY:
            return facts.RESTARTED, "was started", actor_text
        if action == "oom":
            return facts.MEMORY, "ran out of memory", format_memory_limit(container)
        return (
            (*_SIMPLE_ACTIONS[action], actor_text)
            if action in _SIMPLE_ACTIONS and not container.replacement
            else None
        )

    def _describe_creation(
        self, subject: str, container: Container, actor_text: str
    ) -> _Description:
        """Describe a creation as rollback, update or plain creation; store the new image."""
        new = read_image_version(container)
        old = self._swap_image(subject, new)
        if variables := sanitize_line(", ".join(self.environments.track(container))):
            actor_text += f", which changed {variables} in its environment"
        if old and container.kind is not RESTORE_TEST:
            if self._is_rollback(container, old.container_id):
                change = format_image_change(old, new, is_rollback=True)
                return facts.UPDATED, "was rolled back", f" {change}{actor_text}"
            if old.id != new.id or variables:
                return facts.UPDATED, "was updated", f" {format_image_change(old, new)}{actor_text}"
        return facts.CREATED, "was created", f" from {new.name}{actor_text}"

    def _describe_exit(
        self, container: Container, end: ContainerRunExit, timeout: EventNote | None
    ) -> _Description:
        """Describe an exit as requested, unobserved or unexpected: kind, summary and detail.

        `timeout` is the note of an expired stop timeout. Observed exits of an update's hidden
        containers are SUCCESSOR_EXITED facts, except the old container's requested stop.
        """
        code = end.status.code
        exited_ns = end.status.exited_ns
        kill_event = self._signals.get(container.id)
        signal_number = int(kill_event.attributes["signal"]) if kill_event else 0
        is_new = container.replacement and container.replacement.role != ROLE_RETIRED
        age_ns = exited_ns - kill_event.time_ns if kill_event else 0
        is_signalled = age_ns < ATTRIBUTION_WINDOW_NS and (
            signal_number in _TERMINATING_SIGNALS or (signal_number and code == 128 + signal_number)
        )
        if is_signalled or (end.is_requested and age_ns < _MAX_STOP_NS):
            actor_text = (
                f" by {sanitize_line(kill_event.cause.describe())}" if kill_event else " on request"
            )
            summary = "was killed" if signal_number == signal.SIGKILL else "was stopped"
            if timeout and code == SIGKILL_EXIT_CODE:
                seconds = timeout.event.attributes["seconds"]
                summary = "was stopped"
                actor_text += f", and was killed because it did not exit within {seconds} s"
            return (
                (facts.SUCCESSOR_EXITED, facts.NEW_CONTAINER + summary, actor_text)
                if is_new
                else (facts.STOPPED, summary, actor_text)
            )
        if not end.is_recorded:
            decision = decide_at_daemon_start(
                container.host.RestartPolicy,
                was_running=True,
                exit_code=code,
                restart_count=container.restart_count,
                stopped_by_user=False,
            )
            detail = ": its exit wasn't recorded, as happens when the machine goes down"
            return facts.OTHER if decision.restart else facts.EXITED, facts.FOUND_DOWN, detail
        kind, summary, detail = describe_unrequested_exit(container, end)
        if container.replacement:
            role = facts.NEW_CONTAINER if is_new else facts.OLD_CONTAINER
            return facts.SUCCESSOR_EXITED, role + summary, detail
        return kind, summary, detail

    def _translate_non_container(self, event: EngineEvent) -> RecordedFact | None:
        """Return the fact for a backup, job, failed service update or `problem` event, or None.

        A job's fact includes the remembered exit of its last container.
        """
        action = event.action
        attributes = event.attributes
        subject = event.actor_id
        kind = facts.FAILED if action == "open" else facts.SUCCEEDED
        summary = attributes.get("what", "failed" if action == "open" else "succeeded")
        reason = attributes.get("error") or attributes.get("detail", "")
        command = attributes.get("command", "")
        run = None
        if event.type == "backup" and (reason or action in {"save", "test"}):
            subject = RESTORE_TEST_SUBJECT if "test" in action else BACKUP_SUBJECT
            command = "sampan backup ls"
            kind = facts.FAILED if reason else kind
            summary = _summarize_backup(action, attributes.get("result", ""))
            reason = attributes.get("reason", reason)
        elif event.type == "job":
            subject = f"job {subject}"
            command = make_command("why", subject)
            run = self._job_exits.pop(subject, None)
            if "status" in attributes:
                is_known = run and run.ContainerId == attributes["container"]
                exit_text = run.What + run.Detail if run and is_known else ""
                reason = f"it {exit_text or 'exited with status ' + attributes['status']}"
        elif event.type == "service" and action == "update_failed":
            kind = facts.SWARM_FAILURE
            command = make_command("service ps --no-trunc", subject)
        elif event.type != "problem":
            return None
        return RecordedFact(
            Subject=sanitize_line(subject),
            Kind=kind,
            Time=event.time_ns / NANOS,
            What=summary,
            Detail=reason and f": {sanitize_line(reason)}",
            ContainerId=attributes.get("container", ""),
            Command=command,
            Notes=run.Notes if run and run.ContainerId == attributes.get("container") else (),
        )


def _find_previous_subject(container: Container, event: EngineEvent) -> str:
    """Return a standalone container's previous subject if the event is a `rename`, or ""."""
    if event.action != "rename" or find_subject(container) != container.name:
        return ""
    return event.attributes["oldName"].removeprefix("/")


def _summarize_backup(action: str, result: str) -> str:
    """Return a phrase such as "succeeded" or "was left incomplete"; "failed" by default."""
    if result == "incomplete":
        return "was left incomplete"
    return _BACKUP_SUMMARIES.get(action, "failed")


def _describe_note(container: Container, event: EngineEvent) -> _Description | None:
    """Describe a wait, failed start, failed update or health change; None for other notes."""
    attributes = event.attributes
    if event.action == "wait" and container.kind is not TASK:  # the node always awaits tasks
        return facts.AWAITED, "", ""
    if event.action == "start_failed":
        return _describe_failed_start(container, attributes)
    if event.action == "update_failed":
        old = read_image_version(container)
        new = ImageVersion(attributes.get("image", old.name), attributes.get("image_id", ""))
        is_rollback = bool(attributes.get("rollback"))
        is_same = new.name == old.name and not new.id
        change = "" if is_same else f" {format_image_change(old, new, is_rollback=is_rollback)}"
        state = (
            "the service was left down" if attributes.get("down") else "the old version was kept"
        )
        detail = f": {sanitize_line(attributes['reason'])}; {state}"
        if attributes.get("data"):
            detail += (
                f"; data after the update: {sanitize_line(attributes['data'], _MAX_DATA_LENGTH)}"
            )
        action = "roll back" if is_rollback else "update"
        return facts.UPDATE_FAILED, f"failed to {action}{change}", detail
    if event.action != "health" or container.replacement or container.state.manually_stopped:
        return None
    if attributes["status"] != HEALTH_UNHEALTHY:
        return facts.HEALTHY, "became healthy", ""
    output = _read_health_output(container, attributes)
    detail = f": its health check said “{output}”" if output else facts.FAILING_CHECK_DETAIL
    return facts.UNHEALTHY, "became unhealthy", detail


def _describe_failed_start(container: Container, attributes: Mapping[str, str]) -> _Description:
    """Describe a failed start with its hint, without the runtime's error prefix.

    The kind is START_FAILED, or SUCCESSOR_EXITED for a container in an update.
    """
    reason = _START_ERROR_PREFIX.sub("", attributes["reason"]).removesuffix(": unknown")
    detail = f": {sanitize_line(reason)}"
    if hint := attributes.get("hint"):
        detail += f" ({sanitize_line(hint)})"
    if container.replacement:
        return facts.SUCCESSOR_EXITED, f"{facts.NEW_CONTAINER}failed to start", detail
    return facts.START_FAILED, "failed to start", detail


def _read_health_output(container: Container, attributes: Mapping[str, str]) -> str:
    """Return the event's `output` as one line of up to 200 characters; "" with `trash: false`."""
    is_private = container.control_labels.get(TRASH) == "false"
    return "" if is_private else sanitize_line(attributes["output"].strip(), 200)
