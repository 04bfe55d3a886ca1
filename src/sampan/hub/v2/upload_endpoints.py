"""Endpoints of uploads: start, append, status, finish, cancel, mount.

POST   .../blobs/uploads/                     202, a session
POST   .../blobs/uploads/?digest=D            201, the body is the whole blob
POST   .../blobs/uploads/?mount=D&from=NAME   201, or 202 and a session if the mount fails
PATCH  .../blobs/uploads/ID                   202; with Content-Range only in order (416)
PUT    .../blobs/uploads/ID?digest=D          201; a body is the last bytes
GET    .../blobs/uploads/ID                   204; DELETE 204
"""

import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

from aiohttp import web

from sampan.errors import Denied, NotFound, Unauthenticated
from sampan.hub.accounts.quota_settings import StorageQuotaExceeded
from sampan.hub.v2.blobs import VerifiedUpload
from sampan.hub.v2.calls import RegistryCall
from sampan.hub.v2.errors import (
    API_VERSION_HEADERS,
    DigestInvalid,
    NameInvalid,
    NameUnknown,
    RangeInvalid,
    SizeInvalid,
    UploadInvalid,
    UploadUnknown,
)
from sampan.hub.v2.names import canonicalize, check_digest, check_name, make_hasher
from sampan.hub.v2.quotas import QuotaUsage
from sampan.hub.v2.session import BlobUpload

# Errors that more data cannot fix: the session and its data are deleted.
_FATAL_ERRORS = (DigestInvalid, NameUnknown, StorageQuotaExceeded, UploadUnknown)
_CONTENT_RANGE = re.compile(r"(?:bytes )?(\d{1,18})-(\d{1,18})(?:/.*)?", re.ASCII)


async def start(call: RegistryCall) -> web.StreamResponse:
    """Start an upload session, or perform a blob mount or monolithic upload if requested.

    Creates the repository if it is missing. Raises DigestInvalid for an unsupported
    `digest-algorithm`, and StorageQuotaExceeded if no quota is left.
    """
    await call.require("push")
    if algorithm := call.query("digest-algorithm"):
        make_hasher(algorithm)
    if call.query("mount") and (mounted := await _mount(call)):
        return mounted
    if digest := call.query("digest"):
        return await _upload_monolithic(call, check_digest(digest))
    if usage := await call.parts.quotas.refresh_usage(call.target.repository):
        await _claim_quota(call, partial(usage.check, 1), usage)
    session = await call.parts.uploads.start(call.ensure_repository)
    return web.Response(status=202, headers=_make_progress_headers(call, session))


async def _mount(call: RegistryCall) -> web.Response | None:
    """Mount a blob from the repository `from` (default: this one), and respond with 201.

    Returns None, so that the client uploads it, if the source is invalid, not readable or does not
    have the blob. Raises DigestInvalid or StorageQuotaExceeded.
    """
    digest = check_digest(call.query("mount"))
    try:
        source = canonicalize(check_name(call.query("from") or call.target.name))
        await call.parts.access.require(call.request, source, "pull")
    except (Unauthenticated, Denied, NotFound, NameInvalid):
        return None
    quota_check = call.parts.quotas.make_check(call.target.repository)
    if not await call.parts.blobs.mount(call.ensure_repository, digest, source, quota_check):
        return None
    return _make_created_response(call, digest)


async def _upload_monolithic(call: RegistryCall, digest: str) -> web.Response:
    """Store a blob that comes in one request and respond with 201; delete its file on failure."""
    services = call.parts
    session = await services.uploads.start_monolithic(call.ensure_repository)
    try:
        await _finish(call, session, digest)
    except BaseException:
        await services.workers.run(session.remove)
        raise
    return _make_created_response(call, digest)


async def append(call: RegistryCall) -> web.StreamResponse:
    """Append the request's body to a blob upload; respond with 202 and the received range.

    Exceeding the quota also deletes the upload. Raises UploadUnknown, or an error for a bad
    Content-Range.
    """
    await call.require("push")
    session = await _get_session(call)
    uploads = call.parts.uploads
    async with _cancel_if_fatal(call, session), _reserve_quota(call, session) as counter:
        owner = session.acquire()
        try:
            _check_content_range(call, session)
            await uploads.receive(session, owner, call.request.content, counter.reserve)
        finally:
            await uploads.release(session, owner)
        await _get_session(call)  # its repository may have been removed meanwhile
    return web.Response(status=202, headers=_make_progress_headers(call, session))


async def get_status(call: RegistryCall) -> web.StreamResponse:
    """Respond with 204 and the range of bytes that an upload has received. Raises UploadUnknown."""
    await call.require("push")
    return web.Response(status=204, headers=_make_progress_headers(call, await _get_session(call)))


async def cancel(call: RegistryCall) -> web.StreamResponse:
    """Cancel a blob upload, discard its bytes, and respond with 204. Raises UploadUnknown."""
    await call.require("push")
    await call.parts.uploads.cancel(await _get_session(call))
    return web.Response(status=204, headers=API_VERSION_HEADERS)


async def finish(call: RegistryCall) -> web.StreamResponse:
    """Append the body, verify the query's digest, and commit the blob; respond with 201. Requires
    push access.

    Raises DigestInvalid for a missing or wrong digest. A mismatch, an exceeded quota or a removed
    repository also deletes the upload.
    """
    await call.require("push")
    session = await _get_session(call)
    digest = call.query("digest")
    if not digest:
        raise DigestInvalid("", "digest parameter missing")
    check_digest(digest)
    async with _cancel_if_fatal(call, session):
        await _finish(call, session, digest)
    await call.parts.uploads.end(session.id)
    return _make_created_response(call, digest)


@asynccontextmanager
async def _cancel_if_fatal(call: RegistryCall, session: BlobUpload) -> AsyncIterator[None]:
    """Cancel the upload and re-raise if the block raises an unrecoverable error."""
    try:
        yield
    except _FATAL_ERRORS:
        await call.parts.uploads.cancel(session)
        raise


class _QuotaCounter:
    """Counts one request's bytes against its namespace's quota, if there is one."""

    def __init__(self, call: RegistryCall, usage: QuotaUsage | None, session: BlobUpload) -> None:
        self._call = call
        self._usage = usage
        self._upload_id = session.id

    async def reserve(self, size: int) -> None:
        """Count `size` bytes, evicting abandoned uploads if needed. Raises StorageQuotaExceeded."""
        if self._usage is not None:
            await _claim_quota(
                self._call, partial(self._usage.reserve, self._upload_id, size), self._usage
            )

    def end(self, *, is_committed: bool) -> None:
        """Stop counting the upload as staged: it became a blob (`is_committed`) or was removed."""
        if self._usage is not None:
            self._usage.end(self._upload_id, is_committed=is_committed)


async def _claim_quota(call: RegistryCall, claim: Callable[[], None], usage: QuotaUsage) -> None:
    """Call `claim`; if the quota is full, remove abandoned uploads and try once more."""
    try:
        claim()
    except StorageQuotaExceeded:
        abandoned = usage.evict_abandoned()
        if not abandoned:
            raise
        await call.parts.uploads.expire(abandoned)
        claim()


@asynccontextmanager
async def _reserve_quota(call: RegistryCall, session: BlobUpload) -> AsyncIterator[_QuotaCounter]:
    """Count the request's bytes against the quota; reject it up front if its length can't fit.

    Marks the upload as active meanwhile. A fatal error stops counting it, and a disconnect marks it
    as evictable.
    """
    usage = await call.parts.quotas.refresh_usage(call.target.repository)
    counter = _QuotaCounter(call, usage, session)
    if usage is None:
        yield counter
        return
    usage.active.add(session.id)
    try:
        await _claim_quota(call, partial(usage.check, call.request.content_length or 0), usage)
        yield counter
    except _FATAL_ERRORS:
        counter.end(is_committed=False)
        raise
    except ConnectionError:
        usage.abandoned.add(session.id)
        raise
    finally:
        usage.active.discard(session.id)


async def _finish(call: RegistryCall, session: BlobUpload, digest: str) -> None:
    """Append the request's body, verify the digest, and commit the blob within the quota.

    If the commit fails, the session is reopened so that the client can retry.
    """
    uploads = call.parts.uploads
    async with _reserve_quota(call, session) as counter:
        owner = session.acquire()
        try:
            _check_content_range(call, session)
            await uploads.receive(session, owner, call.request.content, counter.reserve)
            await call.parts.workers.run(session.verify, owner, digest)
        finally:
            await uploads.release(session, owner)
        try:
            await call.parts.blobs.commit(
                VerifiedUpload(
                    repository=call.target.repository,
                    repository_id=session.repository_id,
                    digest=digest,
                    size=session.size,
                    upload_id=session.id if session.is_resumable else "",
                ),
                session.path,
                call.parts.quotas.make_check(call.target.repository),
            )
        except BaseException:
            session.reopen()
            raise
        counter.end(is_committed=True)


async def _get_session(call: RegistryCall) -> BlobUpload:
    """Return the upload in the request's path. Raises UploadUnknown."""
    return await call.parts.uploads.get(call.target.repository, call.target.item)


def _check_content_range(call: RegistryCall, session: BlobUpload) -> None:
    """Validate the chunk's Content-Range header, if present.

    Raises UploadInvalid if it is malformed, RangeInvalid if it does not start at the upload's
    offset, and SizeInvalid if it contradicts Content-Length.
    """
    header = call.request.headers.get("Content-Range")
    if header is None:
        return
    match = _CONTENT_RANGE.fullmatch(header)
    if match is None:
        raise UploadInvalid("invalid Content-Range", range=header)
    start = int(match[1])
    end = int(match[2])
    if start != session.size:
        raise RangeInvalid("chunk is out of order", _make_progress_headers(call, session))
    length = call.request.content_length
    if length is not None and end - start + 1 != length:
        raise SizeInvalid("Content-Range and Content-Length differ", range=header)


def _make_progress_headers(call: RegistryCall, session: BlobUpload) -> dict[str, str]:
    """Return the API version header with the upload's location, id and received range.

    The range is inclusive, and "0-0" for an empty upload.
    """
    return {
        **API_VERSION_HEADERS,
        "Location": call.path("blobs", "uploads", session.id),
        "Docker-Upload-UUID": session.id,
        "Range": f"0-{max(session.size - 1, 0)}",
    }


def _make_created_response(call: RegistryCall, digest: str) -> web.Response:
    """Build a 201 response with the blob's Location, its digest and the API version header."""
    headers = {"Location": call.path("blobs", digest), "Docker-Content-Digest": digest}
    return web.Response(status=201, headers=API_VERSION_HEADERS | headers)
