"""Sending blobs and manifests to a registry.

A blob is uploaded as Docker does it: open an upload session (POST), send the whole body (PATCH),
and close it with the digest (PUT). An interrupted session is cancelled and restarted, because
registries differ in how they resume. Blobs are pushed before the manifest that references them; a
manifest is sent byte for byte.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import ExitStack, aclosing, suppress
from typing import BinaryIO
from urllib.parse import urlencode

import aiohttp

from sampan.errors import Internal
from sampan.lib.concurrency.workers import Workers
from sampan.oci.digest import Digest
from sampan.registry.auth import format_repository_scope
from sampan.registry.client import PULL_ACTIONS, Repository, is_missing
from sampan.registry.failures import (
    ErrorResponse,
    Unreachable,
    is_transfer_retryable,
    sleep_backoff,
)
from sampan.registry.resolver import ACCEPT_HEADER
from sampan.registry.transport import resolve_location

CHUNK_BYTES = 256 * 1024
_SUCCESS_STATUSES = (200, 201, 202, 204)  # registries differ: ECR answers a PATCH with 201

ChunkSource = Callable[[], AsyncGenerator[bytes, None]]
LazyDigest = Digest | Callable[[], Digest]
Progress = Callable[[int], None]  # bytes sent so far


class NoUploadLocation(Internal):
    def __init__(self, *, url: str) -> None:
        super().__init__(f"registry gave no upload location for {url}")


class BlobPusher:
    """Pushes blobs and manifests to one repository; disk reads run in `workers`."""

    def __init__(self, repository: Repository, workers: Workers) -> None:
        self._repository = repository
        self._workers = workers

    async def has_blob(self, digest: Digest) -> bool:
        """Return whether a HEAD request finds the blob; 403 and 405 count as missing."""
        return await self._exists(f"blobs/{digest}", {})

    async def has_manifest(self, digest: Digest) -> bool:
        """Return whether a HEAD request finds the manifest; 403 and 405 count as missing."""
        return await self._exists(f"manifests/{digest}", ACCEPT_HEADER)

    async def _exists(self, path: str, headers: dict[str, str]) -> bool:
        """Return whether a HEAD request finds `path`; 403 and 405 count as missing.

        Raises ErrorResponse for other errors.
        """
        try:
            async with self._repository.request("HEAD", path, headers=headers):
                return True
        except ErrorResponse as error:
            # Artifactory returns 403 for missing content, and some registries don't support HEAD.
            # If access is really denied, the upload reports why; a HEAD response has no body.
            if is_missing(error) or error.status in {403, 405}:
                return False
            raise

    async def mount(self, digest: Digest, source: str) -> bool:
        """Try a cross-repository blob mount from `source`, once; return False if it fails.

        An upload session that the registry opens instead is cancelled.
        """
        query = urlencode({"mount": digest, "from": source})
        try:
            async with self._repository.request(
                "POST",
                f"blobs/uploads/?{query}",
                headers={"Content-Length": "0"},
                expect=(201, 202),
                scopes=(format_repository_scope(source, PULL_ACTIONS),),
                retry=False,
            ) as response:
                if response.status == 201:
                    return True
                location = _read_location(response)
        except (ErrorResponse, Unreachable):
            return False  # no access to the source, or broken mounts: upload instead
        await self._cancel_session(location)
        return False

    async def upload(
        self, digest: Digest, size_bytes: int, open_blob: Callable[[], BinaryIO], progress: Progress
    ) -> None:
        """Upload a blob from the file that `open_blob` opens, again for each attempt.

        `progress` gets the bytes sent so far. Raises ErrorResponse, Unreachable after the last
        attempt.
        """

        async def chunks() -> AsyncGenerator[bytes, None]:
            with ExitStack() as stack:  # closes the file even if the open is cancelled
                file = await self._workers.run(lambda: stack.enter_context(open_blob()))
                while chunk := await self._workers.run(file.read, CHUNK_BYTES):
                    yield chunk

        await self.upload_stream(digest, size_bytes, chunks, progress)

    async def upload_stream(
        self, digest: LazyDigest, size_bytes: int | None, chunks: ChunkSource, progress: Progress
    ) -> None:
        """Upload a blob with retries; `chunks` is called again for each attempt.

        For a blob that is generated while uploading, pass no size, and a function as `digest`.
        Raises ErrorResponse, Unreachable.
        """
        attempts = self._repository.max_attempts
        for attempt in range(1, attempts):
            try:
                await self._upload_once(digest, size_bytes, chunks, progress)
                return
            except Unreachable:
                await sleep_backoff(attempt)
            except ErrorResponse as error:
                if not is_transfer_retryable(error):
                    raise
                await sleep_backoff(attempt, error)
        await self._upload_once(digest, size_bytes, chunks, progress)

    async def put_manifest(self, target: str, data: bytes, media_type: str) -> None:
        """Store a manifest under a tag or its digest: the commit point of a push.

        Temporary failures are retried. Raises ErrorResponse, Unreachable.
        """
        async with self._repository.request(
            "PUT",
            f"manifests/{target}",
            headers={"Content-Type": media_type},
            body=data,
            expect=_SUCCESS_STATUSES,
        ):
            pass

    async def _upload_once(
        self, digest: LazyDigest, size_bytes: int | None, chunks: ChunkSource, progress: Progress
    ) -> None:
        """Upload the blob in one session; delete the session on failure or cancellation.

        Without `size_bytes`, an error of `chunks` is raised as itself instead of as Unreachable.
        """
        location = await self._open_session()
        source_errors: list[Exception] = []  # aiohttp would report them as connection errors

        async def body() -> AsyncIterator[bytes]:
            yield b""  # sends the headers now: a proxy may close a connection that stays idle
            sent_bytes = 0
            try:
                async with aclosing(chunks()) as source:
                    async for chunk in source:
                        yield chunk
                        sent_bytes += len(chunk)
                        progress(sent_bytes)
            except Exception as error:
                source_errors.append(error)
                raise

        headers = {"Content-Type": "application/octet-stream"}
        if size_bytes is not None:
            headers["Content-Length"] = str(size_bytes)
        try:
            async with self._repository.request(
                "PATCH",
                location,
                headers=headers,
                body=b"" if size_bytes == 0 else body,
                expect=_SUCCESS_STATUSES,
                retry=False,
            ) as response:
                location = _read_location(response)
            await self._complete_session(location, digest() if callable(digest) else digest)
        except BaseException as error:
            await self._cancel_session(location)
            if source_errors and size_bytes is None and isinstance(error, Unreachable):
                raise source_errors[0] from None
            raise

    async def _open_session(self) -> str:
        """Start a blob upload, without a retry, and return its URL. Raises NoUploadLocation."""
        async with self._repository.request(
            "POST",
            "blobs/uploads/",
            headers={"Content-Length": "0"},
            expect=_SUCCESS_STATUSES,
            retry=False,
        ) as response:
            return _read_location(response)

    async def _complete_session(self, location: str, digest: Digest) -> None:
        """Complete the upload session with the blob's digest, without a retry.

        Raises ErrorResponse, Unreachable.
        """
        separator = "&" if "?" in location else "?"
        async with self._repository.request(
            "PUT",
            f"{location}{separator}{urlencode({'digest': digest})}",
            headers={"Content-Length": "0"},
            expect=(200, 201, 204),
            retry=False,
        ):
            pass

    async def _cancel_session(self, location: str) -> None:
        """Delete an upload session, ignoring failures: registries expire stale sessions."""
        with suppress(ErrorResponse, Unreachable):
            async with self._repository.request(
                "DELETE", location, expect=range(200, 500), retry=False
            ):
                pass


def _read_location(response: aiohttp.ClientResponse) -> str:
    """Return the absolute URL at which an upload continues. Raises NoUploadLocation."""
    if (location := response.headers.get("Location")) is None:
        raise NoUploadLocation(url=str(response.url))
    return resolve_location(str(response.url), location)
