"""Registry errors, worded as Docker clients expect, and the retry policy.

`Unreachable` means that there was no HTTP response, so the next endpoint may be tried;
`ErrorResponse` is an error response. Backoff grows from 0.25 to 8 seconds. Retry-After is honored
up to 30 seconds; a longer one fails immediately.
"""

import asyncio
import random
import time
from email.utils import parsedate_to_datetime

import aiohttp
import msgspec

from sampan.errors import DataLoss, Internal
from sampan.lib.web.bodies import read_up_to
from sampan.lib.web.failures import describe_failure

MAX_ERROR_BODY_BYTES = 64 * 1024  # the rest isn't read
INITIAL_BACKOFF_S = 0.25  # before the second attempt; doubled for each further one
MAX_BACKOFF_S = 8.0
MAX_RETRY_AFTER_S = 30.0

# 52x: Cloudflare's.
_TEMPORARY_STATUSES = frozenset({408, 429, 499, 500, 502, 503, 504, *range(520, 525)})


class ErrorItem(msgspec.Struct, frozen=True):
    """One entry of a registry's error body: `MANIFEST_UNKNOWN`, text."""

    code: str
    message: str

    def __str__(self) -> str:
        label = self.code.lower().replace("_", " ")
        return f"{label}: {self.message}" if label else self.message


class ErrorResponse(Internal):
    """The registry responded with an error status, possibly with a Retry-After."""

    def __init__(
        self,
        *,
        status: int,
        items: tuple[ErrorItem, ...],
        reason: str,
        retry_after_s: float | None = None,
    ) -> None:
        text = "\n".join(str(item) for item in items)
        if len(items) > 1:
            text = f"errors:\n{text}\n"
        super().__init__(text or f"received unexpected HTTP status: {status} {reason}")
        self.status = status
        self.items = items
        self.retry_after_s = retry_after_s
        self.is_final = False  # retries are exhausted, so callers must not retry

    def has_code(self, *codes: str) -> bool:
        return any(item.code in codes for item in self.items)


class Unreachable(Internal):
    """No response: connection refused or interrupted, unknown host, bad certificate, timeout."""

    def __init__(self, *, method: str, url: str, reason: str) -> None:
        super().__init__(f'{method.capitalize()} "{url}": {reason}')
        self.reason = reason


class NoBasicCredentials(Internal):
    """The registry requires Basic authentication, and there are no credentials."""

    def __init__(self, *, method: str, url: str) -> None:
        super().__init__(f'{method.capitalize()} "{url}": no basic auth credentials')


class BlobCorrupt(DataLoss):
    """The registry sent bytes that don't match the digest."""

    def __init__(self, *, digest: str) -> None:
        super().__init__(f"filesystem layer verification failed for digest {digest}")


class _ErrorEntry(msgspec.Struct, frozen=True):
    code: str = ""
    message: str = ""


class _ErrorBody(msgspec.Struct, frozen=True):
    errors: list[_ErrorEntry] = []
    details: str = ""  # token servers
    message: str = ""


async def read_error(response: aiohttp.ClientResponse) -> ErrorResponse:
    """Build the error of a response with an error status, whatever its body is.

    A 401 becomes DENIED if its challenge says `insufficient_scope`, and UNAUTHORIZED if its body
    has no errors. Retry-After is included.
    """
    items: tuple[ErrorItem, ...] = ()
    body = b""
    try:
        body = await read_up_to(response, MAX_ERROR_BODY_BYTES)
        parsed = msgspec.json.decode(body, type=_ErrorBody)
        items = tuple(ErrorItem(entry.code, entry.message) for entry in parsed.errors)
        if not items and (parsed.details or parsed.message):
            items = (ErrorItem("", parsed.details or parsed.message),)
    except (msgspec.MsgspecError, aiohttp.ClientError, OSError):
        pass
    if response.status == 401 and (denied := _find_denial(response)):
        # authenticated but not authorized: Docker reports "denied", regardless of the body
        items = (ErrorItem("DENIED", denied),)
    elif not items and response.status == 401:
        items = (ErrorItem("UNAUTHORIZED", "authentication required"),)
    return ErrorResponse(
        status=response.status,
        items=items,
        reason=response.reason or "",
        retry_after_s=parse_retry_after(response.headers.get("Retry-After", "")),
    )


def parse_retry_after(value: str) -> float | None:
    """Parse a Retry-After header (seconds or a date) into a delay; None if invalid."""
    if value.isdecimal():
        return float(value)
    try:
        return max(parsedate_to_datetime(value).timestamp() - time.time(), 0.0)
    except (ValueError, OverflowError):
        return None


def _find_denial(response: aiohttp.ClientResponse) -> str:
    """Return the reason of an `insufficient_scope` challenge (RFC 6750); "" without one."""
    for value in response.headers.getall("WWW-Authenticate", []):
        if value[:7].lower() == "bearer " and 'error="insufficient_scope"' in value:
            description = value.partition('error_description="')[2].partition('"')[0]
            return description or "requested access to the resource is denied"
    return ""


def make_unreachable(method: str, url: str, error: BaseException) -> Unreachable:
    """Build an Unreachable worded like Go's net errors, which users search for."""
    return Unreachable(method=method, url=url, reason=describe_failure(error))


def is_temporary(error: ErrorResponse) -> bool:
    """Return whether a prompt retry may succeed: for 408, 429, 499, 500, 502-504 and 520-524.

    Returns False if the error is final, reports a full disk, or has a Retry-After above 30 seconds.
    """
    if error.is_final or "no space left" in error.message:
        return False
    return error.status in _TEMPORARY_STATUSES and (error.retry_after_s or 0.0) <= MAX_RETRY_AFTER_S


def is_transfer_retryable(error: ErrorResponse) -> bool:
    """Return whether to restart a blob transfer after this error.

    True for temporary errors and for a lost upload session.
    """
    return is_temporary(error) or error.has_code("BLOB_UPLOAD_UNKNOWN", "BLOB_UPLOAD_INVALID")


async def sleep_backoff(attempt: int, error: ErrorResponse | None = None) -> None:
    """Sleep for the Retry-After of `error`, or else an exponential backoff with jitter.

    Retry-After is capped at 30 seconds.
    """
    jitter = random.uniform(0.75, 1.25)  # noqa: S311 - not a secret
    seconds = min(INITIAL_BACKOFF_S * 2 ** (attempt - 1), MAX_BACKOFF_S) * jitter
    if error is not None and error.retry_after_s is not None:
        seconds = min(error.retry_after_s, MAX_RETRY_AFTER_S)
    await asyncio.sleep(seconds)
