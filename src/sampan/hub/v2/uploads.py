"""Blob upload sessions.

    ROOT/staging/ID     the received data; its length is the upload offset (session.py)
    row in `uploads`    which repository the session belongs to

Where hubs share their uploads, the bytes are in the bucket, too (shared_uploads.py).
"""

import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from aiohttp import StreamReader
from msgspec import field
from sqlalchemy import Connection, delete, insert, select

from sampan.errors import Unavailable
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import uploads
from sampan.hub.v2 import repositories
from sampan.hub.v2.errors import UploadUnknown
from sampan.hub.v2.session import BlobUpload
from sampan.hub.v2.shared_uploads import UploadChunkStore, fetch_chunks, publish_chunk
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent

log = logging.getLogger(__name__)

MAX_CACHED_SESSIONS = 1000  # sessions cached with their hash state; any excess is assumed abandoned

ReserveQuota = Callable[[int], Awaitable[None]]


class BlobUploads(BaseComponent, kw_only=True):
    """All upload sessions of the hub; `chunk_store` is for hubs that share their uploads."""

    database: HubDatabase
    staging: Path
    workers: Workers
    chunk_store: UploadChunkStore | None = None
    _sessions: dict[str, BlobUpload] = field(default_factory=dict)

    async def start(self, ensure: Callable[[Connection], int]) -> BlobUpload:
        """Open a session in the repository that `ensure` finds or makes."""
        upload_id = secrets.token_hex(16)

        def insert_row(connection: Connection) -> int:
            repository_id = ensure(connection)
            connection.execute(
                insert(uploads).values(
                    id=upload_id, repository_id=repository_id, started_ns=time.time_ns()
                )
            )
            return repository_id

        repository_id = await self.database.write(insert_row)
        return self._cache_session(upload_id, repository_id)

    def _cache_session(self, upload_id: str, repository_id: int) -> BlobUpload:
        """Create and cache an upload session, dropping old idle ones if there are too many."""
        if len(self._sessions) >= MAX_CACHED_SESSIONS:
            idle = [session.id for session in self._sessions.values() if session.is_idle]
            for oldest in idle[: MAX_CACHED_SESSIONS // 10]:
                del self._sessions[oldest]
        session = BlobUpload(upload_id, repository_id, self.staging / upload_id)
        self._sessions[upload_id] = session
        return session

    async def start_monolithic(self, ensure: Callable[[Connection], int]) -> BlobUpload:
        """Open a session for one request: no other can continue it, so it needs no row."""
        repository_id = await self.database.write(ensure)
        upload_id = secrets.token_hex(16)
        return BlobUpload(upload_id, repository_id, self.staging / upload_id, is_resumable=False)

    async def get(self, repository: str, upload_id: str) -> BlobUpload:
        """Return an upload session, first fetching any data that other hubs received.

        Raises UploadUnknown if the repository has no such upload.
        """

        def find_repository_id(connection: Connection) -> int | None:
            return connection.scalars(
                select(uploads.c.repository_id).filter_by(
                    id=upload_id, repository_id=repositories.find_id(connection, repository)
                )
            ).first()

        repository_id = await self.database.read(find_repository_id)
        if repository_id is None:
            self._sessions.pop(upload_id, None)
            raise UploadUnknown(upload_id)
        session = self._sessions.get(upload_id) or self._cache_session(upload_id, repository_id)
        if self.chunk_store is not None:
            await self.workers.run(fetch_chunks, session, self.chunk_store)
        return session

    async def receive(
        self, session: BlobUpload, owner: object, body: StreamReader, reserve: ReserveQuota
    ) -> None:
        """Append a request body; the connection buffers the next chunk while one is written.

        If the body is truncated, the chunks received so far remain in the session. `reserve` is
        called with each chunk's length and raises if the chunk does not fit.
        """
        while chunk := await body.readany():
            await reserve(len(chunk))
            await self.workers.run(session.append, owner, chunk)
            del chunk  # free the memory, because the client may stall

    async def release(self, session: BlobUpload, owner: object) -> None:
        """Share the request's bytes with the other hubs, and give up its write access."""
        try:
            if self.chunk_store is not None:
                await self.workers.run(publish_chunk, session, owner, self.chunk_store)
        finally:
            await self.workers.run(session.release, owner)

    async def cancel(self, session: BlobUpload) -> None:
        """Delete an upload's row, session, staged file and shared chunks."""

        statement = delete(uploads).filter_by(id=session.id)
        await self.database.write(lambda connection: connection.execute(statement))
        await self.end(session.id)
        await self.workers.run(session.remove)

    async def expire(self, upload_ids: Sequence[str]) -> None:
        """Delete abandoned uploads with their bytes."""
        statement = delete(uploads).where(uploads.c.id.in_(upload_ids))
        await self.database.write(lambda connection: connection.execute(statement))
        await self.remove_data(upload_ids)

    async def remove_data(self, upload_ids: Sequence[str]) -> None:
        """Remove the sessions, files and shared chunks of uploads whose rows are already gone."""
        for upload_id in upload_ids:
            session = self._sessions.get(upload_id)
            session = session or BlobUpload(upload_id, 0, self.staging / upload_id)
            await self.end(upload_id)
            await self.workers.run(session.remove)

    async def end(self, upload_id: str) -> None:
        """Forget an upload's session and remove its shared chunks, but not its row or file.

        An unavailable chunk store is only logged.
        """
        self._sessions.pop(upload_id, None)
        if self.chunk_store is not None:
            try:
                await self.workers.run(self.chunk_store.remove_chunks, upload_id)
            except Unavailable as error:
                log.warning(fields("pieces left in the bucket", upload=upload_id, reason=error))
