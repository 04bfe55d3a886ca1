"""The engine's event log: the last events in memory, and a live stream of new ones.

Events are facts about committed changes: whoever changes something publishes after its commit
point. Types, actions and attributes are those of the Engine API (events since API 1.22).

This is also the recorder's only input. The recorder gets every event, and *notes*, which no client
sees: facts that Docker has no event for, and the problems that other parts open and close.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from msgspec import Struct, field

from sampan.engine.causes import Cause, get_current_cause
from sampan.lib.concurrency.broadcast import Broadcaster, Subscription
from sampan.lib.go import gotime

if TYPE_CHECKING:
    from sampan.engine.containers.record import Container
    from sampan.engine.findings import ProblemWatch
    from sampan.logs.jsonfile import JsonLogRecord
    from sampan.runtime.task_spec import ExitStatus
    from sampan.wire.recorder.records import Advice, Diagnosis, EvidenceNote

MAX_HISTORY = 1024  # dockerd keeps 256; clients ask with `since` for at least those
_MAX_PENDING_NOTES = 10_000  # notes that the recorder hasn't consumed yet


class EngineEvent(Struct, frozen=True):
    """`type` container|image|volume|network|daemon|builder; `attributes` as the API names them."""

    type: str
    action: str
    actor_id: str
    attributes: Mapping[str, str] = field(default_factory=dict)
    scope: str = "local"
    time_ns: int = field(default_factory=gotime.now_ns)
    cause: Cause = field(default_factory=get_current_cause)
    number: int = 0  # counts the published events of this daemon from 1; 0 for a note


class ContainerRunExit(Struct, frozen=True):
    """A container exit.

    `is_requested`: a stop was requested. `is_attached`: a client was attached. `is_recorded`: a
    monitor recorded the exit, which it can't do if the host goes down.
    """

    status: "ExitStatus"
    is_requested: bool = False
    is_attached: bool = False
    is_recorded: bool = True
    lines: Sequence["JsonLogRecord"] | None = None  # None: don't store any log lines
    diagnosis: "Diagnosis | None" = None


class EventNote(Struct, frozen=True):
    """An event or a note for the recorder, with the container's record at that time."""

    event: EngineEvent
    container: "Container | None" = None
    run_exit: ContainerRunExit | None = None
    diagnosis: "Diagnosis | None" = None
    evidence: "Sequence[EvidenceNote]" = ()


class EventLog:
    """Publishing never blocks; a reader that is too slow loses the oldest events."""

    def __init__(self, *, max_history: int = MAX_HISTORY) -> None:
        self._history: deque[EngineEvent] = deque(maxlen=max_history)
        self._live: Broadcaster[EngineEvent] = Broadcaster()
        self.published_count = 0
        self.is_closed = False
        self.observers: list[Callable[[EngineEvent], None]] = []  # internal; they miss no event
        self.hidden_ids: set[str] = set()  # containers whose events are dropped
        self.started_ns = gotime.now_ns()
        self.notes: deque[EventNote] = deque(maxlen=_MAX_PENDING_NOTES)  # consumed by the recorder
        self.note_observers: list[Callable[[EventNote], None]] = []
        # Called by `status`.
        self.advice_sources: list[Callable[[], Awaitable[Sequence[Advice]]]] = []
        self.watches: list[ProblemWatch] = []  # polled by the recorder

    def publish(
        self,
        kind: str,
        action: str,
        actor_id: str,
        attributes: Mapping[str, str] | None = None,
        *,
        scope: str = "local",
        time_ns: int = 0,
        container: "Container | None" = None,
    ) -> None:
        """Record an event and pass it to subscribers, observers and the recorder.

        `time_ns` 0 means now. Events whose actor or `container` attribute is in `hidden_ids` are
        dropped.
        """
        if self.hidden_ids and self.hidden_ids & {actor_id, (attributes or {}).get("container")}:
            return
        timestamp_ns = time_ns or gotime.now_ns()
        self.published_count += 1
        copied = dict(attributes or {})
        event = EngineEvent(
            kind, action, actor_id, copied, scope, timestamp_ns, number=self.published_count
        )
        self._history.append(event)
        self._queue_note(EventNote(event, container))
        self._live.publish(event)
        for observer in self.observers:
            observer(event)

    def record_note(
        self,
        kind: str,
        action: str,
        actor_id: str,
        about: "Container | None" = None,
        **attributes: str,
    ) -> None:
        """Send the recorder a note that no client sees, even for a hidden container."""
        self._queue_note(EventNote(EngineEvent(kind, action, actor_id, attributes), about))

    def record_failure(
        self, container: "Container", action: str, diagnosis: "Diagnosis | None", **attributes: str
    ) -> None:
        """Send the recorder a note about a container's failure, with the diagnosis if known."""
        event = EngineEvent("container", action, container.id, attributes)
        self._queue_note(EventNote(event, container, diagnosis=diagnosis))

    def record_evidence(self, container: "Container", evidence: "Sequence[EvidenceNote]") -> None:
        """Send the recorder the observations for a container's failure, which is reported next."""
        event = EngineEvent("container", "evidence", container.id)
        self._queue_note(EventNote(event, container, evidence=evidence))

    def record_exit(self, container: "Container", run_exit: ContainerRunExit) -> None:
        """Send the recorder a note about an exit; `container` is the record before the exit."""
        event = EngineEvent("container", "end", container.id, time_ns=run_exit.status.exited_ns)
        self._queue_note(EventNote(event, container, run_exit, run_exit.diagnosis))

    def _queue_note(self, note: EventNote) -> None:
        """Queue a note for the recorder, dropping the oldest if full; call the note observers."""
        self.notes.append(note)
        for observer in self.note_observers:
            observer(note)

    def open_problem(self, subject: str, summary: str, detail: str, command: str) -> None:
        """Alert the owner once, and list the problem in `status` until `close_problem`.

        The line reads: `subject` `summary` at 03:12: `detail`. A subject contains a space, so that
        it can't be a container name: "certificate shop.example.com", "failed to renew". Idempotent.
        """
        self.record_note("problem", "open", subject, what=summary, detail=detail, command=command)

    def close_problem(self, subject: str, summary: str) -> None:
        """Resolve the subject's problem, if it has one. `summary` is like "was renewed".

        Problems outlive the daemon, so call this whenever the subject is found healthy or gone.
        """
        self.record_note("problem", "close", subject, what=summary)

    @property
    def subscriber_count(self) -> int:
        """Return the number of current subscribers."""
        return len(self._live)

    def find_gap(self, since_ns: int) -> int:
        """Return the number of the oldest event in memory if earlier ones may be missing.

        That is if `since_ns` predates this daemon, or the oldest event after some were dropped.
        Otherwise return 0.
        """
        first = self.published_count - len(self._history) + 1
        is_complete = since_ns > (self._history[0].time_ns if first > 1 else self.started_ns)
        return 0 if is_complete else first

    def list_history(self, since_ns: int, until_ns: int | None = None) -> list[EngineEvent]:
        """Return the events in memory between the two times, inclusive, oldest first."""
        return [
            event
            for event in self._history
            if event.time_ns >= since_ns and (until_ns is None or event.time_ns <= until_ns)
        ]

    @contextmanager
    def subscribe(self) -> Iterator[Subscription[EngineEvent]]:
        """Yield a subscription to the events published during the block, without history."""
        with self._live.subscribe() as subscription:
            yield subscription

    def close(self) -> None:
        """Close all live streams (at daemon shutdown)."""
        self.is_closed = True
        self._live.close()
