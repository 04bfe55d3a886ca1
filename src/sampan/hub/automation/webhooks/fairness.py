"""Choose the deliveries that are sent next, and the time of their retries. Pure.

Slow receivers must delay only themselves. An attempt may take 15 seconds, and concurrency is
limited overall, per host and per repository owner. A free slot goes to the owner, then the host,
with the fewest running attempts, then to the delivery that has waited longest.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec import Struct

from sampan.lib.units import NANOS

MAX_CONCURRENT = 64
MAX_PER_HOST = 4
MAX_PER_OWNER = 24


class RetrySchedule(Struct, frozen=True):
    """Exponential backoff from 10 s up to an hour, about six hours in total.

    Each delay has up to 20% jitter, so deliveries that failed together are not retried together.
    """

    initial_delay_s: float = 10.0
    max_delay_s: float = 3600.0
    attempts: int = 15
    jitter: float = 0.2

    def compute_delay_ns(self, attempt: int, random_fraction: float) -> int:
        """Return the delay after attempt number `attempt`; `random_fraction` is from 0 to 1."""
        delay_s = min(self.max_delay_s, self.initial_delay_s * 2.0 ** min(attempt - 1, 40))
        return int(delay_s * (1 + self.jitter * (2 * random_fraction - 1)) * NANOS)


class DueDelivery(Struct, frozen=True):
    """A delivery that is due, or in flight; `owner_id` is the repository's namespace."""

    id: str
    host: str
    owner_id: int


def select_next(due: Sequence[DueDelivery], in_flight: Iterable[DueDelivery]) -> list[DueDelivery]:
    """Return the deliveries to start now; `due` has the longest-waiting first."""
    running = list(in_flight)
    hosts = Counter(delivery.host for delivery in running)
    owners = Counter(delivery.owner_id for delivery in running)
    remaining = list(due)
    selected: list[DueDelivery] = []
    while remaining and len(running) + len(selected) < MAX_CONCURRENT:
        eligible = [
            delivery for delivery in remaining
            if hosts[delivery.host] < MAX_PER_HOST and owners[delivery.owner_id] < MAX_PER_OWNER
        ]  # fmt: skip
        if not eligible:
            break
        best = min(eligible, key=lambda delivery: (owners[delivery.owner_id], hosts[delivery.host]))
        hosts[best.host] += 1
        owners[best.owner_id] += 1
        selected.append(best)
        remaining = [delivery for delivery in eligible if delivery is not best]
    return selected
