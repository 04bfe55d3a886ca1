"""Choose the deliveries that are sent next, and the time of their retries. Pure.

Slow receivers must delay only themselves. An attempt may take 15 seconds, and concurrency is
limited overall, per host and per repository owner. A free slot goes to the owner, then the host,
with the fewest running attempts, then to the delivery that has waited longest.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec import Struct

from sampan.lib.units import NANOS

AT_ONCE = 64
PER_HOST = 4
PER_OWNER = 24


class RetrySchedule(Struct, frozen=True):
    """Exponential backoff from 10 s up to an hour, about six hours in total.

    Each delay has up to 20% jitter, so deliveries that failed together are not retried together.
    """

    first_s: float = 10.0
    longest_s: float = 3600.0
    attempts: int = 15
    jitter: float = 0.2

    def pause_ns(self, attempt: int, chance: float) -> int:
        """Return the delay after attempt number `attempt`; `chance` is from 0 to 1."""
        pause_s = min(self.longest_s, self.first_s * 2.0 ** min(attempt - 1, 40))
        return int(pause_s * (1 + self.jitter * (2 * chance - 1)) * NANOS)


class DueDelivery(Struct, frozen=True):
    """A delivery that is due, or in flight; `owner_id` is the repository's namespace."""

    id: str
    host: str
    owner_id: int


def choose(waiting: Sequence[DueDelivery], busy: Iterable[DueDelivery]) -> list[DueDelivery]:
    """Return the deliveries to start now; `waiting` has the longest-waiting first."""
    under_way = list(busy)
    hosts = Counter(delivery.host for delivery in under_way)
    owners = Counter(delivery.owner_id for delivery in under_way)
    left = list(waiting)
    chosen: list[DueDelivery] = []
    while left and len(under_way) + len(chosen) < AT_ONCE:
        free = [
            delivery for delivery in left
            if hosts[delivery.host] < PER_HOST and owners[delivery.owner_id] < PER_OWNER
        ]  # fmt: skip
        if not free:
            break
        best = min(free, key=lambda delivery: (owners[delivery.owner_id], hosts[delivery.host]))
        hosts[best.host] += 1
        owners[best.owner_id] += 1
        chosen.append(best)
        left = [delivery for delivery in free if delivery is not best]
    return chosen
