"""Map errors to HTTP statuses, and build the JSON body of an error response.

The Content-Type must be exactly `application/json`: the CLI compares the whole header, and prints
raw JSON when a charset follows.
"""

import errno
import logging

from aiohttp import web

from sampan.errors import (
    AlreadyExists,
    Cancelled,
    Conflict,
    DataLoss,
    Denied,
    Internal,
    InvalidArgument,
    NotFound,
    NotModified,
    SampanError,
    SystemFailed,
    Unauthenticated,
    Unavailable,
    Unsupported,
)
from sampan.wire import codec

log = logging.getLogger(__name__)


class PageNotFound(NotFound):
    """The path matches no route. The message is dockerd's, which clients know."""

    def __init__(self) -> None:
        super().__init__("page not found")


class BodyTooLarge(InvalidArgument):
    """A JSON body exceeds the limit."""


STATUS_BY_ERROR: dict[type[SampanError], int] = {
    InvalidArgument: 400,
    BodyTooLarge: 413,
    NotFound: 404,
    AlreadyExists: 409,
    Conflict: 409,
    NotModified: 304,
    Denied: 403,
    Unauthenticated: 401,
    Unavailable: 503,
    Unsupported: 501,
    Cancelled: 500,
    DataLoss: 500,
    Internal: 500,
}


def find_status(error: SampanError) -> int:
    """Return the HTTP status of the error's nearest mapped base class, or 500."""
    for kind in type(error).__mro__:
        if kind in STATUS_BY_ERROR:
            return STATUS_BY_ERROR[kind]
    return 500


def describe_error(error: SampanError) -> str:
    """Return the error's message for clients, with its hint in brackets."""
    return f"{error.message} ({error.hint})" if error.hint else error.message


def make_error_response(error: SampanError) -> web.Response:
    """Return `{"message": ...}` with the error's hint and HTTP status; a 304 has no body."""
    status = find_status(error)
    if status == 304:
        return web.Response(status=304)
    return web.Response(
        status=status,
        body=codec.encode({"message": describe_error(error)}),
        headers={"Content-Type": "application/json"},
    )


def describe_failure(error: Exception, *, operation: str) -> dict[str, object]:
    """Return `{"Status": ..., "Message": ...}` for a failure after the headers were sent.

    An unexpected error is logged.
    """
    failure = convert_error(error, operation=operation)
    return {"Status": find_status(failure), "Message": describe_error(failure)}


def convert_error(error: Exception, *, operation: str) -> SampanError:
    """Return a SampanError as is, an OSError as SystemFailed, and any other as Internal.

    Logs the traceback, except for a SampanError or ENOSPC.
    """
    if isinstance(error, SampanError):
        return error
    if isinstance(error, OSError) and error.errno == errno.ENOSPC:
        return SystemFailed(error)
    log.error("request failed what=%s", operation, exc_info=error)
    if isinstance(error, OSError):
        return SystemFailed(error)
    return Internal(f"{type(error).__name__}: {error}")
