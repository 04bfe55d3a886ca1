"""Build cache prune options, from a request or from the daemon configuration."""

from msgspec import Struct, field

from sampan.wire.filters import Filters


class CachePruneOptions(Struct, frozen=True, kw_only=True):
    """Selects the cache records to prune, with BuildKit's size limits.

    The cache shrinks to `max_used_bytes`, or until the disk has `min_free_bytes` free, but not
    below `reserved_bytes`. If all three are 0, every matching record is removed.
    """

    everything: bool = False  # shared records too
    filters: Filters = field(default_factory=Filters)
    unused_for_ns: int = 0
    reserved_bytes: int = 0
    max_used_bytes: int = 0
    min_free_bytes: int = 0

    @property
    def has_size_limits(self) -> bool:
        return bool(self.reserved_bytes or self.max_used_bytes or self.min_free_bytes)

    def compute_target_bytes(self, total_bytes: int, free_bytes: int) -> int | None:
        """Return the target cache size, or None if all matching records are to be removed."""
        limits = [self.max_used_bytes] if self.max_used_bytes else []
        if self.min_free_bytes:
            limits.append(total_bytes + free_bytes - self.min_free_bytes)
        return max(min(limits, default=0), self.reserved_bytes) or None
