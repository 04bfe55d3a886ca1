"""Upload sessions: bytes on their way to becoming a blob.

    ROOT/staging/ID     what has arrived; its length is where the session stands (session.py)
    row in `uploads`    which repository the session belongs to

Where hubs share their uploads, the bytes are in the bucket, too (relay.py).
"""

import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from aiohttp import StreamReader
from sqlalchemy import Connection, delete, insert, select

from sampan.errors import Unavailable
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import uploads
from sampan.hub.v2 import repositories
from sampan.hub.v2.errors import UploadUnknown
from sampan.hub.v2.relay import Pieces, catch_up, share
from sampan.hub.v2.session import BlobUpload
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields

log = logging.getLogger(__name__)

REMEMBERED = 1000  # sessions whose hash goes on; more than that are abandoned ones

Take = Callable[[int], Awaitable[None]]


class BlobUploads:
    """All upload sessions of the hub; `pieces` is for hubs that share their uploads."""

    def __init__(
        self,
        *,
        database: HubDatabase,
        staging: Path,
        workers: Workers,
        pieces: Pieces | None = None,
    ) -> None:
        self._pieces = pieces
        self._database = database
        self._staging = staging
        self._workers = workers
        self._sessions: dict[str, BlobUpload] = {}
        staging.mkdir(parents=True, exist_ok=True, mode=0o700)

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

        repository_id = await self._database.write(run)
        return self._remember(identifier, repository_id)

    def _remember(self, identifier: str, repository_id: int) -> BlobUpload:
        """Create and cache an upload session, dropping old idle ones if there are too many."""
        if len(self._sessions) >= REMEMBERED:
            idle = [each.id for each in self._sessions.values() if each.is_idle]
            for oldest in idle[: REMEMBERED // 10]:
                del self._sessions[oldest]
        session = BlobUpload(identifier, repository_id, self._staging / identifier)
        self._sessions[identifier] = session
        return session

    async def start_unlisted(self, ensure: Callable[[Connection], int]) -> BlobUpload:
        """Open a session for one request: no other can continue it, so it needs no row."""
        repository_id = await self._database.write(ensure)
        identifier = secrets.token_hex(16)
        return BlobUpload(identifier, repository_id, self._staging / identifier, is_listed=False)

    async def get(self, repository: str, identifier: str) -> BlobUpload:
        """Return an upload's session, with the bytes that other hubs received. Raises
        UploadUnknown.
        """

        def run(connection: Connection) -> int | None:
            return connection.scalars(
                select(uploads.c.repository_id).filter_by(
                    id=identifier, repository_id=repositories.find_id(connection, repository)
                )
            ).first()

        repository_id = await self._database.read(run)
        if repository_id is None:
            self._sessions.pop(identifier, None)
            raise UploadUnknown(identifier)
        session = self._sessions.get(identifier) or self._remember(identifier, repository_id)
        if self._pieces is not None:
            await self._workers.run(catch_up, session, self._pieces)
        return session

    async def receive(
        self, session: BlobUpload, owner: object, body: StreamReader, take: Take
    ) -> None:
        """Append a request's body; the connection gathers the next piece while one is written.

        If the body is cut short, the pieces until then stay in the session. `take` is called with
        each piece's length and raises where there is no room for it.
        """
        while piece := await body.readany():
            await take(len(piece))
            await self._workers.run(session.append, owner, piece)
            del piece  # the client may stall now

    async def check(self, session: BlobUpload, owner: object, digest: str) -> None:
        """End the appending to the upload, and verify that its bytes have this digest."""
        await self._workers.run(session.check, owner, digest)

    async def release(self, session: BlobUpload, owner: object) -> None:
        """End a request's appending, and share its bytes with the other hubs."""
        try:
            if self._pieces is not None:
                await self._workers.run(share, session, owner, self._pieces)
        finally:
            await self._workers.run(session.release, owner)

    async def cancel(self, session: BlobUpload) -> None:
        """Delete an upload with its bytes."""

        def run(connection: Connection) -> None:
            connection.execute(delete(uploads).filter_by(id=session.id))

        await self._database.write(run)
        await self.end(session.id)
        await self._workers.run(session.remove)

    async def expire(self, identifiers: Sequence[str]) -> None:
        """Delete abandoned uploads with their bytes."""
        gone = delete(uploads).where(uploads.c.id.in_(identifiers))
        await self._database.write(lambda connection: connection.execute(gone))
        await self.drop(identifiers)

    async def drop(self, identifiers: Sequence[str]) -> None:
        """Remove the bytes of uploads whose rows are deleted already."""
        for identifier in identifiers:
            session = self._sessions.pop(identifier, None)
            session = session or BlobUpload(identifier, 0, self._staging / identifier)
            await self.end(identifier)
            await self._workers.run(session.remove)

    async def end(self, identifier: str) -> None:
        """Forget a finished or deleted upload's session, and remove its pieces from the bucket."""
        self._sessions.pop(identifier, None)
        if self._pieces is not None:
            try:
                await self._workers.run(self._pieces.remove_pieces, identifier)
            except Unavailable as error:
                log.warning(fields("pieces left in the bucket", upload=identifier, reason=error))
