"""Store the destinations of containers, and remember the blocks that may explain a failure."""

from collections.abc import Sequence

from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.events import EngineEvent, EventNote
from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.recorder.store import RecorderStore, Row
from sampan.wire.containers import parse_container_mode
from sampan.wire.extensions.egress import BLOCKED, format_destination
from sampan.wire.recorder.records import EvidenceNote, RecordedFact

SEEN = "egress_seen"  # the action of a note
MAX_PER_SUBJECT = 500
_MAX_ROWS = 20_000
_MAX_CONTAINERS = 1000
# A destination is reported once a minute, so a failure may follow its report by more than that.
_MAX_BLOCK_AGE_S = 180
_FAILURE_KINDS = frozenset({*facts.CRASH_KINDS, facts.UNHEALTHY, facts.UPDATE_FAILED})
_TRIM_SUBJECT = """DELETE FROM egress WHERE rowid IN
    (SELECT rowid FROM egress WHERE subject = ? ORDER BY last DESC LIMIT -1 OFFSET ?)"""
_TRIM_ALL = """DELETE FROM egress WHERE rowid <=
    (SELECT rowid FROM egress ORDER BY rowid DESC LIMIT 1 OFFSET ?)"""


def store_destinations(store: RecorderStore, notes: Sequence[EventNote]) -> None:
    """Store the destinations among the notes, and drop the oldest. Raises Unavailable."""
    rows: list[Row] = []
    for note in notes:
        if note.container and note.event.action == SEEN:
            seen = note.event.attributes
            key = (facts.find_subject(note.container), seen["destination"], int(seen["port"]))
            rows.append((*key, seen["status"], note.event.time_ns / NANOS))
    if not rows:
        return
    with store.transaction() as connection:
        connection.executemany("INSERT OR REPLACE INTO egress VALUES (?, ?, ?, ?, ?)", rows)
        connection.executemany(_TRIM_SUBJECT, {(row[0], MAX_PER_SUBJECT) for row in rows})
        connection.execute(_TRIM_ALL, (_MAX_ROWS,))


class RecentBlocks:
    """The latest blocked destination of each container."""

    def __init__(self) -> None:
        self._blocks: dict[str, EngineEvent] = {}

    def track(self, event: EngineEvent) -> None:
        if event.action == SEEN and event.attributes["status"] == BLOCKED:
            self._blocks.pop(event.actor_id, None)
            self._blocks[event.actor_id] = event
            if len(self._blocks) > _MAX_CONTAINERS:
                del self._blocks[next(iter(self._blocks))]

    def annotate(self, fact: RecordedFact, container: Container) -> RecordedFact:
        """Return a failure with a note about the block that preceded it; else the same fact."""
        network_owner = parse_container_mode(container.host.NetworkMode)
        block = self._blocks.get(network_owner or fact.ContainerId)
        if block is None or fact.Kind not in _FAILURE_KINDS:
            return fact
        age_s = max(fact.Time - block.time_ns / NANOS, 0)
        if age_s > _MAX_BLOCK_AGE_S:
            return fact
        host = block.attributes["destination"]
        destination = format_destination(host, int(block.attributes["port"]))
        command = facts.make_command("egress", fact.Subject)
        text = f"its egress allowlist blocked {destination} {age_s:.0f} s earlier. See: `{command}`"
        return replace(fact, Notes=(EvidenceNote("egress", text, destination), *fact.Notes))
