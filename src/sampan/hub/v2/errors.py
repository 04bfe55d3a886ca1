"""The registry's errors, and their mapping to the protocol's codes and bodies.

    {"errors": [{"code": "BLOB_UNKNOWN", "message": "...", "detail": {...}}]}

The registry's own errors are RegistryFailure with a code; all others (access, storage, database)
get a code by their kind.
"""

import logging
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from aiohttp import web

from sampan.errors import (
    DataLoss,
    Denied,
    InvalidArgument,
    NotFound,
    SampanError,
    SystemFailed,
    Unauthenticated,
    Unavailable,
    Unsupported,
)
from sampan.hub.accounts.throttle import TooManyAttempts

log = logging.getLogger(__name__)

API_VERSION_HEADERS = {"Docker-Distribution-Api-Version": "registry/2.0"}


class RegistryFailure(SampanError):
    """An error with a `code` and `status` of the distribution specification."""

    code = "UNKNOWN"
    status = 500

    def __init__(self, message: str, **detail: Any) -> None:
        super().__init__(message)
        self.detail: Mapping[str, Any] | Sequence[Any] = detail
        self.headers: Mapping[str, str] = {}


class BlobUnknown(RegistryFailure):
    code = "BLOB_UNKNOWN"
    status = 404

    def __init__(self, digest: str) -> None:
        super().__init__("blob unknown to registry", digest=digest)


class UploadInvalid(RegistryFailure):
    code = "BLOB_UPLOAD_INVALID"
    status = 400


class UploadUnknown(RegistryFailure):
    code = "BLOB_UPLOAD_UNKNOWN"
    status = 404

    def __init__(self, upload_id: str) -> None:
        super().__init__("blob upload unknown to registry", uuid=upload_id)


class DigestInvalid(RegistryFailure):
    code = "DIGEST_INVALID"
    status = 400

    def __init__(self, digest: str, reason: str) -> None:
        super().__init__("provided digest did not match uploaded content", digest=digest)
        self.detail = {"digest": digest, "reason": reason}


class ManifestBlobUnknown(RegistryFailure):
    """A manifest references missing content. The response has one error per digest."""

    code = "MANIFEST_BLOB_UNKNOWN"
    status = 400

    def __init__(self, digests: Sequence[str]) -> None:
        super().__init__("manifest references something unknown to registry")
        self.digests = digests


class ManifestInvalid(RegistryFailure):
    code = "MANIFEST_INVALID"
    status = 400


class ManifestTooLarge(RegistryFailure):
    code = "SIZE_INVALID"
    status = 413

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"manifests have at most {max_bytes} bytes")


class ManifestUnknown(RegistryFailure):
    code = "MANIFEST_UNKNOWN"
    status = 404

    def __init__(self, name: str, reference: str) -> None:
        super().__init__("manifest unknown", name=name, reference=reference)


class NameInvalid(RegistryFailure):
    code = "NAME_INVALID"
    status = 400

    def __init__(self, name: str) -> None:
        super().__init__("invalid repository name", name=name)


class NameUnknown(RegistryFailure):
    code = "NAME_UNKNOWN"
    status = 404

    def __init__(self, name: str) -> None:
        super().__init__("repository name not known to registry", name=name)


class SizeInvalid(RegistryFailure):
    code = "SIZE_INVALID"
    status = 400


class TagInvalid(RegistryFailure):
    code = "TAG_INVALID"
    status = 400

    def __init__(self, tag: str) -> None:
        super().__init__(
            "invalid tag: a tag has up to 128 letters, digits, underscores, periods and hyphens, "
            "and begins with none of the last two",
            tag=tag,
        )


class RangeInvalid(RegistryFailure):
    """A range that can't be served or appended; `headers` tell the client the right one."""

    code = "RANGE_INVALID"
    status = 416

    def __init__(self, message: str, headers: Mapping[str, str]) -> None:
        super().__init__(message)
        self.headers = headers


class PageNumberInvalid(RegistryFailure):
    code = "PAGINATION_NUMBER_INVALID"
    status = 400

    def __init__(self, n: str) -> None:
        super().__init__("invalid number of results requested", n=n)


class OperationUnsupported(RegistryFailure):
    code = "UNSUPPORTED"
    status = 405


class EndpointNotFound(RegistryFailure):
    code = "UNSUPPORTED"
    status = 404

    def __init__(self, path: str) -> None:
        super().__init__("page not found", path=path)


# Error class, HTTP status and error code. The first match applies.
_ERROR_CODES: tuple[tuple[type[SampanError], int, str], ...] = (
    (Unauthenticated, 401, "UNAUTHORIZED"),
    (TooManyAttempts, 429, "TOOMANYREQUESTS"),
    (Denied, 403, "DENIED"),
    (NotFound, 404, "NAME_UNKNOWN"),
    (InvalidArgument, 400, "UNSUPPORTED"),
    (Unsupported, 405, "UNSUPPORTED"),
    (Unavailable, 503, "UNAVAILABLE"),
    (DataLoss, 500, "UNKNOWN"),
)


def make_error_response(error: SampanError) -> web.Response:
    """Build the distribution API's JSON response for an error, with the API version header.

    Adds the error's own headers, WWW-Authenticate for a challenge, and Retry-After when throttled.
    ManifestBlobUnknown gives one entry per digest.
    """
    status, code = _get_status(error)
    headers = dict(API_VERSION_HEADERS)
    details: list[Any] = [getattr(error, "detail", None) or None]  # quota errors have it too
    if isinstance(error, RegistryFailure):
        headers |= error.headers
    challenge = getattr(error, "challenge", None)  # set by AuthChallenge
    if challenge:
        headers["WWW-Authenticate"] = challenge
    if isinstance(error, TooManyAttempts):
        headers["Retry-After"] = str(error.wait_s)
    if isinstance(error, ManifestBlobUnknown):
        details = [{"digest": digest} for digest in error.digests]
    entries = [{"code": code, "message": error.message, "detail": detail} for detail in details]
    return web.Response(
        status=status,
        body=msgspec.json.encode({"errors": entries}),
        content_type="application/json",
        headers=headers,
    )


def _get_status(error: SampanError) -> tuple[int, str]:
    """Return the error's HTTP status and distribution code; (500, "UNKNOWN") by default."""
    if isinstance(error, RegistryFailure):
        return error.status, error.code
    for kind, status, code in _ERROR_CODES:
        if isinstance(error, kind):
            return status, code
    return 500, "UNKNOWN"


def convert_error(error: Exception, *, operation: str) -> SampanError:
    """Convert any exception into a SampanError, which is itself returned unchanged.

    An OSError is logged and becomes SystemFailed. Anything else is logged with its traceback and
    becomes "internal error".
    """
    if isinstance(error, SampanError):
        return error
    if isinstance(error, OSError):
        log.error("request failed what=%s reason=%s", operation, error)
        return SystemFailed(error)
    log.error("request failed what=%s", operation, exc_info=error)
    return SampanError("internal error")
