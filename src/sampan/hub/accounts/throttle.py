"""Login throttling: failed logins are counted per account and per client address.

After `FREE_ACCOUNT` or `FREE_ADDRESS` failures within the window, the delay starts at 1 s and
doubles up to `LONGEST_S`. A successful login resets the account's count but not the address's;
otherwise attackers could reset it with their own account. An address has a higher limit because
many users may share it. IPv6 addresses are grouped by /64, the network of one customer.

At most `KEYS` counters are kept, in memory only. A restart resets them, which costs an attacker
more than it gains. Thread-safe.
"""

import ipaddress
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable

from msgspec import Struct

from sampan.errors import Denied

FREE_ACCOUNT = 5
FREE_ADDRESS = 30
WINDOW_S = 900.0
LONGEST_S = 300.0
KEYS = 10_000
HOUR_S = 3600.0


class Hourly:
    """Allows `most` events an hour for each key (0: any number). In memory and thread-safe."""

    def __init__(self, most: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._most = most
        self._clock = clock
        self._taken: OrderedDict[str, deque[float]] = OrderedDict()
        self._lock = threading.Lock()

    def take(self, key: str) -> float:
        """Count one event and return 0; over the limit, return the seconds to wait instead."""
        if not self._most:
            return 0.0
        now = self._clock()
        with self._lock:
            times = self._taken.pop(key, None) or deque()
            self._taken[key] = times
            while times and now - times[0] >= HOUR_S:
                times.popleft()
            if len(times) >= self._most:
                return HOUR_S - (now - times[0])
            times.append(now)
            while len(self._taken) > KEYS:
                self._taken.popitem(last=False)
        return 0.0


class TooManyAttempts(Denied):
    """HTTP 429."""

    def __init__(self, *, wait_s: float, what: str = "too many failed logins") -> None:
        self.wait_s = max(1, int(wait_s + 0.999))
        super().__init__(f"{what}: try again in {self.wait_s} seconds")


def make_address_key(address: str) -> str:
    """Return the key under which an address is counted: for IPv6 its /64 network."""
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
            self._count(account, make_address_key(address))

    def take(self, account: str, address: str) -> None:
        """Check and count an attempt atomically, so concurrent guesses cannot exceed the limit.

        Raises TooManyAttempts.
        """
        with self._lock:
            self._check(account, make_address_key(address))
            self._count(account, make_address_key(address))

    def _check(self, account: str, place: str) -> None:
        """Raise TooManyAttempts if the account or the address must still wait."""
        wait_s = max(
            self._compute_wait_s(("account", account), FREE_ACCOUNT),
            self._compute_wait_s(("address", place), FREE_ADDRESS),
        )
        if wait_s > 0:
            raise TooManyAttempts(wait_s=wait_s)

    def _count(self, account: str, place: str) -> None:
        """Count a failure for the account and the address, evicting old entries."""
        now = self._clock()
        for key in (("account", account), ("address", place)):
            held = self._failures.pop(key, None)
            count = held.count if held and now - held.last_s <= WINDOW_S else 0
            self._failures[key] = _Failures(count + 1, now)
        while len(self._failures) > KEYS:
            self._failures.popitem(last=False)

    def succeeded(self, account: str, counted: str = "") -> None:
        """Reset the account's failures, and undo one `check_and_record` for `address`, if given."""
        with self._lock:
            self._failures.pop(("account", account), None)
            held = self._failures.get(("address", make_address_key(counted))) if counted else None
            if held is not None:
                held.count = max(0, held.count - 1)

    def _compute_wait_s(self, key: tuple[str, str], free: int) -> float:
        """Return the key's remaining delay, which doubles with each failure beyond `free`."""
        held = self._failures.get(key)
        if held is None or held.count < free:
            return 0.0
        passed_s = self._clock() - held.last_s
        if passed_s > WINDOW_S:
            return 0.0
        pause_s = min(LONGEST_S, 2.0 ** min(held.count - free, 20))
        return max(0.0, pause_s - passed_s)
