"""Spare the authority: each reload makes Caddy cancel its orders, and try all failed names again.

So a change that only adds or removes names waits for the orders that are under way. And a name
that has failed its validation *rests*: other sites' reloads leave it out, for half an hour after
its last attempt. Let's Encrypt allows five failures an hour, and an attempt has two. Pure.
"""

from collections.abc import Collection, Mapping

from msgspec import Struct

from sampan.engine.domains.sites import Sites

REST_S = 1800.0
ORDER_S = 30.0  # an order that takes longer delays no other name


class OrderState(Struct, frozen=True):
    """A name without a certificate. Times are seconds since 1970; `failed` is 0 for never."""

    loaded: float
    failed: float = 0.0
    is_counted: bool = False  # the authority has refused it, which counts against its limits

    def is_under_way(self, now: float) -> bool:
        return self.failed < self.loaded and 0 <= now - self.loaded < ORDER_S

    def needs_rest(self, now: float) -> bool:
        return self.is_counted and self.failed >= self.loaded and 0 <= now - self.loaded < REST_S


def list_resting(orders: Mapping[str, OrderState], names: Collection[str], now: float) -> set[str]:
    """Return the names, of those given, that the next reload leaves out."""
    return {name for name in names if name in orders and orders[name].needs_rest(now)}


def can_wait(served: Sites, wanted: Sites, orders: Mapping[str, OrderState], now: float) -> bool:
    """Return whether a change is to wait: it changes no site, and would cancel an order."""
    common = served.keys() & wanted.keys()
    if served.keys() == wanted.keys() or any(served[name] != wanted[name] for name in common):
        return False
    return any(orders[name].is_under_way(now) for name in common if name in orders)
