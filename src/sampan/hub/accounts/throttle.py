"""Login throttling: failed logins are counted per account and per client address.

After `ACCOUNT_FAILURE_THRESHOLD` or `ADDRESS_FAILURE_THRESHOLD` failures within the window, the
delay starts at 1 s and doubles up to `MAX_DELAY_S`. A successful login resets the account's count
but not the address's; otherwise attackers could reset it with their own account. An address has a
higher limit because many users may share it. IPv6 addresses are grouped by /64, the network of one
customer.

At most `MAX_KEYS` counters are kept, in memory only. A restart resets them, which costs an attacker
more than it gains. Thread-safe.
"""

import ipaddress
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable

from msgspec import Struct

from sampan.errors import Denied

ACCOUNT_FAILURE_THRESHOLD = 5
ADDRESS_FAILURE_THRESHOLD = 30
WINDOW_S = 900.0
MAX_DELAY_S = 300.0
MAX_KEYS = 10_000
HOUR_S = 3600.0


class HourlyLimiter:
    """Allows `limit` events an hour for each key (0: any number). In memory and thread-safe."""

    def __init__(self, limit: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._limit = limit
        self._clock = clock
        self._events: OrderedDict[str, deque[float]] = OrderedDict()
        self._lock = threading.Lock()

    def acquire(self, key: str) -> float:
        """Count one event and return 0; over the limit, return the seconds to wait instead.

        The hour is a sliding window. Evicts the least recently used keys beyond MAX_KEYS.
        """
        if not self._limit:
            return 0.0
        now = self._clock()
        with self._lock:
            times = self._events.pop(key, None) or deque()
            self._events[key] = times
            while times and now - times[0] >= HOUR_S:
                times.popleft()
            if len(times) >= self._limit:
                return HOUR_S - (now - times[0])
            times.append(now)
            while len(self._events) > MAX_KEYS:
                self._events.popitem(last=False)
        return 0.0


class TooManyAttempts(Denied):
    """A rate limit was exceeded (HTTP 429). `wait_s` is rounded up to whole seconds, at least 1."""

    def __init__(self, *, wait_s: float, reason: str = "too many failed logins") -> None:
        self.wait_s = max(1, int(wait_s + 0.999))
        super().__init__(f"{reason}: try again in {self.wait_s} seconds")


def make_address_key(address: str) -> str:
    """Return the key under which an address is counted: for IPv6 its /64 network.

    An IPv4-mapped address counts as IPv4. Text that is not an address is returned unchanged.
    """
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if parsed.version == 4:
        return str(parsed)
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    return str(ipaddress.ip_network((parsed, 64), strict=False))


class _Failures(Struct):
    count: int
    last_s: float


class Throttle:
    """Counts failed logins and refuses further ones for a while. `clock` is monotonic seconds."""

    def __init__(self, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._failures: OrderedDict[tuple[str, str], _Failures] = OrderedDict()
        self._lock = threading.Lock()

    def check(self, account: str, address: str) -> None:
        """Raise TooManyAttempts if the account or the address has to wait."""
        with self._lock:
            self._check(account, make_address_key(address))

    def failed(self, account: str, address: str) -> None:
        """Count a failed login against the account and the client's address."""
        with self._lock:
            self._record(account, make_address_key(address))

    def check_and_record(self, account: str, address: str) -> None:
        """Check and count an attempt atomically, so concurrent guesses cannot exceed the limit.

        Raises TooManyAttempts.
        """
        with self._lock:
            self._check(account, make_address_key(address))
            self._record(account, make_address_key(address))

    def _check(self, account: str, address_key: str) -> None:
        """Raise TooManyAttempts if the account or the address must still wait."""
        wait_s = max(
            self._compute_wait_s(("account", account), ACCOUNT_FAILURE_THRESHOLD),
            self._compute_wait_s(("address", address_key), ADDRESS_FAILURE_THRESHOLD),
        )
        if wait_s > 0:
            raise TooManyAttempts(wait_s=wait_s)

    def _record(self, account: str, address_key: str) -> None:
        """Count a failure for the account and the address.

        The caller must hold the lock. A count restarts if its last failure is older than WINDOW_S.
        Evicts the oldest entries beyond MAX_KEYS.
        """
        now = self._clock()
        for key in (("account", account), ("address", address_key)):
            failures = self._failures.pop(key, None)
            count = failures.count if failures and now - failures.last_s <= WINDOW_S else 0
            self._failures[key] = _Failures(count + 1, now)
        while len(self._failures) > MAX_KEYS:
            self._failures.popitem(last=False)

    def record_success(self, account: str, address: str = "") -> None:
        """Reset the account's failures, and undo one `check_and_record` for `address`, if given."""
        with self._lock:
            self._failures.pop(("account", account), None)
            failures = (
                self._failures.get(("address", make_address_key(address))) if address else None
            )
            if failures is not None:
                failures.count = max(0, failures.count - 1)

    def _compute_wait_s(self, key: tuple[str, str], threshold: int) -> float:
        """Return the key's remaining delay, or 0 if it has fewer than `threshold` failures.

        The delay runs from the last failure. It starts at 1 s and doubles with each further
        failure, up to MAX_DELAY_S.
        """
        failures = self._failures.get(key)
        if failures is None or failures.count < threshold:
            return 0.0
        elapsed_s = self._clock() - failures.last_s
        if elapsed_s > WINDOW_S:
            return 0.0
        delay_s = min(MAX_DELAY_S, 2.0 ** min(failures.count - threshold, 20))
        return max(0.0, delay_s - elapsed_s)
