"""GET /events: replay past events from `since`, then stream live events up to `until`.

Recent events come from memory, older ones from the recorder. `who=1` adds each event's cause.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing

import msgspec
from aiohttp import web

from sampan.engine.causes import ENGINE
from sampan.engine.events import EngineEvent, EventLog
from sampan.errors import InvalidArgument
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.restricted.redaction import redact_event
from sampan.server.routes import EngineRoute
from sampan.wire import recent
from sampan.wire.events import make_event_message
from sampan.wire.filters import Filters
from sampan.wire.versions import ApiVersion

_AT_ONCE = 64  # events in one write
_END = 2**63  # the latest possible time
_SEQUENCE = "application/json-seq"
_RECORD = b"\x1e"  # begins each object of a sequence (RFC 7464)
_KINDS = {  # with the API version that introduced each
    "application/jsonl": ApiVersion(1, 53),
    "application/x-ndjson": ApiVersion(1, 52),
    _SEQUENCE: ApiVersion(1, 52),
}
# Actions that carry a command or state after a colon; filters name them without it.
_PREFIXED = ("health_status", "exec_create", "exec_start")
# Filters that match a prefix of the actor's id or name, regardless of the event type.
_ACTORS = ("container", "volume", "network", "daemon", "plugin", "service", "node", "secret")

# Yields the recorded events of a time span that precede the given event number.
EventArchive = Callable[[tuple[int, int], int], AsyncIterator[list[EngineEvent]]]


class EventsRouter:
    """Serves GET /events. `archive` completes once the recorder is loaded."""

    def __init__(self, events: EventLog, archive: Awaitable[EventArchive] | None = None) -> None:
        self._events = events
        self._archive = archive
        self._encoded: dict[tuple[int, bool], tuple[EngineEvent, bytes]] = {}  # by the event's id

    def routes(self) -> list[EngineRoute]:
        return [EngineRoute("GET", "/events", self.send_events)]

    async def send_events(self, call: EngineCall) -> web.StreamResponse:
        since_ns = parse_moment_ns(call.text("since"))
        until_ns = parse_moment_ns(call.text("until"))
        if since_ns is not None and until_ns is not None and until_ns < since_ns:
            raise InvalidArgument("`since` time cannot be after `until` time")
        wanted = call.filters()
        kind = _choose_content_type(call)
        begin = _RECORD if kind == _SEQUENCE else b""
        repeats = call.answers < recent.SINCE

        async def send() -> AsyncIterator[bytes]:
            async with aclosing(self._follow(since_ns, until_ns)) as batches:
                async for batch in batches:
                    shown = map(redact_event, batch) if call.is_restricted else batch
                    matching = [event for event in shown if matches_filters(event, wanted)]
                    if matching and call.flag("who") and not call.is_restricted:
                        yield await asyncio.to_thread(_encode_with_causes, matching, begin, repeats)
                    elif matching:
                        yield b"".join(begin + self._encode(event, repeats) for event in matching)
                    if matching:
                        await call.connection.flush()  # don't buffer for a slow client

        with call.connection.holding_little():
            return await streams.send_bytes(call, send(), kind, at_once=True)

    def _encode(self, event: EngineEvent, repeats: bool) -> bytes:
        """Encode an event through a small cache, which all up-to-date clients share."""
        key = id(event), repeats
        if key not in self._encoded:
            if len(self._encoded) >= 2 * _AT_ONCE:
                self._encoded.clear()
            self._encoded[key] = event, encode(event, repeats=repeats)
        return self._encoded[key][1]

    async def _follow(
        self, since_ns: int | None, until_ns: int | None
    ) -> AsyncGenerator[list[EngineEvent], None]:
        """Yield events in batches: first from the history, then live ones."""
        # No await between subscribing and reading the history, so there is no gap or duplicate.
        with self._events.subscribe() as live:
            if since_ns is not None or until_ns is not None:
                past = self._events.list_history(since_ns or 0, until_ns)
                if self._archive and (number := self._events.find_gap(since_ns or 0)):
                    read = await asyncio.shield(self._archive)
                    async for batch in read((since_ns or 0, min(until_ns or _END, _END)), number):
                        yield batch
                for first in range(0, len(past), _AT_ONCE):
                    yield past[first : first + _AT_ONCE]
            while True:
                left_s = None if until_ns is None else (until_ns - gotime.now_ns()) / NANOS
                try:
                    async with asyncio.timeout(left_s):
                        batch = [await anext(live), *live.pop_queued(_AT_ONCE)]
                except (TimeoutError, StopAsyncIteration):
                    return
                yield [event for event in batch if until_ns is None or event.time_ns <= until_ns]
                if until_ns is not None and batch[-1].time_ns > until_ns:
                    return


def parse_moment_ns(text: str) -> int | None:
    """Parse a timestamp to Unix nanoseconds; None if empty. Raises InvalidArgument."""
    if not text:
        return None
    try:
        return gotime.parse_since_until_ns(text)
    except ValueError:
        raise InvalidArgument(f'strconv.ParseInt: parsing "{text}": invalid syntax') from None


def _choose_content_type(call: EngineCall) -> str:
    """Return the first offered content type that the client accepts, or plain JSON."""
    accepted = call.request.headers.get("Accept", "")
    offered = [kind for kind, since in _KINDS.items() if call.version >= since]
    return next((kind for kind in offered if kind in accepted), JSON)


def _encode_with_causes(events: list[EngineEvent], begin: bytes, repeats: bool) -> bytes:
    """Encode events with the field `who`, "" for the engine. May block on a user name lookup."""
    causes = ("" if event.cause.reason == ENGINE else event.cause.describe() for event in events)
    pairs = zip(events, causes, strict=True)
    return b"".join(begin + encode(event, repeats=repeats, who=who) for event, who in pairs)


def encode(event: EngineEvent, *, repeats: bool = True, **more: str) -> bytes:
    """Return an event as a JSON line; `legacy_fields` adds the fields removed in API 1.52."""
    message = make_event_message(
        kind=event.type,
        action=event.action,
        actor_id=event.actor_id,
        attributes=event.attributes,
        scope=event.scope,
        time_ns=event.time_ns,
        repeats=repeats,
    )
    return msgspec.json.encode(message | more) + b"\n"


def matches_filters(event: EngineEvent, wanted: Filters) -> bool:
    """Return whether an event passes the filters of GET /events."""
    return not wanted.values or (
        _matches_action(event.action, wanted)
        and wanted.match_exact("type", event.type)
        and wanted.match_exact("scope", event.scope)
        and all(_matches_actor(event, wanted, key) for key in _ACTORS)
        and _matches_image(event, wanted)
        and wanted.match_labels(event.attributes)
    )


def _matches_action(action: str, wanted: Filters) -> bool:
    if "event" not in wanted:
        return True
    return any(
        action == value or (value in _PREFIXED and action.startswith(value))
        for value in wanted.get("event")
    )


def _matches_actor(event: EngineEvent, wanted: Filters, key: str) -> bool:
    """Return whether the filter `key` is unset or has a prefix of the actor's id or name."""
    if key not in wanted:
        return True
    name = event.attributes.get("name", "")
    return any(
        event.actor_id.startswith(value) or name.startswith(value) for value in wanted.get(key)
    )


def _matches_image(event: EngineEvent, wanted: Filters) -> bool:
    if "image" not in wanted:
        return True
    name = event.attributes.get("image" if event.type == "container" else "name", "")
    known = {event.actor_id, name, _strip_tag(event.actor_id), _strip_tag(name)}
    return any(value in known for value in wanted.get("image"))


def _strip_tag(name: str) -> str:
    head, colon, tail = name.rpartition(":")
    return head if colon and "/" not in tail else name
