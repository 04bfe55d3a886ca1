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
from sampan.hub.v2.shared_uploads import Pieces, catch_up, share
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator

log = logging.getLogger(__name__)

REMEMBERED = 1000  # sessions cached with their hash state; any excess is assumed abandoned

Take = Callable[[int], Awaitable[None]]


class BlobUploads(Collaborator, kw_only=True):
    """All upload sessions of the hub; `chunk_store` is for hubs that share their uploads."""

    database: HubDatabase
    staging: Path
    workers: Workers
    pieces: Pieces | None = None
    _sessions: dict[str, BlobUpload] = field(default_factory=dict)

    async def start(self, ensure: Callable[[Connection], int]) -> BlobUpload:
        """Open a session in the repository that `ensure` finds or makes."""
        identifier = secrets.token_hex(16)

        def run(connection: Connection) -> int:
            repository_id = ensure(connection)
            connection.execute(
                insert(uploads).values(
                    id=identifier, repository_id=repository_id, started_ns=time.time_ns()
                )
            )
            return repository_id

        repository_id = await self.database.write(run)
        return self._remember(identifier, repository_id)

    def _remember(self, identifier: str, repository_id: int) -> BlobUpload:
        """Create and cache an upload session, dropping old idle ones if there are too many."""
        if len(self._sessions) >= REMEMBERED:
            idle = [session.id for session in self._sessions.values() if session.is_idle]
            for oldest in idle[: REMEMBERED // 10]:
                del self._sessions[oldest]
        session = BlobUpload(identifier, repository_id, self.staging / identifier)
        self._sessions[identifier] = session
        return session

    async def start_unlisted(self, ensure: Callable[[Connection], int]) -> BlobUpload:
        """Open a session for one request: no other can continue it, so it needs no row."""
        repository_id = await self.database.write(ensure)
        identifier = secrets.token_hex(16)
        return BlobUpload(identifier, repository_id, self.staging / identifier, is_listed=False)

    async def get(self, repository: str, identifier: str) -> BlobUpload:
        """Return an upload session, first fetching any data that other hubs received.

        Raises UploadUnknown if the repository has no such upload.
        """

        def run(connection: Connection) -> int | None:
            return connection.scalars(
                select(uploads.c.repository_id).filter_by(
                    id=identifier, repository_id=repositories.find_id(connection, repository)
                )
            ).first()

        repository_id = await self.database.read(run)
        if repository_id is None:
            self._sessions.pop(identifier, None)
            raise UploadUnknown(identifier)
        session = self._sessions.get(identifier) or self._remember(identifier, repository_id)
        if self.pieces is not None:
            await self.workers.run(catch_up, session, self.pieces)
        return session

    async def receive(
        self, session: BlobUpload, owner: object, body: StreamReader, take: Take
    ) -> None:
        """Append a request body; the connection buffers the next chunk while one is written.

        If the body is truncated, the chunks received so far remain in the session. `take` is called
        with each chunk's length and raises if the chunk does not fit.
        """
        while piece := await body.readany():
            await take(len(piece))
            await self.workers.run(session.append, owner, piece)
            del piece  # free the memory, because the client may stall

    async def release(self, session: BlobUpload, owner: object) -> None:
        """Share the request's bytes with the other hubs, and give up its write access."""
        try:
            if self.pieces is not None:
                await self.workers.run(share, session, owner, self.pieces)
        finally:
            await self.workers.run(session.release, owner)

    async def cancel(self, session: BlobUpload) -> None:
        """Delete an upload with its bytes."""

        gone = delete(uploads).filter_by(id=session.id)
        await self.database.write(lambda connection: connection.execute(gone))
        await self.end(session.id)
        await self.workers.run(session.remove)

    async def expire(self, identifiers: Sequence[str]) -> None:
        """Delete abandoned uploads with their bytes."""
        gone = delete(uploads).where(uploads.c.id.in_(identifiers))
        await self.database.write(lambda connection: connection.execute(gone))
        await self.drop(identifiers)

    async def drop(self, identifiers: Sequence[str]) -> None:
        """Remove the bytes of uploads whose rows are deleted already."""
        for identifier in identifiers:
            session = self._sessions.get(identifier)
            session = session or BlobUpload(identifier, 0, self.staging / identifier)
            await self.end(identifier)
            await self.workers.run(session.remove)

    async def end(self, identifier: str) -> None:
        """Forget a finished or deleted upload's session, and remove its shared chunks; logs
        failures.
        """
        self._sessions.pop(identifier, None)
        if self.pieces is not None:
            try:
                await self.workers.run(self.pieces.remove_pieces, identifier)
            except Unavailable as error:
                log.warning(fields("pieces left in the bucket", upload=identifier, reason=error))
