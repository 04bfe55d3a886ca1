"""The second step of a sign-in with two-factor codes.

    password right, codes on -> a signed ticket for ten minutes -> ticket and code -> the account

The ticket names the account and ends when its password changes. Wrong codes are throttled like
wrong passwords, but counted apart from them.
"""

from sampan.errors import Unauthenticated
from sampan.hub.accounts import users
from sampan.hub.accounts.signing import BadSignedToken, Signer
from sampan.hub.accounts.throttle import Throttle
from sampan.hub.accounts.two_factor import Codes, WrongCode
from sampan.hub.accounts.users import Account
from sampan.hub.audit.entries import note
from sampan.hub.audit.senders import Asker
from sampan.hub.db.engine import HubDatabase
from sampan.lib.dataclass import dataclass


class CodeNeeded(Unauthenticated):
    """The password was right, but the account needs a two-factor code, too."""

    def __init__(self) -> None:
        super().__init__(
            "this account has two-factor codes: use an access token in the place of the password"
        )


class TicketOver(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("that took too long: please sign in again")


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class SecondStep:
    """Issues tickets and checks codes. Blocking and thread-safe."""

    database: HubDatabase
    codes: Codes
    signer: Signer
    throttle: Throttle

    def ticket(self, account: Account) -> str:
        """Sign a ticket that proves for ten minutes that the account's password was right."""
        return self.signer.ticket(account.name, stamp=account.stamp)

    def check(self, ticket: str, code: str, address: str) -> Account:
        """Return the ticket's account if the code is right. Raises TicketOver, WrongCode,
        TooManyAttempts.
        """
        try:
            claims = self.signer.check_ticket(ticket)
        except BadSignedToken as error:
            raise TicketOver from error
        account = self.database.read_now(lambda connection: users.find(connection, claims.subject))
        if account is None or not account.is_active or account.stamp != claims.stamp:
            raise TicketOver
        self.check_code(account, code, address)
        return account

    def check_code(self, account: Account, code: str, address: str) -> None:
        """Raises WrongCode, TooManyAttempts."""
        key = f"code:{account.name}"
        self.throttle.take(key, address)
        try:
            self.database.write_now(lambda c: self.codes.check(c, account, code))
        except WrongCode:
            failed, by = "user.login.failed", Asker(address)
            self.database.write_now(lambda c: note(c, failed, account.name, by=by))
            raise
        self.throttle.succeeded(key, address)
