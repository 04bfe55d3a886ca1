"""Write notes to the recorder's database, and read events back. Blocks, except for `add`.

If a write fails, the newest rows remain in memory for the next write. The cost of a burst is
bounded: each event is truncated to a few kB, and only the newest pending events are kept, up to a
quarter of the size limit.
"""

import logging
import time
import zlib
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from sampan.engine.causes import HEALTH_CHECK
from sampan.engine.containers.record import Container
from sampan.engine.events import EngineEvent, EventNote
from sampan.errors import Unavailable
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.recorder import trimming
from sampan.recorder.alerts import is_message_key
from sampan.recorder.egress.destinations import store_destinations
from sampan.recorder.event_translator import (
    EventTranslator,
    FactEntry,
    ImageVersion,
    RollbackCheck,
    read_image_version,
)
from sampan.recorder.facts import QUOTING_KINDS, Problem, drop_quote, find_subject
from sampan.recorder.messages import QueuedMessage
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.store import RecorderStore, Row, decode_row
from sampan.wire.extensions.labels import COMPOSE_PREFIX, PREFIX
from sampan.wire.recorder.records import RecordedFact, RunLine

log = logging.getLogger(__name__)

_MAX_PENDING_FACTS = 5000  # facts
_MAX_EVENT_CHARACTERS = 8000  # of an event's attributes, and of its action
_ROW_OVERHEAD_BYTES = 200  # overhead in addition to the body
_EVENT_PAGE_SIZE = 500
_EXPIRE_INTERVAL_S = 600.0


class RecorderJournal:
    """Buffers facts and events, and writes them. `failure` says why the last write failed."""

    def __init__(
        self,
        store: RecorderStore,
        settings: RecorderSettings,
        is_rollback: RollbackCheck = lambda _container, _former_id: False,
    ) -> None:
        self.store = store
        self._settings = settings
        self.failure = ""
        self._translator = EventTranslator(self._swap_image, is_rollback)
        self._facts: deque[FactEntry] = deque(maxlen=_MAX_PENDING_FACTS)  # that aren't written yet
        self._events: deque[Row] = deque()  # that aren't written yet
        self._images: dict[str, ImageVersion] = {}  # that aren't written yet
        self._event_number_base = now_ns()  # makes the numbers of this daemon's events unique
        self._last_expiry_s: float | None = None

    def load_state(self) -> tuple[dict[str, Problem], dict[str, QueuedMessage]]:
        """Return the open problems and the queued messages.

        Raises Unavailable. Logs and skips unreadable rows, and records the result as the store's
        saved state.
        """
        problems: dict[str, Problem] = {}
        messages: dict[str, QueuedMessage] = {}
        for key, body in self.store.query("SELECT * FROM state ORDER BY key"):
            if is_message_key(key) and (message := decode_row(body, QueuedMessage)):
                messages[key] = message
            elif problem := decode_row(body, Problem):
                problems[key] = problem
            else:
                log.warning(fields("recorder.state_unreadable", key=key.strip()))
        self.store.saved_state = {**problems, **messages}
        return problems, messages

    def reconcile(self, containers: Sequence[Container]) -> set[str]:
        """Queue the images of unknown subjects; return the ids of containers with a lost exit.

        An exit is lost if it has no record and happened no earlier than a minute before the last
        record.
        """
        for container in containers:
            if not container.replacement:
                self._translator.environments.track(container)
        query = self.store.query
        known_subjects = {
            name for (name,) in query("SELECT name FROM subjects WHERE image NOT NULL")
        }
        current = {
            find_subject(container): read_image_version(container)
            for container in containers
            if not container.replacement
        }
        self._images = {name: current[name] for name in current.keys() - known_subjects}
        for (last_s,) in query("SELECT time FROM records ORDER BY id DESC LIMIT 1"):
            exit_times = {
                container.id: container.state.finished_ns / NANOS
                for container in containers
                if not container.state.pid
            }
            statement = "SELECT container, time FROM records WHERE number = 0 AND time > ?"
            recorded = set(query(statement, last_s - 60))
            return {key for key, exit_s in exit_times.items() - recorded if exit_s > last_s - 60}
        return set()

    def translate(self, notes: Sequence[EventNote]) -> list[FactEntry]:
        """Queue the events among the notes, and return the facts that the notes state.

        Skips the execs of health checks, and logs a note that fails. Drops the oldest queued events
        beyond a quarter of the size limit.
        """
        entries = []
        subjects = dict[str, str]()
        for note in notes:
            event = note.event
            container = note.container
            if event.action.startswith("exec_") and event.cause.reason == HEALTH_CHECK:
                continue
            try:
                if container and container.id not in subjects:
                    subjects[container.id] = find_subject(container)
                if event.number:
                    owner = event.attributes.get("container", event.actor_id)
                    subject = subjects.get(owner) or f"{event.type} events"
                    head = subject, event.time_ns / NANOS, self._event_number_base + event.number
                    body = msgspec.json.encode(_truncate_event(event))
                    self._events.append((*head, None, None, None, body, None))
                if entry := self._translator.translate(note):
                    entries.append(entry)
            except Exception:  # one bad note must not drop the others
                log.exception(fields("recorder.note_lost", action=event.action))
        with suppress(Unavailable):  # a destination in use is reported again
            store_destinations(self.store, notes)
        excess_bytes = sum(map(_measure_row, self._events)) - self._settings.max_bytes // 4
        while excess_bytes > 0:
            excess_bytes -= _measure_row(self._events.popleft())
        return entries

    def _swap_image(self, subject: str, image: ImageVersion) -> ImageVersion | None:
        """Queue the subject's new image for writing, and return its previous image.

        Returns None if it had none, or if the database is unavailable.
        """
        previous = self._images.get(subject)
        self._images[subject] = image
        with suppress(Unavailable), self.store.transaction() as connection:
            statement = "SELECT image FROM subjects WHERE name = ? AND image NOT NULL"
            for (body,) in () if previous else connection.execute(statement, (subject,)):
                previous = decode_row(body, ImageVersion)
        return previous

    def add(self, entry: FactEntry) -> None:
        """Queue a fact for the next `write`; a full queue drops its oldest fact."""
        self._facts.append(entry)

    def needs_write(self, state: Mapping[str, object]) -> bool:
        """Return whether there are unwritten rows, or `state` differs from the stored state."""
        return bool(self._facts or self._events or self._images) or state != self.store.saved_state

    def write(self, state: Mapping[str, object]) -> None:
        """Write the facts with the state, then the events, and enforce the size limit.

        With recording disabled, facts and events are discarded. A database error is not raised: it
        sets `failure`, and unwritten rows remain queued.
        """
        if not self._settings.keep_s:
            self._facts.clear()
            self._events.clear()
        images = [(name, msgspec.json.encode(image)) for name, image in self._images.items()]
        try:
            self.store.write(list(map(_make_row, self._facts)), images, state)
            self._facts.clear()
            self._images = {}
            while self._events:
                self._write_event_batch(state)
            self.failure = ""
            trimming.trim_to_limit(self.store, self._settings)
        except Unavailable as error:
            if not self.failure:
                log.warning(fields("recorder.not_written", why=error.message))
            self.failure = error.message

    def _write_event_batch(self, state: Mapping[str, object]) -> None:
        """Write the oldest events, up to a twentieth of the size limit; trim if more follow."""
        rows: list[Row] = []
        budget_bytes = self._settings.max_bytes // 20
        for row in self._events:
            rows.append(row)
            budget_bytes -= _measure_row(row)
            if budget_bytes < 0:
                break
        self.store.write(rows, (), state)
        for _ in rows:
            self._events.popleft()
        if self._events:
            trimming.trim_to_limit(self.store, self._settings)

    def delete_output(self, is_selected: Callable[[str], bool]) -> None:
        """Delete the log lines and health check output of the containers whose id `is_selected`.

        No trace remains in the database files. Raises Unavailable.
        """
        statement = "SELECT id, body FROM records WHERE number = 0 AND kind IN (?, ?, ?, ?, ?)"
        changes = []
        for key, body in self.store.query(statement, *QUOTING_KINDS):
            fact = decode_row(body, RecordedFact)
            if (
                fact
                and is_selected((fact.Problem or fact).ContainerId)
                and drop_quote(fact) != fact
            ):
                changes.append((msgspec.json.encode(drop_quote(fact)), key))
        with self.store.transaction() as connection:
            connection.executemany("UPDATE records SET body = ? WHERE id = ?", changes)
        self.store.delete_logs(is_selected)

    def add_samples(self, samples: Mapping[str, Sequence[int]]) -> None:
        """Store load samples and enforce the size limit, unless recording is disabled."""
        if samples and self._settings.keep_s:
            self.store.add_samples(time.time(), samples)
            trimming.trim_to_limit(self.store, self._settings)

    def expire(self, containers: Sequence[Container]) -> None:
        """Delete what is too old, at most every ten minutes; retain subjects with containers."""
        if (
            self._last_expiry_s is None
            or time.monotonic() - self._last_expiry_s > _EXPIRE_INTERVAL_S
        ):
            self._last_expiry_s = time.monotonic()
            trimming.expire(self.store, self._settings, time.time(), map(find_subject, containers))

    def read_events(
        self, after_id: int, span_ns: tuple[int, int], first_live_number: int
    ) -> tuple[int, list[EngineEvent]]:
        """Return the last row's id (0 at the end) and the next events of a time span.

        Reads up to 500 rows after `after_id`. This daemon's events from `first_live_number` on are
        omitted.
        """
        statement = """SELECT id, body FROM records WHERE id > ? AND time BETWEEN ? AND ?
            AND number != 0 AND NOT (number >= ? AND number < ?) ORDER BY id LIMIT ?"""
        times = span_ns[0] / NANOS - 1, span_ns[1] / NANOS + 1
        values = (
            after_id,
            *times,
            self._event_number_base + first_live_number,
            self._event_number_base + 10**9,
            _EVENT_PAGE_SIZE,
        )
        rows = self.store.query(statement, *values)
        events = [decode_row(body, EngineEvent) for _, body in rows]
        in_span = [event for event in events if event and span_ns[0] <= event.time_ns <= span_ns[1]]
        return rows[-1][0] if rows else 0, in_span


def _truncate_event(event: EngineEvent) -> EngineEvent:
    """Return the event with its action and its attributes each limited to 8,000 characters.

    Drops whole attributes, the longest third-party labels first.
    """
    attributes = event.attributes
    remaining = _MAX_EVENT_CHARACTERS
    size = sum(map(len, attributes)) + sum(map(len, attributes.values()))
    if size + len(event.action) <= remaining:
        return event

    def rank(key: str) -> tuple[bool, int]:
        is_third_party = "." in key and not key.startswith((COMPOSE_PREFIX, PREFIX))
        return is_third_party, len(key) + len(attributes[key])

    retained = {}
    for key in sorted(attributes, key=rank):
        size = len(key) + len(attributes[key])
        if size <= remaining:
            retained[key] = attributes[key]
            remaining -= size
    return replace(event, action=event.action[:_MAX_EVENT_CHARACTERS], attributes=retained)


def _measure_row(row: Row) -> int:
    """Estimate a row's size as its byte columns plus a fixed overhead."""
    return _ROW_OVERHEAD_BYTES + sum(len(value) for value in row if isinstance(value, bytes))


def _make_row(entry: FactEntry) -> Row:
    """Return a fact's database row, with event number 0 and zlib-compressed log lines."""
    fact = entry.fact
    compressed_lines = None
    if entry.lines is not None:
        lines = [RunLine(line.time, line.stream, line.log) for line in entry.lines]
        compressed_lines = zlib.compress(msgspec.json.encode(lines))
    head = fact.Subject, fact.Time, 0, fact.Kind, fact.ContainerId, fact.Container
    return *head, msgspec.json.encode(fact), compressed_lines
