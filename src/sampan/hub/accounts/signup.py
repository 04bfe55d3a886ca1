"""The sign-up policy and its rate limit per client address.

    open       anyone can create an account
    approval   the same, but an administrator must enable the account before it can sign in
    closed     only administrators add accounts

The first account administers the hub and needs no approval; invited people can always sign up.
Valid forms count against the limit even if their name is taken, since they reveal which names
exist.
"""

import time
from collections.abc import Callable

from sqlalchemy import Connection

from sampan.errors import Denied
from sampan.hub.accounts import users
from sampan.hub.accounts.throttle import HourlyLimiter, TooManyAttempts, make_address_key
from sampan.hub.accounts.users import Account

OPEN = "open"
APPROVAL = "approval"
CLOSED = "closed"
SIGN_UP_POLICIES = (OPEN, APPROVAL, CLOSED)


class TooManySignUps(TooManyAttempts):
    """The sign-up rate limit was exceeded (HTTP 429)."""

    def __init__(self, *, wait_s: float) -> None:
        super().__init__(wait_s=wait_s, reason="too many new accounts from your address")


class SignUpPolicy:
    """Applies the sign-up policy. Thread-safe; `clock` is monotonic seconds."""

    def __init__(
        self, policy: str, *, per_hour: int, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.policy = policy
        self._limiter = HourlyLimiter(per_hour, clock=clock)

    @property
    def is_open(self) -> bool:
        """True if people can sign up, with or without approval."""
        return self.policy != CLOSED

    def check_open(self) -> None:
        """Raise Denied if sign-up is closed."""
        if not self.is_open:
            raise Denied("only administrators can create accounts on this hub")

    def count(self, address: str) -> None:
        """Count a sign-up from this address, or raise TooManySignUps. Call before hashing."""
        if wait_s := self._limiter.acquire(make_address_key(address)):
            raise TooManySignUps(wait_s=wait_s)

    def create(
        self,
        connection: Connection,
        name: str,
        *,
        email: str,
        password_hash: str,
        is_invited: bool = False,
    ) -> Account:
        """Create an account, disabled if it needs approval. Raises InvalidField, NamespaceTaken.

        The first account becomes an administrator. Does not check whether sign-up is open.
        """
        _, account_count = users.list_accounts(connection, limit=1)
        account = users.create(
            connection, name, password_hash=password_hash, email=email, is_admin=account_count == 0
        )
        if self.policy == APPROVAL and account_count and not is_invited:
            users.set_flags(connection, account.id, is_active=False)
        return users.get(connection, name)
