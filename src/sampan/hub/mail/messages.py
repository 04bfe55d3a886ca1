"""Email texts and sending rate limits."""

from typing import Protocol

from msgspec import Struct

from sampan.hub.accounts.throttle import HourlyLimiter, TooManyAttempts, make_address_key
from sampan.hub.accounts.users import Account

EMAILS_PER_RECIPIENT_HOUR = 10  # to one address
RESET_REQUESTS_PER_HOUR = 30  # password reset requests per client address
EMAILS_PER_ACCOUNT_HOUR = 100  # per account, because users choose the recipients


class Email(Struct, frozen=True):
    to: str
    subject: str
    text: str


class MailQueue(Protocol):
    """Queues an email for delivery: see outbox.py."""

    def enqueue(self, email: Email) -> None: ...


class EmailComposer(Struct, frozen=True):
    """Composes emails. Secret links use `base_url`, because a request's host is untrusted."""

    base_url: str

    def compose_confirmation(self, account: Account, secret: str) -> Email:
        """Compose the email with the link that confirms the account's address."""
        return Email(
            account.email,
            "Confirm your email address",
            f"Hello {account.name},\n\n"
            "To confirm your email address, open this link within three days:\n\n"
            f"{self.base_url}/confirm/{secret}\n\n"
            f"If you have no account at {self.base_url}, ignore this email.\n",
        )

    def compose_password_reset(self, account: Account, secret: str) -> Email:
        """Compose the email with the link that resets the account's password."""
        return Email(
            account.email,
            "Reset your password",
            f"Hello {account.name},\n\n"
            f"To set a new password for {self.base_url}, open this link within an hour:\n\n"
            f"{self.base_url}/password/{secret}\n\n"
            "If you didn't request this, ignore this email: nothing has changed.\n",
        )

    def compose_sso_password_notice(self, account: Account) -> Email:
        """Compose the email saying that the identity provider manages the password."""
        return Email(
            account.email,
            "Your password",
            f"Hello {account.name},\n\n"
            f"You sign in at {self.base_url} with your company account. Its password can only\n"
            "be changed at your company's identity provider.\n",
        )

    def compose_suspension_warning(self, account: Account, days: int) -> Email:
        """Compose the warning that access tokens stop working in `days` without a sign-in."""
        return Email(
            account.email,
            f"Sign in to {self.base_url} again",
            f"Hello {account.name},\n\n"
            f"You haven't signed in to {self.base_url} for a long time. In {days} days\n"
            "your access tokens will stop working. To keep them active, sign in before then:\n\n"
            f"{self.base_url}/login\n",
        )

    def compose_invitation(
        self, email: str, secret: str, *, organisation: str, inviter: str
    ) -> Email:
        """Compose the email with the link to join `organisation`, or the hub if that is "".

        An empty `inviter` is shown as "an administrator".
        """
        destination = f"the organization {organisation} at {self.base_url}"
        return Email(
            email,
            f"Invitation to {organisation or self.base_url}",
            "Hello,\n\n"
            f"{inviter or 'an administrator'} invites you to "
            f"{destination if organisation else self.base_url}, a container registry.\n"
            "To join, open this link within seven days:\n\n"
            f"{self.make_invitation_url(secret)}\n",
        )

    def make_invitation_url(self, secret: str) -> str:
        return f"{self.base_url}/invitation/{secret}"


class Mailer:
    """Sends emails within hourly limits; without an outbox it sends none."""

    def __init__(self, composer: EmailComposer, outbox: MailQueue | None = None) -> None:
        self.composer = composer
        self._outbox = outbox
        self._recipient_limiter = HourlyLimiter(EMAILS_PER_RECIPIENT_HOUR)
        self._reset_limiter = HourlyLimiter(RESET_REQUESTS_PER_HOUR)
        self._account_limiter = HourlyLimiter(EMAILS_PER_ACCOUNT_HOUR)

    @property
    def is_enabled(self) -> bool:
        """Return whether a mail server is configured."""
        return self._outbox is not None

    def send(self, email: Email) -> None:
        """Queue an email, or drop it silently if there is no outbox.

        Also drops it if the recipient has reached EMAILS_PER_RECIPIENT_HOUR.
        """
        if self._outbox is not None and not self._recipient_limiter.acquire(email.to.lower()):
            self._outbox.enqueue(email)

    def charge_reset_request(self, address: str) -> None:
        """Count a request for a new password from this address. Raises TooManyAttempts."""
        if wait_s := self._reset_limiter.acquire(make_address_key(address)):
            raise TooManyAttempts(wait_s=wait_s, reason="too many password reset requests")

    def charge_account(self, name: str, count: int = 1) -> None:
        """Count emails that an account is about to trigger, if a mail server is configured.

        Raises TooManyAttempts above the hourly limit; the emails that still fit remain counted.
        """
        waits = [
            self._account_limiter.acquire(name) for _ in range(count if self.is_enabled else 0)
        ]
        if wait_s := max(waits, default=0.0):
            raise TooManyAttempts(wait_s=wait_s, reason="too many emails sent on your behalf")
