"""Middleware that serves mirrored images before requests reach the hub's own registry.

    /v2/mirror/docker.io/library/nginx/...   docker pull HUB/mirror/docker.io/nginx
    /mirror/docker.io/v2/library/nginx/...   mirrors with a path
    /v2/library/nginx/...?ns=docker.io       containerd
    /v2/library/nginx/...                    mirrors without one: docker.io's official images,
                                             where the hub has none of that name

The last form is indistinguishable from a request for one of the hub's images. It is therefore
limited to names that accounts cannot claim, and to GET, because a push uses HEAD to decide which
uploads to skip.

Anybody who reaches the hub may pull, since engines send mirrors no credentials.
"""

import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import BinaryIO, Self
from urllib.parse import urlencode

from aiohttp import web
from msgspec import Struct

from sampan.errors import Cancelled, SampanError
from sampan.hub.db.engine import HubDatabase
from sampan.hub.mirror.cache import MirrorCacheStore
from sampan.hub.mirror.downloads import Download, DownloadManager
from sampan.hub.mirror.manifests import (
    MirrorManifestCache,
    convert_upstream_error,
    is_missing_or_forbidden,
)
from sampan.hub.mirror.settings import Upstream, expand_name
from sampan.hub.mirror.upstreams import UpstreamClient
from sampan.hub.v2 import repositories
from sampan.hub.v2.errors import (
    API_VERSION_HEADERS,
    BlobUnknown,
    NameUnknown,
    OperationUnsupported,
    convert_error,
    make_error_response,
)
from sampan.hub.v2.names import (
    RegistryResource,
    RequestTarget,
    check_digest,
    check_tag,
    is_digest,
    parse_path,
)
from sampan.hub.v2.serving import (
    BlobSender,
    is_not_modified,
    make_not_modified_response,
    send_chunks,
)
from sampan.lib.concurrency.tasks import TaskGroup, background_tasks, run_periodically
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.web.proxies import read_proxies
from sampan.oci import mediatypes
from sampan.registry.settings import HUB_DOMAIN

log = logging.getLogger(__name__)

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

EVICTION_INTERVAL_S = 60.0
PREFIX = "mirror"
OFFICIAL_PREFIX = "library/"


class MirrorRequest(Struct, frozen=True):
    """A request for mirrored content; with `is_ambiguous` it may be meant for the hub itself."""

    upstream: Upstream
    name: str
    target: RequestTarget
    is_ambiguous: bool = False


class Mirror:
    """The pull-through cache. Its `middleware` works while the context is entered."""

    def __init__(
        self,
        upstreams: tuple[Upstream, ...],
        *,
        root: Path,
        quota: int,
        age_s: int,
        database: HubDatabase,
        workers: Workers,
    ) -> None:
        self._upstreams = {upstream.name: upstream for upstream in upstreams}
        self._database = database
        self._workers = workers
        self._cache = MirrorCacheStore(root / PREFIX, quota)
        self._client = UpstreamClient(upstreams, read_proxies(os.environ))
        self._manifests = MirrorManifestCache(self._client, self._cache, workers, age_s=age_s)
        self._downloads = DownloadManager(self._client, self._cache, workers)
        self._sender = BlobSender(self._cache.blobs, workers)
        self._exit_stack = AsyncExitStack()
        self._tasks: TaskGroup

    async def __aenter__(self) -> Self:
        """Start periodic cache eviction. Exiting cancels downloads and closes the client."""
        self._exit_stack.push_async_callback(self._client.close)
        self._tasks = await self._exit_stack.enter_async_context(background_tasks())
        evict = partial(self._workers.run, self._cache.evict_if_needed)
        error_message = "mirrored images not tidied"
        self._tasks.create_task(
            run_periodically(
                evict,
                interval_s=EVICTION_INTERVAL_S,
                initial_delay_s=EVICTION_INTERVAL_S,
                error_message=error_message,
            )
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._exit_stack.aclose()

    @property
    def middleware(self) -> "Callable[..., Awaitable[web.StreamResponse]]":
        """Return the middleware that answers requests for mirrored images and passes on others.

        Errors become registry error responses. An ambiguous request is passed on if the hub has
        that repository or mirroring fails.
        """

        @web.middleware
        async def mirror(request: web.Request, handler: Handler) -> web.StreamResponse:
            mirrored = self.match_request(request)
            if mirrored is None or (mirrored.is_ambiguous and await self._is_local(mirrored.name)):
                return await handler(request)
            try:
                return await self._handle(request, mirrored)
            except ConnectionError as error:
                return make_error_response(Cancelled(str(error) or "client went away"))
            except Exception as error:  # noqa: BLE001 - the boundary of a request
                if mirrored.is_ambiguous:
                    return await handler(request)
                return make_error_response(
                    convert_error(error, operation=f"{request.method} {request.path}")
                )

        return mirror

    def match_request(self, request: web.Request) -> MirrorRequest | None:
        """Return what a request asks of a mirrored registry; None if it is for the hub itself.

        An unknown upstream or an invalid registry path also gives None. Without a mirror prefix or
        `ns`, only a GET of a manifest or blob below library/ matches, as an ambiguous request for
        docker.io.
        """
        path = request.path
        upstream_name = request.query.get("ns", "")
        if path.startswith(f"/{PREFIX}/"):
            upstream_name, _, rest = path.removeprefix(f"/{PREFIX}/").partition("/")
            path = f"/{rest}"
        if not path.startswith("/v2"):
            return None
        try:
            target = parse_path(path)
        except SampanError:
            return None
        if upstream_name:
            upstream = self._upstreams.get(upstream_name)
            return (
                MirrorRequest(upstream, expand_name(upstream, target.name), target)
                if upstream
                else None
            )
        prefix, _, rest = target.name.partition("/")
        if prefix == PREFIX:
            first, _, name = rest.partition("/")
            upstream = self._upstreams.get(first)
            return (
                MirrorRequest(upstream, expand_name(upstream, name), target)
                if upstream and name
                else None
            )
        upstream = self._upstreams.get(HUB_DOMAIN)
        is_read = request.method == "GET" and target.resource in {
            RegistryResource.MANIFEST,
            RegistryResource.BLOB,
        }
        if upstream is None or not is_read or not target.repository.startswith(OFFICIAL_PREFIX):
            return None
        return MirrorRequest(upstream, target.repository, target, is_ambiguous=True)

    async def _is_local(self, name: str) -> bool:
        """Return whether the hub itself has a repository of this name."""
        repository_id = await self._database.read(repositories.find_id, name)
        return repository_id is not None

    async def _handle(self, request: web.Request, mirrored: MirrorRequest) -> web.StreamResponse:
        """Serve /v2/, a manifest, a blob, the tag list or referrers.

        Raises OperationUnsupported for other resources and for methods other than GET and HEAD.
        """
        if request.method not in {"GET", "HEAD"}:
            raise OperationUnsupported("a mirror is for pulling only")
        if mirrored.target.resource is RegistryResource.BASE:
            return web.json_response({}, headers=API_VERSION_HEADERS)
        if mirrored.target.resource is RegistryResource.MANIFEST:
            return await self._send_manifest(request, mirrored)
        if mirrored.target.resource is RegistryResource.BLOB:
            return await self._send_blob(request, mirrored)
        if mirrored.target.resource is RegistryResource.TAGS:
            return await self._send_list(request, mirrored, "tags/list", "application/json")
        if mirrored.target.resource is RegistryResource.REFERRERS:
            path = f"referrers/{check_digest(mirrored.target.item)}"
            return await self._send_list(request, mirrored, path, mediatypes.OCI_INDEX)
        raise OperationUnsupported("a mirror is for pulling only")

    async def _send_list(
        self, request: web.Request, mirrored: MirrorRequest, path: str, media_type: str
    ) -> web.Response:
        """Pass on upstream's list of tags or referrers; lists aren't cached.

        Forwards the query without `ns`, and points the next-page Link at the mirror. Raises
        NameUnknown if upstream reports it missing or forbidden, and otherwise the converted
        upstream error.
        """
        query = {name: value for name, value in request.query.items() if name != "ns"}
        if query:
            path += f"?{urlencode(query)}"
        try:
            payload, next_query = await self._client.read_list(
                mirrored.upstream, mirrored.name, path
            )
        except SampanError as error:
            if is_missing_or_forbidden(error):
                raise NameUnknown(mirrored.name) from error
            raise convert_upstream_error(mirrored.upstream, error) from error
        headers = {
            **API_VERSION_HEADERS,
            "Content-Type": media_type,
            "X-Content-Type-Options": "nosniff",
        }
        if next_query:
            ns_param = f"&ns={mirrored.upstream.name}" if "ns" in request.query else ""
            headers["Link"] = f'<{request.rel_url.raw_path}?{next_query}{ns_param}>; rel="next"'
        return web.Response(body=payload, headers=headers)

    async def _send_manifest(
        self, request: web.Request, mirrored: MirrorRequest
    ) -> web.StreamResponse:
        """Validate the reference; serve the mirrored manifest with digest and ETag, or 304."""
        item = mirrored.target.item
        reference = check_digest(item) if is_digest(item) else check_tag(item)
        cached, payload = await self._manifests.get(mirrored.upstream, mirrored.name, reference)
        if is_not_modified(request, cached.digest):
            return make_not_modified_response(cached.digest)
        headers = {
            **API_VERSION_HEADERS,
            "Content-Type": cached.media_type,
            "Docker-Content-Digest": cached.digest,
            "ETag": f'"{cached.digest}"',
            "X-Content-Type-Options": "nosniff",  # the web pages have the same origin
        }
        return web.Response(body=payload, headers=headers)

    async def _send_blob(self, request: web.Request, mirrored: MirrorRequest) -> web.StreamResponse:
        """Serve a blob from the cache, or stream it while it is downloaded into the cache.

        A range request waits for the complete download. HEAD does not start a download. Raises
        BlobUnknown if upstream reports the blob missing or forbidden.
        """
        digest = check_digest(mirrored.target.item)
        size = await self._workers.run(self._cache.find_size, digest)
        if size is not None:
            return await self._sender.send(request, digest, size)
        try:
            if request.method == "HEAD":
                _, blob = await self._client.stat_blob(mirrored.upstream, mirrored.name, digest)
                return await self._sender.send(request, digest, blob.size)
            download = self._downloads.join(self._tasks, mirrored.upstream, mirrored.name, digest)
            await download.wait(lambda: download.path is not None)
        except SampanError as error:
            if is_missing_or_forbidden(error):
                raise BlobUnknown(digest) from error
            raise convert_upstream_error(mirrored.upstream, error) from error
        file = (
            None if "Range" in request.headers else await self._workers.run(_open_partial, download)
        )
        if file is not None:
            with file:
                return await _stream_while_downloading(
                    request, digest, download, file, self._workers
                )
        await download.wait(lambda: False)
        size = await self._workers.run(self._cache.find_size, digest)
        if size is None:
            raise BlobUnknown(digest)
        return await self._sender.send(request, digest, size)


def _open_partial(download: Download) -> BinaryIO | None:
    """Open the download's staged file; None before the download starts or after it finishes."""
    try:
        return download.path.open("rb") if download.path else None
    except FileNotFoundError:
        return None


async def _stream_while_downloading(
    request: web.Request, digest: str, download: Download, file: BinaryIO, workers: Workers
) -> web.StreamResponse:
    """Stream a blob during its download.

    If the download fails, logs it, aborts the connection and raises ConnectionResetError.
    """
    assert download.size is not None
    response = web.StreamResponse(headers=API_VERSION_HEADERS)
    response.headers["Content-Type"] = "application/octet-stream"
    response.headers["Docker-Content-Digest"] = digest
    response.headers["X-Content-Type-Options"] = "nosniff"
    response.content_length = download.size
    position = 0
    await response.prepare(request)
    try:
        while position < download.size:
            end = await download.wait_beyond(position)
            position += await send_chunks(request, response, file, end - position, workers)
    except SampanError as error:
        log.warning(fields("mirror: download interrupted", digest=digest, reason=error.message))
        if request.transport is not None:
            request.transport.abort()  # an error body must not be mistaken for blob data
        raise ConnectionResetError from error
    await response.write_eof()
    return response
