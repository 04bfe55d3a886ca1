"""Stay within the CA's rate limits when reloading Caddy. Pure.

Each reload makes Caddy cancel its ACME orders and retry all failed domains. So a change that only
adds or removes domains waits for the pending orders. A domain that failed validation backs off:
reloads for other sites omit it for half an hour after its last attempt. Let's Encrypt allows five
failures an hour, and one attempt causes two.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct

from sampan.engine.domains.sites import Sites

BACKOFF_S = 1800.0
MAX_ORDER_WAIT_S = 30.0  # an order that takes longer delays no other domain


class OrderState(Struct, frozen=True):
    """A domain without a certificate. Times are Unix seconds; `failed_at` is 0 for never."""

    loaded_at: float
    failed_at: float = 0.0
    is_rejected: bool = False  # the CA rejected it, which counts against the rate limits

    def is_pending(self, now: float) -> bool:
        """Return whether the order was loaded under `MAX_ORDER_WAIT_S` ago, and hasn't failed."""
        return self.failed_at < self.loaded_at and 0 <= now - self.loaded_at < MAX_ORDER_WAIT_S

    def needs_backoff(self, now: float) -> bool:
        """Return whether the CA has rejected the order since a load under `BACKOFF_S` ago."""
        return (
            self.is_rejected
            and self.failed_at >= self.loaded_at
            and 0 <= now - self.loaded_at < BACKOFF_S
        )


def list_backing_off(
    orders: Mapping[str, OrderState], names: Collection[str], now: float
) -> set[str]:
    """Return the given domains that are backing off, which the next reload omits."""
    return {name for name in names if name in orders and orders[name].needs_backoff(now)}


def should_defer_reload(
    served: Sites, desired: Sites, orders: Mapping[str, OrderState], now: float
) -> bool:
    """Return whether a change only adds or removes domains and would cancel a pending order."""
    common = served.keys() & desired.keys()
    if served.keys() == desired.keys() or any(served[name] != desired[name] for name in common):
        return False
    return any(orders[name].is_pending(now) for name in common if name in orders)
