"""The engine's event log: the last events in memory, and a live stream of new ones.

Events are facts about committed changes: whoever changes something publishes after its commit
point. Types, actions and attributes are those of the Engine API (events since API 1.22).
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from msgspec import Struct, field

from sampan.lib.concurrency.broadcast import Broadcaster, Subscription
from sampan.lib.go import gotime

KEPT = 1024  # dockerd keeps 256; clients ask with `since` for at least those


class EngineEvent(Struct, frozen=True):
    """`type` container|image|volume|network|daemon|builder; `attributes` as the API names them."""

    type: str
    action: str
    actor_id: str
    attributes: Mapping[str, str] = field(default_factory=dict)
    scope: str = "local"
    time_ns: int = field(default_factory=gotime.now_ns)


class EventLog:
    """Publishing never blocks; a reader that is too slow loses the oldest events."""

    def __init__(self, *, kept: int = KEPT) -> None:
        self._history: deque[EngineEvent] = deque(maxlen=kept)
        self._live: Broadcaster[EngineEvent] = Broadcaster()
        self.published = 0
        self.is_closed = False
        self.observers: list[Callable[[EngineEvent], None]] = []  # the engine's own; lose nothing
        self.hidden: set[str] = set()  # containers whose events are dropped

    def publish(
        self,
        kind: str,
        action: str,
        actor_id: str,
        attributes: Mapping[str, str] | None = None,
        *,
        scope: str = "local",
        time_ns: int = 0,
    ) -> None:
        """Record an event and pass it to all readers; `time_ns` 0 means now."""
        if self.hidden and self.hidden & {actor_id, (attributes or {}).get("container")}:
            return
        moment = time_ns or gotime.now_ns()
        event = EngineEvent(kind, action, actor_id, dict(attributes or {}), scope, moment)
        self._history.append(event)
        self.published += 1
        self._live.publish(event)
        for observer in self.observers:
            observer(event)

    @property
    def listeners(self) -> int:
        """Return the number of current subscribers."""
        return len(self._live)

    def history(self, since_ns: int, until_ns: int | None = None) -> list[EngineEvent]:
        return [
            event
            for event in self._history
            if event.time_ns >= since_ns and (until_ns is None or event.time_ns <= until_ns)
        ]

    @contextmanager
    def subscribe(self) -> Iterator[Subscription[EngineEvent]]:
        with self._live.subscribe() as subscription:
            yield subscription

    def close(self) -> None:
        """End all live streams (at daemon shutdown)."""
        self.is_closed = True
        self._live.close()
