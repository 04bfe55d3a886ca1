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
from sampan.wire import newer_versions
from sampan.wire.events import make_event_message
from sampan.wire.filters import Filters
from sampan.wire.versions import ApiVersion

_BATCH_SIZE = 64  # events in one write
_MAX_TIME_NS = 2**63  # the latest possible time
_JSON_SEQ = "application/json-seq"
_RECORD_SEPARATOR = b"\x1e"  # begins each object of a sequence (RFC 7464)
_CONTENT_TYPES = {  # with the API version that introduced each
    "application/jsonl": ApiVersion(1, 53),
    "application/x-ndjson": ApiVersion(1, 52),
    _JSON_SEQ: ApiVersion(1, 52),
}
# Actions that carry a command or state after a colon; filters name them without it.
_PREFIX_ACTIONS = ("health_status", "exec_create", "exec_start")
# Filters that match a prefix of the actor's id or name, regardless of the event type.
_ACTOR_FILTERS = ("container", "volume", "network", "daemon", "plugin", "service", "node", "secret")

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
        """Stream the matching events, in a content type negotiated from `Accept`.

        A restricted socket gets redacted events, and no `who`. Before API 1.52, events have the
        legacy fields. Raises InvalidArgument for a malformed time, or if `since` is after `until`.
        """
        since_ns = parse_timestamp_ns(call.text("since"))
        until_ns = parse_timestamp_ns(call.text("until"))
        if since_ns is not None and until_ns is not None and until_ns < since_ns:
            raise InvalidArgument("`since` time cannot be after `until` time")
        filters = call.filters()
        content_type = _choose_content_type(call)
        prefix = _RECORD_SEPARATOR if content_type == _JSON_SEQ else b""
        legacy_fields = call.response_version < newer_versions.LEGACY_FIELDS_REMOVED_IN

        async def send() -> AsyncIterator[bytes]:
            async with aclosing(self._follow(since_ns, until_ns)) as batches:
                async for batch in batches:
                    visible = map(redact_event, batch) if call.is_restricted else batch
                    matching = [event for event in visible if matches_filters(event, filters)]
                    if matching and call.flag("who") and not call.is_restricted:
                        yield await asyncio.to_thread(
                            _encode_with_causes, matching, prefix, legacy_fields
                        )
                    elif matching:
                        yield b"".join(
                            prefix + self._encode(event, legacy_fields) for event in matching
                        )
                    if matching:
                        await call.connection.flush()  # don't buffer for a slow client

        with call.connection.minimizing_send_buffer():
            return await streams.send_bytes(call, send(), content_type, eager_headers=True)

    def _encode(self, event: EngineEvent, legacy_fields: bool) -> bytes:
        """Encode an event through a small cache, which all up-to-date clients share."""
        key = id(event), legacy_fields
        if key not in self._encoded:
            if len(self._encoded) >= 2 * _BATCH_SIZE:
                self._encoded.clear()
            self._encoded[key] = event, encode(event, legacy_fields=legacy_fields)
        return self._encoded[key][1]

    async def _follow(
        self, since_ns: int | None, until_ns: int | None
    ) -> AsyncGenerator[list[EngineEvent], None]:
        """Yield events in batches: first from the history, then live ones up to `until_ns`.

        Without `since_ns` and `until_ns`, no history is replayed. Events that are no longer in
        memory come from the recorder, once it is loaded. A batch may be empty. Ends when the event
        log closes.
        """
        # No await between subscribing and reading the history, so there is no gap or duplicate.
        with self._events.subscribe() as live:
            if since_ns is not None or until_ns is not None:
                past = self._events.list_history(since_ns or 0, until_ns)
                if self._archive and (before_number := self._events.find_gap(since_ns or 0)):
                    read_archive = await asyncio.shield(self._archive)
                    async for batch in read_archive(
                        (since_ns or 0, min(until_ns or _MAX_TIME_NS, _MAX_TIME_NS)), before_number
                    ):
                        yield batch
                for start in range(0, len(past), _BATCH_SIZE):
                    yield past[start : start + _BATCH_SIZE]
            while True:
                remaining_s = None if until_ns is None else (until_ns - gotime.now_ns()) / NANOS
                try:
                    async with asyncio.timeout(remaining_s):
                        batch = [await anext(live), *live.pop_queued(_BATCH_SIZE)]
                except (TimeoutError, StopAsyncIteration):
                    return
                yield [event for event in batch if until_ns is None or event.time_ns <= until_ns]
                if until_ns is not None and batch[-1].time_ns > until_ns:
                    return


def parse_timestamp_ns(text: str) -> int | None:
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
    offered = [
        content_type for content_type, since in _CONTENT_TYPES.items() if call.version >= since
    ]
    return next((content_type for content_type in offered if content_type in accepted), JSON)


def _encode_with_causes(events: list[EngineEvent], prefix: bytes, legacy_fields: bool) -> bytes:
    """Encode events with the field `who`, "" for the engine. May block on a user name lookup."""
    causes = ("" if event.cause.reason == ENGINE else event.cause.describe() for event in events)
    pairs = zip(events, causes, strict=True)
    return b"".join(
        prefix + encode(event, legacy_fields=legacy_fields, who=who) for event, who in pairs
    )


def encode(event: EngineEvent, *, legacy_fields: bool = True, **extra_fields: str) -> bytes:
    """Return an event as a JSON line; `legacy_fields` adds the fields removed in API 1.52."""
    message = make_event_message(
        kind=event.type,
        action=event.action,
        actor_id=event.actor_id,
        attributes=event.attributes,
        scope=event.scope,
        time_ns=event.time_ns,
        legacy_fields=legacy_fields,
    )
    return msgspec.json.encode(message | extra_fields) + b"\n"


def matches_filters(event: EngineEvent, filters: Filters) -> bool:
    """Return whether an event passes the filters of GET /events."""
    return not filters.values or (
        _matches_action(event.action, filters)
        and filters.match_exact("type", event.type)
        and filters.match_exact("scope", event.scope)
        and all(_matches_actor(event, filters, key) for key in _ACTOR_FILTERS)
        and _matches_image(event, filters)
        and filters.match_labels(event.attributes)
    )


def _matches_action(action: str, filters: Filters) -> bool:
    """Return whether the `event` filter is unset or names the action.

    `health_status`, `exec_create` and `exec_start` match as prefixes.
    """
    if "event" not in filters:
        return True
    return any(
        action == value or (value in _PREFIX_ACTIONS and action.startswith(value))
        for value in filters.get("event")
    )


def _matches_actor(event: EngineEvent, filters: Filters, key: str) -> bool:
    """Return whether the filter `key` is unset or has a prefix of the actor's id or name."""
    if key not in filters:
        return True
    name = event.attributes.get("name", "")
    return any(
        event.actor_id.startswith(value) or name.startswith(value) for value in filters.get(key)
    )


def _matches_image(event: EngineEvent, filters: Filters) -> bool:
    """Return whether the `image` filter is unset or names the actor's id or image.

    The image is a container's `image` attribute, or else `name`. The filter may omit the tag.
    """
    if "image" not in filters:
        return True
    name = event.attributes.get("image" if event.type == "container" else "name", "")
    candidates = {event.actor_id, name, _strip_tag(event.actor_id), _strip_tag(name)}
    return any(value in candidates for value in filters.get("image"))


def _strip_tag(name: str) -> str:
    """Remove a trailing `:tag`, but not a registry's port."""
    head, colon, tail = name.rpartition(":")
    return head if colon and "/" not in tail else name
