"""Hold the engine's counted pause for a backup's job, for a limited time."""

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.engine.backups.model import PauseRequest, read_record
from sampan.engine.backups.sources import is_within
from sampan.engine.containers.claims.freeze import UPDATE_ENDS_S, Hold
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.pause import Pauser
from sampan.errors import Conflict, NotFound


class BackupPauses(Pauser):
    _holds: dict[str, Hold] = msgspec.field(default_factory=dict)

    async def hold(self, wanted: PauseRequest, ids: Collection[str]) -> AsyncGenerator[bytes, None]:
        """Pause the writers of the paths and the containers `ids`, yield a line with their pids,
        and keep them paused until the generator is closed or the time is up.
        """

        def is_chosen(one: Container) -> bool:
            sources = (mount.source for mount in one.mounts if mount.rw and mount.source)
            return one.id in ids or any(is_within(source, wanted.paths) for source in sources)

        try:
            async with self.live.freezes.hold(self.registry, is_chosen) as hold:
                self._holds[wanted.name] = hold
                yield msgspec.json.encode(list(hold.pids.values())) + b"\n"
                await asyncio.sleep(wanted.limit_s)  # a job that hangs can't end it
                if any(map(is_chosen, self.registry.list_all())):
                    hold.broken = "it wasn't read in time (--max-pause)"
            await asyncio.Event().wait()
        finally:
            self._holds.pop(wanted.name, None)

    def explain_broken(self, name: str) -> str:
        """Return why a writer may have run during the named pause; "" if none has."""
        return self._holds[name].broken if name in self._holds else "its pause has ended early"

    async def wait_for_update(self, name: str) -> None:
        """Wait until the container of this name is not being replaced, but not without end."""

        def is_settled() -> bool:
            return all(half.known_name != name for half in self.registry.list_halves())

        await self.live.starts.until(is_settled, UPDATE_ENDS_S)

    async def end_visible(self, journal: Path) -> None:
        """Unpause the containers that a killed daemon of the first release has noted."""
        for identifier in await self.workers.run(read_record, journal, list[str]):
            with suppress(Conflict, NotFound):
                await self.unpause(identifier)
        await self.workers.run(journal.unlink, missing_ok=True)
