"""Send one message to one receiver: by HTTP, or through Apprise.

A URL is a secret. It reaches Apprise through the environment, and no error repeats it.
"""

import asyncio
import hashlib
import os
import re
from contextlib import suppress
from urllib.parse import parse_qs, parse_qsl, urlsplit

import aiohttp
from msgspec import Struct, field

from sampan.errors import InvalidArgument, Unavailable, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dependencies import APPRISE
from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import open_session, read_up_to
from sampan.lib.web.failures import describe_failure
from sampan.lib.web.proxies import read_proxies
from sampan.recorder import alert_formats
from sampan.recorder.facts import sanitize_line
from sampan.recorder.messages import PROBLEM, RESOLVED, QueuedMessage, remove_fences
from sampan.wire.recorder.formatting import EMAIL_URL_EXAMPLE

SEND_TIMEOUT_S = 30.0
_REJECTION_STATUSES = frozenset({400, 413, 415, 422})  # permanent rejections of the message
_POSSIBLE_REJECTION_STATUSES = frozenset({403, 406, 500})  # e.g. a firewall blocks a log line
_RETRYABLE_STATUSES = frozenset({408, 429})
_MAX_REASON_BYTES = 1000
_APPRISE_TYPES = {PROBLEM: "failure", RESOLVED: "success"}
# The services' size limits, minus space for a title. Apprise truncates the text for other services.
_APPRISE_MAX_BYTES = {"discord": 1700, "tgram": 3600, "pover": 1000, "ntfy": 3600, "ntfys": 3600}
_APPRISE_STATUS = re.compile(r"error=(\d{3})\b")  # its exit status is 1 for every failure
_UNKNOWN_MAILBOX = re.compile(r"\(55\d, b.5\.1\.1\b")  # RFC 3463, as smtplib prints it
_JOINED_BY_SEMICOLON = re.compile(r"@[\w.-]+;[^\s,]+@")
_MAIL_WITH_PASSWORD = re.compile(r"(?i)mailtos?://(?:[^?@]*:[^?]*@|.*[?&]pass(?:word)?=)")
_MAIL_ADDRESS = re.compile(r"(mailto:)?[^\s:/@]+@[^\s:/@]+")


class DeliveryRefused(Unavailable):
    """The receiver has answered with an error that may be due to the message's text.

    With `is_final`, a retry of the same message cannot succeed.
    """

    def __init__(self, reason: str, *, is_final: bool) -> None:
        super().__init__(reason)
        self.is_final = is_final


class AlertReceiver(Struct, frozen=True):
    """An alert destination.

    `alert_format` is a format of alert_formats.py, or "" in older records.
    """

    url: str
    is_heartbeat: bool = False
    alert_format: str = field(name="form", default="")

    @property
    def id(self) -> str:
        """Return 8 hex digits of the URL's hash; the backup webhook gets a different id."""
        key = f"backup {self.url}" if self.alert_format == alert_formats.BACKUP else self.url
        return hashlib.sha256(key.encode()).hexdigest()[:8]

    @property
    def gets_alerts(self) -> bool:
        """Return whether the receiver is neither a heartbeat nor the backup webhook."""
        return not self.is_heartbeat and self.alert_format != alert_formats.BACKUP

    @property
    def kind(self) -> str:
        """Return "heartbeat", "apprise" (not HTTP), "webhook" (JSON), or the format's name."""
        if self.is_heartbeat:
            return "heartbeat"
        if not self.url.lower().startswith(("http://", "https://")):
            return "apprise"
        format_name = self.alert_format or self.choose_format()
        return "webhook" if format_name == alert_formats.JSON else format_name

    def choose_format(self) -> str:
        """Return the stored format or JSON, unless the URL's service accepts only its own."""
        detected = alert_formats.detect_format(self.url)
        return (
            detected
            if detected in alert_formats.REJECTS_GENERIC_JSON
            else self.alert_format or alert_formats.JSON
        )

    @property
    def address(self) -> str:
        """The scheme, with the host of an HTTP URL. Any other part may be a secret."""
        scheme = self.url.partition("://")[0]
        if self.kind == "apprise":
            return f"{scheme}://…"
        return f"{scheme}://{urlsplit(self.url).netloc.rpartition('@')[2]}/…"


async def check_receiver(receiver: AlertReceiver) -> None:
    """Raise InvalidArgument if nothing can be sent to the URL, Unsupported without Apprise.

    An Apprise URL is checked by a dry run; an HTTP URL only syntactically.
    """
    url = receiver.url
    if _MAIL_ADDRESS.fullmatch(url):
        raise InvalidArgument(f"email needs an SMTP server: write {EMAIL_URL_EXAMPLE}")
    if "://" not in url or not url.isprintable() or " " in url:
        raise InvalidArgument(
            "a receiver is a URL without spaces (write %20), such as https://example.com/hook"
        )
    if receiver.kind == "apprise":
        _check_recipients(url)
        status, output = await _run_apprise(url, "", "--dry-run")
        if status:
            reason = _find_apprise_error(output, url)
            hint = "`apprise --details` lists its services"
            raise InvalidArgument(f"Apprise doesn't accept this URL: {reason}", hint=hint)
        return
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0:
            return
    raise InvalidArgument(
        f"a {receiver.kind} needs an http or https URL with a valid host and port"
    )


class _RecipientsDropped(InvalidArgument):
    def __init__(self) -> None:
        super().__init__(
            "Apprise would send to only one of these recipients",
            hint="add a URL for each recipient; in a password, write & as %26 and ; as %3B",
        )


def _check_recipients(url: str) -> None:
    """Raise InvalidArgument for an email recipient that Apprise would silently drop.

    Checks the query of a `mailto` URL for repeated `to`, `cc` or `bcc` keys, addresses after a
    separator, and recipients without `@`. Ignores other URLs.
    """
    if not url.lower().startswith("mailto"):
        return
    query = url.partition("?")[2].replace(";", "&")  # Apprise splits at both
    seen: set[str] = set()
    for key, recipients in parse_qsl(query, keep_blank_values=True):
        if "@" in key:  # an address after a separator
            raise _RecipientsDropped
        header = key.lower()
        if header in seen:
            raise _RecipientsDropped
        if header in {"to", "cc", "bcc"}:
            seen.add(header)
            _check_addresses(recipients)


def _check_addresses(recipients: str) -> None:
    """Raise InvalidArgument for addresses joined by `;`, or for a recipient without `@`.

    The second check is skipped if the list has a `Name <address>` form.
    """
    if _JOINED_BY_SEMICOLON.search(recipients):
        raise _RecipientsDropped
    if "<" in recipients:  # a name may have commas
        return
    for recipient in recipients.split(","):
        if recipient.strip() and "@" not in recipient:
            raise InvalidArgument(f"{sanitize_line(recipient)} is not an email address")


async def explain_risk(receiver: AlertReceiver) -> str:
    """Return a warning for an email URL with a password and Apprise before 1.12, or else "".

    Those versions don't verify the SMTP server's certificate. An unknown version counts as old.
    """
    if not _MAIL_WITH_PASSWORD.match(receiver.url):
        return ""
    _, output = await _run_apprise("", "", "--version")
    version = re.search(r"Apprise v(\d+)\.(\d+)", output)
    if version and (int(version[1]), int(version[2])) >= (1, 12):
        return ""
    return (
        "Apprise before 1.12 doesn't check the SMTP server's certificate: use an account that "
        "only sends alerts"
    )


async def send(receiver: AlertReceiver, message: QueuedMessage | None, workers: Workers) -> None:
    """POST a message or pass it to Apprise; GET the URL for a heartbeat or without a message.

    Raises DeliveryRefused for a status that may be due to the text, Unavailable for other failures,
    and Unsupported without Apprise.
    """
    if message and receiver.kind == "apprise":
        await _send_by_apprise(receiver.url, message)
        return
    request = None
    if message and not receiver.is_heartbeat:
        request = alert_formats.render(receiver.choose_format(), message)
    try:
        async with (
            open_session(timeout=aiohttp.ClientTimeout(total=SEND_TIMEOUT_S)) as session,
            session.request(
                "POST" if request else "GET",
                receiver.url,
                data=request.body if request else None,
                headers=request.headers if request else None,
                ssl=await workers.run(make_client_context),
                proxy=read_proxies(os.environ).find(receiver.url),
                allow_redirects=request is None,  # a redirected POST loses its body
            ) as response,
        ):
            if response.status < 300:
                return
            reason = await _read_reason(response, receiver)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise Unavailable(_redact_url(describe_failure(error), receiver)) from error
    if response.status in _REJECTION_STATUSES | _POSSIBLE_REJECTION_STATUSES:
        raise DeliveryRefused(reason, is_final=response.status in _REJECTION_STATUSES)
    raise Unavailable(reason)


async def _read_reason(response: aiohttp.ClientResponse, receiver: AlertReceiver) -> str:
    """Return the HTTP status and the start of a non-HTML body, with the URL redacted."""
    reason = f"HTTP {response.status} {sanitize_line(response.reason or '')}"
    body = b""
    if response.content_type != "text/html":
        with suppress(aiohttp.ClientError, OSError):
            body = await read_up_to(response, _MAX_REASON_BYTES)
    text = " ".join(body.decode(errors="replace").split())
    return f"{reason}: {_redact_url(text, receiver)}" if text else reason


async def _send_by_apprise(url: str, message: QueuedMessage) -> None:
    """Send through Apprise, truncating the text to the service's limit.

    Raises a final DeliveryRefused for an unknown mailbox or a 4xx status other than 408 and 429,
    else Unavailable.
    """
    scheme = url.partition("://")[0].lower()
    text = (
        message.truncate(_APPRISE_MAX_BYTES[scheme])
        if scheme in _APPRISE_MAX_BYTES
        else message.text
    )
    if "overflow" not in parse_qs(url.partition("?")[2]):
        url += "&overflow=truncate" if "?" in url else "?overflow=truncate"
    if scheme in {"mailto", "mailtos"}:
        text = remove_fences(text)
        # Apprise's HTML part has only non-breaking spaces, so its lines would not wrap.
        if "format" not in parse_qs(url.partition("?")[2]):
            url += "&format=text"
    notification_type = _APPRISE_TYPES.get(message.event, "info")
    has_failed, output = await _run_apprise(
        url, text, f"--title={message.title}", "-n", notification_type
    )
    if not has_failed:
        return
    reason = _find_apprise_error(output, url)
    match = _APPRISE_STATUS.search(reason)
    status = int(match[1]) if match else 0
    # One URL may have several chats. Those that accepted the message would get it again on each
    # retry.
    if (400 <= status < 500 and status not in _RETRYABLE_STATUSES) or _UNKNOWN_MAILBOX.search(
        reason
    ):
        raise DeliveryRefused(f"Apprise failed: {reason}", is_final=True)
    raise Unavailable(f"Apprise failed: {reason}")


async def _run_apprise(url: str, body: str, *arguments: str) -> tuple[int, str]:
    """Run Apprise; return its exit status and its output, which may contain the URL.

    Raises Unsupported if Apprise is missing, and Unavailable if it can't start or times out.
    """
    if not (program := APPRISE.find()):
        raise Unsupported("URLs other than http and https need Apprise", hint=APPRISE.hint())
    pipe = asyncio.subprocess.PIPE
    environment = {**os.environ, "APPRISE_URLS": url, "PYTHONUTF8": "1"}
    try:
        process = await asyncio.create_subprocess_exec(
            program,
            "-v",
            *arguments,
            env=environment,
            stdin=pipe,
            stdout=pipe,
            stderr=asyncio.subprocess.STDOUT,
        )
    except OSError as error:
        raise Unavailable(f"can't run {program}: {error}") from error
    try:
        async with asyncio.timeout(2 * SEND_TIMEOUT_S):
            output, _ = await process.communicate(body.encode())
    except TimeoutError as error:
        raise Unavailable(
            f"Apprise failed: it took longer than {2 * SEND_TIMEOUT_S:g} s"
        ) from error
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    return process.returncode or 0, output.decode(errors="replace")


def _find_apprise_error(output: str, url: str) -> str:
    """Return Apprise's first warning or error with the URL redacted, or "no reason given"."""
    lines = output.splitlines()
    reason = next(
        (line for line in lines if " - WARNING - " in line or " - ERROR - " in line),
        "no reason given",
    )
    return _redact_url(reason.split(" - ", 2)[-1], AlertReceiver(url))


def _redact_url(text: str, receiver: AlertReceiver) -> str:
    """Return `text` as a sanitized line, with the secret parts of the receiver's URL redacted.

    Those are the parts of four or more characters that `address` doesn't show.
    """
    for part in sorted(re.findall(r"[^:/@?&=#,]{4,}", receiver.url), key=len, reverse=True):
        text = text if part in receiver.address else text.replace(part, "…")
    return sanitize_line(text)
