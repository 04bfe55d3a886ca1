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
from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdJson,
    EtcdRejected,
    encode_base64,
    select_prefix,
)

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 60.0
ALARM_CHECK_INTERVAL_S = 5.0
RETENTION_S = 600.0
SHARED_RETENTION_S = 3600.0
DEFAULT_QUOTA_BYTES = 2 << 30  # etcd's
QUOTA_METRIC = "etcd_server_quota_backend_bytes"
# Fractions of etcd's quota.
FULL_RATIO = 0.9
LOW_SPACE_RATIO = 0.75
EARLY_WARNING_RATIO = 0.5
DEFRAGMENT_TIMEOUT_S = 300.0
_COMPACTED = 11  # gRPC: out of range
_COUNT_ALL_KEYS: EtcdJson = {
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
    def used_ratio(self) -> float:
        """Return the used share of the quota, where 1.0 is all of it."""
        return self.used_bytes / self.quota_bytes

    @property
    def has_free_space(self) -> bool:
        """Return whether the database's file is small enough not to count as full."""
        return self.size_bytes < FULL_RATIO * self.quota_bytes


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
        self._client = clients[0]  # the first member that responded
        self._revision_history: deque[tuple[float, int]] = deque()  # (time, revision)
        self._defragmented: dict[str, int] = {}  # member -> revision when last defragmented

    async def run(self) -> None:
        """Call `maintain` every minute, or every 5 s during an alarm, until cancelled.

        Failures are only logged.
        """
        while True:
            try:
                alarmed = await self.maintain()
            except SampanError as error:  # no quorum, or permission denied
                log.debug(fields("store not looked after", reason=error.message))
                alarmed = False
            await asyncio.sleep(ALARM_CHECK_INTERVAL_S if alarmed else CHECK_INTERVAL_S)

    async def maintain(self) -> bool:
        """Compact, update `warnings` and clear alarms; return whether an alarm remains.

        Does nothing and returns False if no member responds. Raises EtcdUnavailable or
        EtcdRejected.
        """
        usages = [
            (client, space) for client in self._clients if (space := await _measure_space(client))
        ]
        if not usages:
            return False
        self._client = usages[0][0]
        fullest = max((space for _, space in usages), key=lambda space: space.used_ratio)
        alarms = await self._list_alarms()
        if alarms:
            self._set_warning(await self._clear_alarms(alarms, fullest.revision))
            return bool(self.warnings)
        if self._prefix:
            self._set_warning(await self._compact_if_due(fullest))
        else:
            self._set_warning(
                _format_filling_warning(fullest) if fullest.used_ratio > LOW_SPACE_RATIO else ""
            )
        return False

    def _set_warning(self, text: str) -> None:
        """Set the warning for `docker info`, and log it if it is new."""
        warnings = (f"WARNING: {text}",) if text else ()
        if text and warnings != self.warnings:
            log.warning(fields("store short of room", reason=text))
        self.warnings = warnings

    async def _list_alarms(self) -> list[EtcdJson]:
        """Return etcd's active NOSPACE alarms."""
        response = await self._client.call("/v3/maintenance/alarm", {"action": "GET"})
        return [alarm for alarm in response.get("alarms", []) if alarm.get("alarm") == "NOSPACE"]

    # --- routine compaction

    async def _compact_if_due(self, space: EtcdSpace) -> str:
        """Record the revision, and compact those past their retention; return a warning or "".

        A shared etcd is compacted only above `LOW_SPACE_RATIO`, and warns from
        `EARLY_WARNING_RATIO`; any other warns above `LOW_SPACE_RATIO`.
        """
        now = self._clock()
        self._revision_history.append((now, space.revision))
        shared = await self._is_shared()
        retention_s = SHARED_RETENTION_S if shared else RETENTION_S
        while (
            len(self._revision_history) > 1
            and self._revision_history[1][0] <= now - SHARED_RETENTION_S
        ):
            self._revision_history.popleft()
        expired = [
            revision for seen_at, revision in self._revision_history if seen_at <= now - retention_s
        ]
        if not shared or space.used_ratio > LOW_SPACE_RATIO:
            if expired:
                await self._compact(expired[-1])
            return _format_filling_warning(space) if space.used_ratio > LOW_SPACE_RATIO else ""
        return (
            _format_never_compacted_warning(space) if space.used_ratio > EARLY_WARNING_RATIO else ""
        )

    async def _is_shared(self) -> bool:
        """Return whether others have keys in this etcd; true if this user may not list them."""
        count_own_keys = _COUNT_ALL_KEYS | select_prefix(self._prefix)
        try:
            counts = [
                await self._client.call("/v3/kv/range", body)
                for body in (_COUNT_ALL_KEYS, count_own_keys)
            ]
        except EtcdRejected:
            return True
        return counts[0].get("count") != counts[1].get("count")

    async def _compact(self, revision: int) -> None:
        """Discard history before `revision`, unless it is already compacted."""
        try:
            await self._client.call("/v3/kv/compaction", {"revision": str(revision)})
        except EtcdRejected as error:
            if error.code != _COMPACTED:  # another manager, or etcd itself, was faster
                raise

    # --- alarm recovery

    async def _clear_alarms(self, alarms: Sequence[EtcdJson], revision: int) -> str:
        """Compact all history, defragment and disarm; return why an alarm remains, or "".

        Only full members are defragmented, and nothing is disarmed if one remains full. An
        unreachable embedded member keeps its alarm without being reported.
        """
        body: EtcdJson = {"revision": str(revision), "physical": True}
        with suppress(EtcdRejected):  # compacted already
            await self._client.call("/v3/kv/compaction", body, timeout_s=DEFRAGMENT_TIMEOUT_S)
        reached = set()
        for client in self._clients:  # sequentially: defragmentation blocks a member
            space = await _measure_space(client)
            if space is not None and not space.has_free_space and self._may_shrink(space):
                try:
                    await client.call("/v3/maintenance/defragment", timeout_s=DEFRAGMENT_TIMEOUT_S)
                except SampanError as error:  # requires an etcd administrator
                    return _format_not_allowed_warning(space, error)
                self._defragmented[space.member] = space.revision
                space = await _measure_space(client)
            if space is not None and not space.has_free_space:
                return _format_full_warning(space)
            if space is not None:
                reached.add(space.member)
        for alarm in alarms:
            # An unreachable external member raises its alarm again if it is still full.
            if self._prefix or alarm["memberID"] in reached:
                await self._client.call("/v3/maintenance/alarm", {**alarm, "action": "DEACTIVATE"})
                log.info(fields("store has room again", member=alarm["memberID"]))
        return ""

    def _may_shrink(self, space: EtcdSpace) -> bool:
        """Return whether defragmenting may help: not if full and unchanged since the last."""
        return (
            space.used_ratio < FULL_RATIO or self._defragmented.get(space.member) != space.revision
        )


async def _measure_space(client: EtcdClient) -> EtcdSpace | None:
    """Return a member's space, or None if it doesn't answer.

    The quota comes from its status, or else its metrics, or else is etcd's default.
    """
    try:
        response = await client.call("/v3/maintenance/status", timeout_s=2)
    except SampanError:
        return None
    quota = int(response.get("dbSizeQuota", 0)) or await client.read_metric(QUOTA_METRIC)
    size = int(response.get("dbSize", 0))
    return EtcdSpace(
        member=response["header"]["member_id"],
        revision=int(response["header"].get("revision", 0)),
        size_bytes=size,
        used_bytes=int(response.get("dbSizeInUse", size)),
        quota_bytes=int(quota) or DEFAULT_QUOTA_BYTES,
    )


def _format_usage(space: EtcdSpace) -> str:
    """Format the used space and the quota, like "1GiB of 2GiB"."""
    return f"{format_binary_size(space.used_bytes)} of {format_binary_size(space.quota_bytes)}"


def _format_full_warning(space: EtcdSpace) -> str:
    return (
        f"The swarm's store is full ({_format_usage(space)}) and accepts only removals: remove "
        "services, configs or secrets, or raise etcd's --quota-backend-bytes"
    )


def _format_not_allowed_warning(space: EtcdSpace, error: SampanError) -> str:
    """Return the warning for a full etcd that only its administrator may defragment."""
    return (
        f"The swarm's etcd is full ({format_binary_size(space.size_bytes)}) and accepts only "
        "removals. It has been compacted; its administrator must run `etcdctl defrag` and "
        f"`etcdctl alarm disarm` ({error.message})"
    )


def _format_filling_warning(space: EtcdSpace) -> str:
    return f"The swarm's store is filling up: {_format_usage(space)} are used"


def _format_never_compacted_warning(space: EtcdSpace) -> str:
    return (
        f"The external etcd of the swarm is filling up ({_format_usage(space)}), and is shared "
        "with other applications: enable compaction (--auto-compaction-retention)"
    )
