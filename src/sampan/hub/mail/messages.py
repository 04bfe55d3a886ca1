"""Email texts and sending rate limits."""

from typing import Protocol

from msgspec import Struct

from sampan.hub.accounts.throttle import Hourly, TooManyAttempts, make_address_key
from sampan.hub.accounts.users import Account

LETTERS_PER_HOUR = 10  # to one address
REQUESTS_PER_HOUR = 30  # password reset requests per client address
CAUSED_PER_HOUR = 100  # per account, because users choose the recipients


class Letter(Struct, frozen=True):
    to: str
    subject: str
    text: str


class MailQueue(Protocol):
    """Queues an email for delivery: see outbox.py."""

    def post(self, letter: Letter) -> None: ...


class LetterWriter(Struct, frozen=True):
    """Composes emails. Secret links use `base_url`, because a request's host is untrusted."""

    base_url: str

    def confirmation(self, account: Account, secret: str) -> Letter:
        """Compose the email with the link that confirms the account's address."""
        return Letter(
            account.email,
            "Confirm your email address",
            f"Hello {account.name},\n\n"
            "To confirm your email address, open this link within three days:\n\n"
            f"{self.base_url}/confirm/{secret}\n\n"
            f"If you have no account at {self.base_url}, ignore this email.\n",
        )

    def new_password(self, account: Account, secret: str) -> Letter:
        """Compose the email with the link that resets the account's password."""
        return Letter(
            account.email,
            "Reset your password",
            f"Hello {account.name},\n\n"
            f"To set a new password for {self.base_url}, open this link within an hour:\n\n"
            f"{self.base_url}/password/{secret}\n\n"
            "If you didn't request this, ignore this email: nothing has changed.\n",
        )

    def company_password(self, account: Account) -> Letter:
        """Compose the email saying that the identity provider manages the password."""
        return Letter(
            account.email,
            "Your password",
            f"Hello {account.name},\n\n"
            f"You sign in at {self.base_url} with your company account. Its password can only\n"
            "be changed at your company's identity provider.\n",
        )

    def sign_in_again(self, account: Account, days: int) -> Letter:
        """Compose the warning that access tokens stop working in `days` without a sign-in."""
        return Letter(
            account.email,
            f"Sign in to {self.base_url} again",
            f"Hello {account.name},\n\n"
            f"You haven't signed in to {self.base_url} for a long time. In {days} days\n"
            "your access tokens will stop working. To keep them active, sign in before then:\n\n"
            f"{self.base_url}/login\n",
        )

    def invitation(self, email: str, secret: str, *, organisation: str, inviter: str) -> Letter:
        place = f"the organisation {organisation} at {self.base_url}"
        return Letter(
            email,
            f"Invitation to {organisation or self.base_url}",
            "Hello,\n\n"
            f"{inviter or 'an administrator'} invites you to "
            f"{place if organisation else self.base_url}, a container registry.\n"
            "To join, open this link within seven days:\n\n"
            f"{self.invitation_url(secret)}\n",
        )

    def invitation_url(self, secret: str) -> str:
        return f"{self.base_url}/invitation/{secret}"


class Post:
    """Sends emails within hourly limits; without an outbox it sends none."""

    def __init__(self, writer: LetterWriter, outbox: MailQueue | None = None) -> None:
        self.writer = writer
        self._outbox = outbox
        self._room = Hourly(LETTERS_PER_HOUR)
        self._requests = Hourly(REQUESTS_PER_HOUR)
        self._caused = Hourly(CAUSED_PER_HOUR)

    @property
    def is_on(self) -> bool:
        """Return whether a mail server is configured."""
        return self._outbox is not None

    def send(self, letter: Letter) -> None:
        """Queue an email, or drop it silently if its recipient has had too many this hour."""
        if self._outbox is not None and not self._room.take(letter.to.lower()):
            self._outbox.post(letter)

    def count_request(self, address: str) -> None:
        """Count a request for a new password from this address. Raises TooManyAttempts."""
        if wait_s := self._requests.take(make_address_key(address)):
            raise TooManyAttempts(wait_s=wait_s, what="too many password reset requests")

    def count_caused(self, name: str, number: int = 1) -> None:
        """Count emails that an account is about to trigger. Raises TooManyAttempts."""
        waits = [self._caused.take(name) for _ in range(number if self.is_on else 0)]
        if wait_s := max(waits, default=0.0):
            raise TooManyAttempts(wait_s=wait_s, what="too many emails sent on your behalf")
