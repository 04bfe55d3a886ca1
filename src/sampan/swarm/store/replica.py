"""The in-memory replica of etcd's objects: loaded once, then updated by a watch.

    load     all keys, at one revision
    watch    from the revision after it; each revision becomes one commit
    lost     (connection gone, history compacted, etcd restored from an older state)
             watch again from the next revision, or load again and publish the changes as one commit

The load reads from the local member without a quorum, so it is consistent but may be stale. With an
external etcd (`is_local_member` is false), it is a quorum read, because another endpoint may be
behind the replica. Values that cannot be decrypted are logged and skipped.
"""

import asyncio
import logging
from collections.abc import Iterable
from itertools import groupby

from msgspec.structs import replace

from sampan.lib.log import fields
from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdJson,
    EtcdRejected,
    EtcdUnavailable,
    decode_base64,
    encode_base64,
    select_prefix,
)
from sampan.swarm.model import KINDS, Object
from sampan.swarm.store.encryption import NewerRecord, ObjectCipher, UndecryptableRecord
from sampan.swarm.store.interface import StoreAction, StoreCommit, StoreEvent
from sampan.swarm.store.tables import Tables
from sampan.swarm.store.watch import Watchers

log = logging.getLogger(__name__)

PREFIX = "/sampan/v1/"
PAGE_SIZE = 2000
RECONNECT_DELAY_S = 0.1
_KINDS = {kind.KIND for kind in KINDS}


def make_key(item: Object, prefix: str = PREFIX) -> str:
    """Return the object's etcd key: `<prefix><kind>/<id>`."""
    return f"{prefix}{item.KIND}/{item.id}"


class Replica:
    """A copy of etcd's objects, kept current while its owner runs `run`."""

    def __init__(
        self,
        client: EtcdClient,
        cipher: ObjectCipher,
        watchers: Watchers,
        prefix: str = PREFIX,
        *,
        is_local_member: bool = True,
    ) -> None:
        self.tables = Tables()
        self._client = client
        self._cipher = cipher
        self._watchers = watchers
        self._revision_changed = asyncio.Event()
        self._must_load = True
        self._prefix = prefix
        self._is_local_member = is_local_member

    async def run(self) -> None:
        """Watch etcd, and reload or reconnect as needed, until cancelled.

        Logs EtcdUnavailable and EtcdRejected at debug level, and retries after 0.1 s.
        """
        while True:
            try:
                if self._must_load:
                    await self.load()
                await self._watch()
            except (EtcdUnavailable, EtcdRejected) as error:
                log.debug(fields("store watch interrupted", reason=error.message))
            await asyncio.sleep(RECONNECT_DELAY_S)

    async def wait_for_revision(self, revision: int) -> None:
        """Wait until the tables have this revision."""
        while self.tables.revision < revision:
            await self._revision_changed.wait()

    async def load(self) -> None:
        """Load all objects at one revision, and publish the differences as one commit.

        Raises EtcdUnavailable and EtcdRejected, and NewerRecord in the first load.
        """
        objects: dict[tuple[str, str], Object] = {}
        revision = 0
        start = self._prefix
        while True:
            response = await self._read_page(start, revision)
            revision = revision or int(response["header"]["revision"])
            values = response.get("kvs", [])
            for value in values:
                item = self._decode_object(value)
                if item is not None:
                    objects[item.KIND, item.id] = item
            if not response.get("more"):
                break
            start = decode_base64(values[-1]["key"]).decode() + "\0"
        self._must_load = False
        self._publish(revision, self._replace_all(objects))

    async def _read_page(self, start: str, revision: int) -> EtcdJson:
        """Return etcd's range response for up to PAGE_SIZE keys from `start`.

        Revision 0 reads the latest state. Only an external etcd gets a quorum read.
        """
        return await self._client.call(
            "/v3/kv/range",
            {
                **select_prefix(self._prefix),
                "key": encode_base64(start),
                "limit": str(PAGE_SIZE),
                "revision": str(revision),
                "serializable": self._is_local_member,
            },
            timeout_s=10,
        )

    def _replace_all(self, objects: dict[tuple[str, str], Object]) -> list[StoreEvent]:
        """Make the tables equal to `objects`, and return the changes as events."""
        events = []
        for old in list(self.tables.iter_objects()):
            if (old.KIND, old.id) not in objects:
                self.tables.drop(old.KIND, old.id)
                events.append(StoreEvent(StoreAction.REMOVED, old, old))
        for item in objects.values():
            existing = self.tables.find(type(item), item.id)
            if existing is None or existing.version != item.version:
                self.tables.put(item)
                action = StoreAction.CREATED if existing is None else StoreAction.UPDATED
                events.append(StoreEvent(action, item, existing))
        return events

    async def _watch(self) -> None:
        """Apply watch events until the stream ends or a full reload becomes necessary."""
        creation = select_prefix(self._prefix) | {"start_revision": str(self.tables.revision + 1)}
        async with self._client.stream("/v3/watch", {"create_request": creation}) as responses:
            async for response in responses:
                if response.get("canceled") or (
                    response.get("created") and self._is_older(response)
                ):
                    self._must_load = True
                    return
                self._apply_events(response.get("events", []))

    def _is_older(self, response: EtcdJson) -> bool:
        """Return whether etcd was restored to a revision before the replica's."""
        return int(response["header"].get("revision", 0)) < self.tables.revision

    def _apply_events(self, events: Iterable[EtcdJson]) -> None:
        """Apply a watch's events to the tables, publishing one commit for each new revision."""
        for revision, group in groupby(events, key=lambda event: int(event["kv"]["mod_revision"])):
            if revision > self.tables.revision:
                self._publish(
                    revision,
                    [store_event for event in group for store_event in self._apply_event(event)],
                )

    def _apply_event(self, event: EtcdJson) -> list[StoreEvent]:
        """Apply one etcd event to the tables, and return its store event in a list.

        Returns [] for a key that is not an object's, an unreadable record, or the deletion of an
        unknown object.
        """
        value = event["kv"]
        if event.get("type") == "DELETE":
            kind, identifier = self._split_key(decode_base64(value["key"]).decode())
            old = self.tables.drop(kind, identifier) if kind in _KINDS else None
            return [] if old is None else [StoreEvent(StoreAction.REMOVED, old, old)]
        item = self._decode_object(value)
        if item is None:
            return []
        old = self.tables.put(item)
        return [StoreEvent(StoreAction.CREATED if old is None else StoreAction.UPDATED, item, old)]

    def _decode_object(self, value: EtcdJson) -> Object | None:
        """Decrypt an etcd key-value into an object; return None for other or unreadable keys.

        Sets both versions from etcd's revisions. Logs an unreadable record, but raises NewerRecord
        during the first load.
        """
        key = decode_base64(value["key"]).decode()
        kind, _ = self._split_key(key)
        if kind not in _KINDS:
            return None  # name keys and idempotency keys
        try:
            stored = decode_base64(value["value"])
            item = self._cipher.decrypt(key, kind, stored, int(value["mod_revision"]))
            return replace(item, first_version=int(value["create_revision"]))
        except (UndecryptableRecord, NewerRecord) as error:
            # A manager that started without the object would remove its tasks. A running manager
            # must continue to follow the other changes.
            if isinstance(error, NewerRecord) and not self.tables.revision:
                raise
            log.error(fields("record unreadable", key=key, reason=error.message))
            return None

    def _publish(self, revision: int, events: list[StoreEvent]) -> None:
        """Set the tables' revision, notify watchers of any events, and wake revision waiters."""
        self.tables.revision = revision
        if events:
            self._watchers.publish(StoreCommit(revision, tuple(events)))
        changed, self._revision_changed = self._revision_changed, asyncio.Event()
        changed.set()

    def _split_key(self, key: str) -> tuple[str, str]:
        """Split an etcd key into the object's kind and id."""
        kind, _, identifier = key.removeprefix(self._prefix).partition("/")
        return kind, identifier
