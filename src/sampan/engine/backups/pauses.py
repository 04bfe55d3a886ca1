"""Pause containers for a backup, in a way that no kill can make lasting.

If the job dies, its request ends and with it the pause. If the daemon dies, the monitors thaw their
containers at once; the next daemon finds them in `paused.json` and corrects their records.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from sampan.engine.backups.model import read_record, write_record
from sampan.engine.containers.run.pause import Pauser
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.workers import finish


class BackupPauses:
    def __init__(self, pauser: Pauser, journal: Path) -> None:
        self._pauser, self._journal = pauser, journal
        self._lock = asyncio.Lock()

    @asynccontextmanager
    async def hold(self, containers: Sequence[str]) -> AsyncIterator[None]:
        """Keep the running containers paused; those that are paused already stay so afterwards."""
        async with self._lock:
            found = filter(None, map(self._pauser.registry.find, containers))
            ids = [one.id for one in found if not one.state.paused]
            try:
                if ids:
                    await self._pauser.workers.run(write_record, self._journal, ids)
                await finish(asyncio.ensure_future(self._pause(ids)))
                yield
            finally:
                await finish(asyncio.ensure_future(self.release()))

    async def _pause(self, ids: Sequence[str]) -> None:
        for one in ids:
            with suppress(Conflict, NotFound):  # it has ended
                await self._pauser.pause(one, held=True)

    async def release(self) -> None:
        """Unpause the containers in the journal, then remove the journal."""
        ids = await self._pauser.workers.run(read_record, self._journal, list[str])
        ends = await asyncio.gather(*map(self._pauser.unpause, ids), return_exceptions=True)
        for end in ends:
            if end is not None and not isinstance(end, Conflict | NotFound):
                raise end
        await self._pauser.workers.run(self._journal.unlink, missing_ok=True)
