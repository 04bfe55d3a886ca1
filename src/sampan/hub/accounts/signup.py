"""Who may make an account for themselves, and how often from one address.

    open       whoever fills in the form
    approval   the same, but an administrator switches the account on before it can sign in
    closed     nobody: administrators add accounts

The first account of a hub is its administrator's, and needs nobody's approval; whoever was invited
needs neither that nor an open door. Forms that were filled in rightly are counted, also those whose
name was taken: who tries names finds out which exist.
"""

import time
from collections.abc import Callable

from sqlalchemy import Connection

from sampan.errors import Denied
from sampan.hub.accounts import users
from sampan.hub.accounts.throttle import Hourly, TooManyAttempts, place_of
from sampan.hub.accounts.users import Account

OPEN, APPROVAL, CLOSED = "open", "approval", "closed"
SIGN_UP = (OPEN, APPROVAL, CLOSED)


class SignUpClosed(Denied):
    def __init__(self) -> None:
        super().__init__("accounts of this hub are made by its administrators")


class TooManySignUps(TooManyAttempts):
    """HTTP 429."""

    def __init__(self, *, wait_s: float) -> None:
        super().__init__(wait_s=wait_s, what="too many new accounts from your address")


class SignUps:
    """Thread-safe; `clock` is monotonic seconds."""

    def __init__(
        self, policy: str, *, per_hour: int, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.policy = policy
        self._made = Hourly(per_hour, clock=clock)

    @property
    def is_open(self) -> bool:
        return self.policy != CLOSED

    def check_open(self) -> None:
        """Raises SignUpClosed."""
        if not self.is_open:
            raise SignUpClosed

    def count(self, address: str) -> None:
        """One more from this address, before the password is hashed. Raises TooManySignUps."""
        if wait_s := self._made.take(place_of(address)):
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
        """In a transaction of the caller's. The first account of a hub administers it."""
        _, held = users.list_accounts(connection, limit=1)
        made = users.create(
            connection, name, password_hash=password_hash, email=email, is_admin=held == 0
        )
        if self.policy == APPROVAL and held and not is_invited:
            users.set_flags(connection, made.id, is_active=False)
        return users.get(connection, name)
