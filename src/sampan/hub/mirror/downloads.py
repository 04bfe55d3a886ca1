"""Upstream blob downloads, shared by all concurrent clients.

    upstream --> staged file --digest valid--> cache
                     |
                     `--> client, client, client    each reads the file as it grows

The last chunk is withheld until the digest is verified, so no client receives a corrupt blob in
full. A download continues after its clients disconnect.
"""

import asyncio
import os
import tempfile
from collections.abc import Callable
from contextlib import aclosing
from functools import partial
from pathlib import Path

from msgspec import field

from sampan.errors import SampanError
from sampan.hub.mirror.cache import MirrorCacheStore
from sampan.hub.mirror.settings import Upstream
from sampan.hub.mirror.upstreams import UpstreamClient
from sampan.hub.v2.errors import convert_error
from sampan.hub.v2.names import get_algorithm, make_hasher
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.registry.failures import BlobCorrupt
from sampan.registry.fetcher import stream_blob

CHUNK_BYTES = 1 << 20


class Download:
    """The progress of one blob's download; the file at `path` exists until it finishes."""

    def __init__(self) -> None:
        self.size: int | None = None  # None until the upstream reports it
        self.path: Path | None = None
        self.is_done = False
        self._readable_bytes = 0
        self._failure: SampanError | None = None
        self._changed = asyncio.Condition()

    async def update(self, mutate: Callable[[], None]) -> None:
        """Call `mutate` and wake all tasks waiting for this download."""
        async with self._changed:
            mutate()
            self._changed.notify_all()

    def publish(self, end: int) -> None:
        """Let clients read the file up to `end`. Does not wake waiters."""
        self._readable_bytes = end

    def end(self, failure: SampanError | None) -> None:
        """Mark the download as done, with its failure if any. Does not wake waiters."""
        self._failure = failure
        self.is_done = True

    async def wait(self, ready: Callable[[], bool]) -> None:
        """Wait until `ready()` or the download's end. Raises the download's failure."""
        async with self._changed:
            await self._changed.wait_for(lambda: self.is_done or ready())
        if self._failure is not None:
            raise self._failure

    async def wait_beyond(self, position: int) -> int:
        """Wait until more than `position` may be read, and return the readable end.

        Also returns when the download ends, and raises its failure.
        """
        await self.wait(lambda: self._readable_bytes > position)
        return self._readable_bytes


class DownloadManager(BaseComponent):
    """The downloads in progress, by registry, repository and digest."""

    client: UpstreamClient
    cache: MirrorCacheStore
    workers: Workers
    _running: dict[tuple[str, str, str], Download] = field(default_factory=dict)

    def join(self, tasks: TaskGroup, upstream: Upstream, name: str, digest: str) -> Download:
        """Return the blob's download, starting it in `tasks` if none is in progress."""
        key = (upstream.name, name, digest)
        download = self._running.get(key)
        if download is None:
            download = self._running[key] = Download()
            tasks.create_task(self._run(download, upstream, name, digest))
        return download

    async def _run(self, download: Download, upstream: Upstream, name: str, digest: str) -> None:
        """Fetch the blob unless it is cached, then report the outcome to the waiting clients.

        Errors go to the clients instead of being raised. Always unregisters the download.
        """
        failure: SampanError | None = None
        try:
            if await self.workers.run(self.cache.find_size, digest) is None:
                await self._fetch(download, upstream, name, digest)
        except Exception as error:  # noqa: BLE001 - task boundary: reported to the clients
            failure = convert_error(error, operation=f"mirror {upstream.name}/{name} {digest}")
        finally:
            del self._running[upstream.name, name, digest]
        await download.update(lambda: download.end(failure))

    async def _fetch(self, download: Download, upstream: Upstream, name: str, digest: str) -> None:
        """Make room in the cache and download the blob, publishing progress to `download`.

        The last chunk is published only after the digest is verified, and the staged file is always
        removed. Raises DiskFull or BlobCorrupt.
        """
        repository, descriptor = await self.client.stat_blob(upstream, name, digest)
        size = descriptor.size
        await self.workers.run(self.cache.ensure_space, size)
        fd, temp_name = tempfile.mkstemp(dir=self.cache.staging)
        path = Path(temp_name)
        hasher = make_hasher(get_algorithm(digest))

        def write(data: bytes) -> None:
            out.write(data)
            out.flush()  # clients read it from the file
            hasher.update(data)

        def begin() -> None:
            download.size = size
            download.path = path

        try:
            with os.fdopen(fd, "wb") as out:
                await download.update(begin)
                end = 0
                async with aclosing(stream_blob(repository, descriptor)) as chunks:
                    buffer = bytearray()
                    async for chunk in chunks:
                        buffer += chunk
                        end += len(chunk)
                        if len(buffer) >= CHUNK_BYTES and end < size:
                            await self.workers.run(write, bytes(buffer))
                            buffer.clear()
                            await download.update(partial(download.publish, end))
                await self.workers.run(write, bytes(buffer))
            if f"{get_algorithm(digest)}:{hasher.hexdigest()}" != digest:
                raise BlobCorrupt(digest=digest)
            await self.workers.run(self.cache.put, digest, path)
            await download.update(lambda: download.publish(size))
        finally:
            await self.workers.run(path.unlink, missing_ok=True)
