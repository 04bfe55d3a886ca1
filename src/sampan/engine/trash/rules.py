"""The entries of the trash, its limits, and the decisions that follow from them. No I/O."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

import msgspec

from sampan.engine.containers.kinds import choose_kind
from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.units import NANOS, parse_size_bytes
from sampan.wire.extensions.label_values import normalize_duration
from sampan.wire.extensions.labels import TRASH, read_labels

CONTAINER = "container"
VOLUME = "volume"
NETWORK = "network"
MAX_ENTRIES_PER_KIND = 1000  # each entry slows the daemon's startup slightly
REPLACED_CLIENT = "replaced"  # the client of objects displaced by a restore; `undo` skips them

_LOCAL_GAP_NS = 120 * NANOS  # `compose down` waits for containers between its removals
_REMOTE_GAP_NS = 15 * NANOS
_BURST_GAP_NS = 2 * NANOS
_MIN_RESERVE_BYTES = 256 << 20
_MAX_RESERVE_BYTES = 5 << 30

_client: ContextVar[str] = ContextVar("client", default="")


class TrashEntry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One removed object. `id` is that of the container or network, and random for a volume."""

    id: str
    kind: str
    name: str
    created_ns: int
    removed_ns: int
    client: str  # `pid:N` on a unix socket, else an address
    images: tuple[str, ...] = ()
    anonymous: bool = False


class TrashLimits(msgspec.Struct, frozen=True):
    keep_ns: int
    max_share: float = 0.0  # of the disk
    max_bytes: int = 0

    def compute_max_bytes(self, disk_bytes: int) -> int:
        """Return the fixed size limit if there is one, else the share of the disk."""
        return self.max_bytes or int(disk_bytes * self.max_share)


def parse_limits(setting: Mapping[str, str]) -> TrashLimits:
    """Parse the daemon's setting `trash`: `keep` (default 72h) and `max` (default 10%).

    `max` is a size or a share of the disk. Raises InvalidArgument.
    """
    for key in setting.keys() - {"keep", "max"}:
        raise InvalidArgument(f"trash has no setting {key}: use keep or max")
    keep = setting.get("keep", "72h")
    maximum = setting.get("max", "10%")
    try:
        keep_ns = parse_duration_ns(normalize_duration(keep))
        if maximum.endswith("%"):
            limits = TrashLimits(keep_ns, max_share=float(maximum[:-1]) / 100)
        else:
            limits = TrashLimits(keep_ns, max_bytes=parse_size_bytes(maximum))
    except ValueError:
        limits = None
    if limits is None or limits.keep_ns < 0 or not (0 < limits.max_share <= 1 or limits.max_bytes):
        raise InvalidArgument(
            f"invalid trash setting keep={keep}, max={maximum}",
            hint="keep is a duration such as 72h, or 0 to disable the trash; max is a size "
            "such as 10% or 20g",
        )
    return limits


@contextmanager
def removing_for(client: str) -> Iterator[None]:
    """Send the block's removals to the trash, attributed to `client`. Other removals are final."""
    token = _client.set(client)
    try:
        yield
    finally:
        _client.reset(token)


def find_client(labels: Mapping[str, str]) -> str:
    """Return the client that removes an object with these labels; "" if the removal is final."""
    is_final = read_labels(labels).get(TRASH) == "false" or not choose_kind(labels).is_trashed
    return "" if is_final else _client.get()


def list_last_command(entries: Sequence[TrashEntry]) -> list[TrashEntry]:
    """Return the newest entry, and those that its client removed before without a long gap.

    The gap is two minutes for a local client, else 15 s. Objects displaced by a restore are
    skipped. `entries` are sorted, oldest first; so is the result.
    """
    entries = [entry for entry in entries if entry.client != REPLACED_CLIENT]
    last_entries = list(entries[-1:])
    for entry in reversed(entries[:-1]):
        gap_ns = _LOCAL_GAP_NS if last_entries[0].client.startswith("pid:") else _REMOTE_GAP_NS
        if last_entries[-1].removed_ns - entry.removed_ns > gap_ns:
            break
        if entry.client == last_entries[0].client:
            last_entries.append(entry)
    return last_entries[::-1]


def list_last_burst(entries: Sequence[TrashEntry]) -> list[TrashEntry]:
    """Return the last command's entries that were removed in one burst, newest first.

    This bounds the command of a long-lived client that pauses or creates objects between removals.
    """
    burst: list[TrashEntry] = []
    since_ns = 0
    for entry in reversed(list_last_command(entries)):
        if burst and entry.removed_ns < max(since_ns, burst[-1].removed_ns - _BURST_GAP_NS):
            break
        burst.append(entry)
        since_ns = max(since_ns, entry.created_ns)
    return burst


def list_evictable(
    entries: Sequence[TrashEntry],
    sizes: Mapping[str, int],
    images: Mapping[str, Mapping[str, int]],
    *,
    since_ns: int,
    max_bytes: int,
) -> list[TrashEntry]:
    """Return the entries that were removed before `since_ns`, or that exceed the limits.

    The result is newest first, and the oldest entries are evicted first. The limits are `max_bytes`
    and `MAX_ENTRIES_PER_KIND`. `sizes` are the entries' own sizes, and `images` the sizes of their
    pruned images' parts. An entry isn't evicted for its own size if it is in the last burst or
    alone exceeds `max_bytes`.
    """
    protected = {entry.id for entry in list_last_burst(entries)}
    counts: Counter[tuple[str, bool]] = Counter()
    evictable = []
    counted = set[str]()
    total_bytes = 0
    for entry in reversed(entries):
        size_bytes = sizes.get(entry.id, 0)
        parts = images.get(entry.id, {})
        if size_bytes > max_bytes - (total_bytes if entry.id in protected else 0):
            size_bytes = 0
        size_bytes += sum(parts[part] for part in parts.keys() - counted)
        counts[entry.kind, entry.anonymous] += 1
        is_over = counts[entry.kind, entry.anonymous] > MAX_ENTRIES_PER_KIND
        if is_over or entry.removed_ns < since_ns or 0 < size_bytes > max_bytes - total_bytes:
            evictable.append(entry)
        else:
            total_bytes += size_bytes
            counted.update(parts)
    return evictable


def compute_reserve_bytes(disk_bytes: int) -> int:
    """Return the free space below which the trash keeps nothing: 5%, from 256 MiB to 5 GiB."""
    return min(max(disk_bytes // 20, _MIN_RESERVE_BYTES), _MAX_RESERVE_BYTES)
