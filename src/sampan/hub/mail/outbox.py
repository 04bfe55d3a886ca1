"""The outgoing email queue, which keeps delivery time out of response times.

    enqueue -> queue -> a thread with smtplib -> accepted, or retried after 30 s and after 5 min

The queue is in memory only. Undelivered emails are lost when the hub stops, and users must request
them again.
"""

import asyncio
import logging
import smtplib
import ssl
from email.errors import MessageError
from email.headerregistry import Address
from email.message import EmailMessage
from email.utils import formatdate, make_msgid, parseaddr

from sampan.errors import InvalidArgument, Unavailable
from sampan.hub.mail.messages import Email
from sampan.hub.sso.settings import MailSettings, split_server_url
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.tls import make_client_context

log = logging.getLogger(__name__)

SMTP_TIMEOUT_S = 10.0  # for each SMTP operation
ATTEMPT_DELAYS_S = (0.0, 30.0, 300.0)
MAX_QUEUED = 1000
MAX_CONCURRENT = 4


class MailFailed(Unavailable):
    def __init__(self, reason: object) -> None:
        super().__init__(f"the mail server didn't accept the email: {reason}")


class Outbox:
    """Delivers emails in the background while `run` runs. Use it on the event loop."""

    def __init__(
        self, settings: MailSettings, delays_s: tuple[float, ...] = ATTEMPT_DELAYS_S
    ) -> None:
        """Create the queue without connecting. Raises InvalidArgument for an unreadable CA."""
        self._settings = settings
        self._delays_s = delays_s
        self._tls = _make_tls_context(settings)
        self._queue: asyncio.Queue[Email] = asyncio.Queue(MAX_QUEUED)
        self._semaphore = asyncio.Semaphore(MAX_QUEUED)  # deliveries in progress
        self._workers = Workers(MAX_CONCURRENT)  # separate threads isolate a slow mail server

    def enqueue(self, email: Email) -> None:
        """Queue an email; if the queue is full, drop it and log that."""
        try:
            self._queue.put_nowait(email)
        except asyncio.QueueFull:
            log.warning(fields("email lost", reason="too many wait", to=email.to))

    async def run(self) -> None:
        """Deliver the queued emails, several at once, until cancelled."""
        async with TaskGroup() as group:
            while True:
                await self._semaphore.acquire()
                delivery = group.create_task(self._deliver(await self._queue.get()))
                delivery.add_done_callback(lambda _: self._semaphore.release())

    async def _deliver(self, email: Email) -> None:
        """Try to send the email once after each delay, until it succeeds; only log failures."""
        for delay_s in self._delays_s:
            await asyncio.sleep(delay_s)
            try:
                await self._workers.run(send, self._settings, self._tls, email)
            except MailFailed as error:
                log.warning(fields("email not sent", to=email.to, reason=error.message))
            else:
                return


def _make_tls_context(settings: MailSettings) -> ssl.SSLContext:
    """Return a client context that trusts `settings.ca`. Raises InvalidArgument if unreadable."""
    try:
        return make_client_context(settings.ca)
    except OSError as error:
        raise InvalidArgument(f"[mail] ca: {error}") from error


def send_now(settings: MailSettings, email: Email) -> None:
    """Deliver an email without the queue. Blocks. Raises MailFailed, InvalidArgument."""
    send(settings, _make_tls_context(settings), email)


def send(settings: MailSettings, tls: ssl.SSLContext, email: Email) -> None:
    """Deliver an email to the mail server, logging in if a user is set.

    Blocks. smtps:// uses TLS, smtp:// requires STARTTLS, and smtp-plain:// is unencrypted. Raises
    MailFailed.
    """
    scheme, host, port = split_server_url(settings.server)
    try:
        if scheme == "smtps":
            server: smtplib.SMTP = smtplib.SMTP_SSL(host, port, timeout=SMTP_TIMEOUT_S, context=tls)
        else:
            server = smtplib.SMTP(host, port, timeout=SMTP_TIMEOUT_S)
        with server:
            if scheme == "smtp":
                server.starttls(context=tls)
            if settings.user:
                server.login(settings.user, settings.password)
            server.send_message(make_message(settings, email))
    except smtplib.SMTPNotSupportedError as error:
        hint = " (use smtp-plain:// to connect without encryption)" if scheme == "smtp" else ""
        raise MailFailed(f"{error}{hint}") from error
    except (OSError, smtplib.SMTPException, MessageError, ValueError) as error:
        raise MailFailed(error) from error


def make_message(settings: MailSettings, email: Email) -> EmailMessage:
    """Build the plain-text message, with Date, Message-ID and Auto-Submitted headers.

    Raises ValueError for an address that no header can hold.
    """
    name, sender = parseaddr(settings.sender)
    message = EmailMessage()
    message["From"] = Address(name, addr_spec=sender)
    message["To"] = Address(addr_spec=email.to)
    message["Subject"] = email.subject
    message["Date"] = formatdate(localtime=False)
    message["Message-ID"] = make_msgid(domain=sender.rpartition("@")[2])
    message["Auto-Submitted"] = "auto-generated"  # RFC 3834: suppress auto-replies
    message.set_content(email.text)
    return message
