"""Keeps etcd below its space quota.

etcd retains old revisions until compacted. At its quota, it raises an alarm and rejects writes
until it is compacted, defragmented and disarmed. Every manager does this, even without a leader.
The built-in etcd compacts automatically, so only its alarm is handled. An external etcd is
compacted periodically if it holds only Sampan's keys.

Compaction affects all keys, and other applications may read or watch old revisions. A shared etcd
is therefore compacted only when space is scarce, retaining the last hour. Every step is idempotent
and safe for concurrent managers.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec import Struct

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.lib.units import format_binary_size
from sampan.swarm.etcd.client import Answer, EtcdClient, EtcdRefused, encode_base64, select_prefix

log = logging.getLogger(__name__)

PERIOD_S = 60.0
ALARMED_S = 5.0
KEPT_S = 600.0
KEPT_FOR_OTHERS_S = 3600.0
DEFAULT_QUOTA_BYTES = 2 << 30  # etcd's
QUOTA_METRIC = "etcd_server_quota_backend_bytes"
FULL, SCARCE, EARLY = 0.9, 0.75, 0.5  # of the quota
DEFRAGMENTING_S = 300.0
_COMPACTED = 11  # gRPC: out of range
_WHOLE: Answer = {
    "key": encode_base64(b"\0"),
    "range_end": encode_base64(b"\0"),
    "count_only": True,
}


class EtcdSpace(Struct, frozen=True):
    """The disk usage of one member.

    `used_bytes` is what compaction leaves, and lags by one write. `size_bytes` counts toward the
    quota and shrinks only by defragmentation.
    """

    member: str
    revision: int
    size_bytes: int
    used_bytes: int
    quota_bytes: int

    @property
    def used(self) -> float:
        """Return the used share of the quota, where 1.0 is all of it."""
        return self.used_bytes / self.quota_bytes

    @property
    def fits(self) -> bool:
        """Return whether the database's file is small enough not to count as full."""
        return self.size_bytes < FULL * self.quota_bytes


class EtcdMaintenance:
    """Keeps etcd below its quota.

    `clients` has one client per member; the caller closes them. `prefix` is the swarm's prefix in
    an external etcd, or "" for the embedded one.
    """

    def __init__(
        self,
        clients: Sequence[EtcdClient],
        prefix: str = "",
        clock: Callable[[], float] = lambda: asyncio.get_running_loop().time(),
    ) -> None:
        self.warnings: tuple[str, ...] = ()
        self._clients = clients
        self._prefix = prefix
        self._clock = clock
        self._first = clients[0]  # the first member that responded
        self._seen: deque[tuple[float, int]] = deque()  # (time, revision)
        self._defragmented: dict[str, int] = {}  # member -> revision when last defragmented

    async def run(self) -> None:
        """Call `maintain` periodically, until cancelled."""
        while True:
            try:
                alarmed = await self.look()
            except SampanError as error:  # no quorum, or permission denied
                log.debug(fields("store not looked after", reason=error.message))
                alarmed = False
            await asyncio.sleep(ALARMED_S if alarmed else PERIOD_S)

    async def look(self) -> bool:
        """Compact, update `warnings` and clear alarms; return whether an alarm remains.

        Raises EtcdSilent or EtcdRefused.
        """
        usages = [
            (client, room) for client in self._clients if (room := await _measure_space(client))
        ]
        if not usages:
            return False
        self._first = usages[0][0]
        fullest = max((room for _, room in usages), key=lambda room: room.used)
        alarms = await self._list_alarms()
        if alarms:
            self._warn(await self._end_alarms(alarms, fullest.revision))
            return bool(self.warnings)
        if self._prefix:
            self._warn(await self._compact_in_time(fullest))
        else:
            self._warn(_format_filling_warning(fullest) if fullest.used > SCARCE else "")
        return False

    def _warn(self, text: str) -> None:
        """Set the warning for `docker info`, and log it if it is new."""
        warnings = (f"WARNING: {text}",) if text else ()
        if text and warnings != self.warnings:
            log.warning(fields("store short of room", reason=text))
        self.warnings = warnings

    async def _list_alarms(self) -> list[Answer]:
        """Return etcd's active NOSPACE alarms."""
        answer = await self._first.call("/v3/maintenance/alarm", {"action": "GET"})
        return [alarm for alarm in answer.get("alarms", []) if alarm.get("alarm") == "NOSPACE"]

    # --- routine compaction

    async def _compact_in_time(self, room: EtcdSpace) -> str:
        """Compact an external etcd's old revisions where that is safe; return a warning or ""."""
        now = self._clock()
        self._seen.append((now, room.revision))
        shared = await self._is_shared()
        kept_s = KEPT_FOR_OTHERS_S if shared else KEPT_S
        while len(self._seen) > 1 and self._seen[1][0] <= now - KEPT_FOR_OTHERS_S:
            self._seen.popleft()
        old = [revision for when, revision in self._seen if when <= now - kept_s]
        if not shared or room.used > SCARCE:
            if old:
                await self._compact(old[-1])
            return _format_filling_warning(room) if room.used > SCARCE else ""
        return _format_never_compacted_warning(room) if room.used > EARLY else ""

    async def _is_shared(self) -> bool:
        """Return whether others have keys in this etcd; true if this user may not list them."""
        own = _WHOLE | select_prefix(self._prefix)
        try:
            counts = [await self._first.call("/v3/kv/range", body) for body in (_WHOLE, own)]
        except EtcdRefused:
            return True
        return counts[0].get("count") != counts[1].get("count")

    async def _compact(self, revision: int) -> None:
        """Discard history before `revision`, unless it is already compacted."""
        try:
            await self._first.call("/v3/kv/compaction", {"revision": str(revision)})
        except EtcdRefused as error:
            if error.code != _COMPACTED:  # another manager, or etcd itself, was faster
                raise

    # --- alarm recovery

    async def _end_alarms(self, alarms: Sequence[Answer], revision: int) -> str:
        """Compact all history, defragment and disarm; return why an alarm remains, or ""."""
        body: Answer = {"revision": str(revision), "physical": True}
        with suppress(EtcdRefused):  # compacted already
            await self._first.call("/v3/kv/compaction", body, timeout_s=DEFRAGMENTING_S)
        reached = set()
        for client in self._clients:  # sequentially: defragmentation blocks a member
            room = await _measure_space(client)
            if room is not None and not room.fits and self._may_shrink(room):
                try:
                    await client.call("/v3/maintenance/defragment", timeout_s=DEFRAGMENTING_S)
                except SampanError as error:  # requires an etcd administrator
                    return _format_not_allowed_warning(room, error)
                self._defragmented[room.member] = room.revision
                room = await _measure_space(client)
            if room is not None and not room.fits:
                return _format_full_warning(room)
            if room is not None:
                reached.add(room.member)
        for alarm in alarms:
            # An unreachable external member raises its alarm again if it is still full.
            if self._prefix or alarm["memberID"] in reached:
                await self._first.call("/v3/maintenance/alarm", {**alarm, "action": "DEACTIVATE"})
                log.info(fields("store has room again", member=alarm["memberID"]))
        return ""

    def _may_shrink(self, room: EtcdSpace) -> bool:
        """Return whether defragmenting may help: not if full and unchanged since the last."""
        return room.used < FULL or self._defragmented.get(room.member) != room.revision


async def _measure_space(client: EtcdClient) -> EtcdSpace | None:
    """Return a member's space, or None if it doesn't answer."""
    try:
        answer = await client.call("/v3/maintenance/status", timeout_s=2)
    except SampanError:
        return None
    quota = int(answer.get("dbSizeQuota", 0)) or await client.read_metric(QUOTA_METRIC)
    size = int(answer.get("dbSize", 0))
    return EtcdSpace(
        member=answer["header"]["member_id"],
        revision=int(answer["header"].get("revision", 0)),
        size_bytes=size,
        used_bytes=int(answer.get("dbSizeInUse", size)),
        quota_bytes=int(quota) or DEFAULT_QUOTA_BYTES,
    )


def _format_share(room: EtcdSpace) -> str:
    """Format the used space and the quota, like "1GiB of 2GiB"."""
    return f"{format_binary_size(room.used_bytes)} of {format_binary_size(room.quota_bytes)}"


def _format_full_warning(room: EtcdSpace) -> str:
    return (
        f"The swarm's store is full ({_format_share(room)}) and accepts only removals: remove "
        "services, configs or secrets, or raise etcd's --quota-backend-bytes"
    )


def _format_not_allowed_warning(room: EtcdSpace, error: SampanError) -> str:
    """Return the warning for a full etcd that only its administrator may defragment."""
    return (
        f"The swarm's etcd is full ({format_binary_size(room.size_bytes)}) and accepts only removals. It "
        "has been compacted; its administrator must run `etcdctl defrag` and `etcdctl alarm "
        f"disarm` ({error.message})"
    )


def _format_filling_warning(room: EtcdSpace) -> str:
    return f"The swarm's store is filling up: {_format_share(room)} are used"


def _format_never_compacted_warning(room: EtcdSpace) -> str:
    return (
        f"The external etcd of the swarm is filling up ({_format_share(room)}), and is shared "
        "with other applications: enable compaction (--auto-compaction-retention)"
    )
