"""Hold claims on data for a backup's job, for as long as one of its requests stays open."""

import asyncio
from collections.abc import AsyncGenerator, Collection, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import msgspec

from sampan.engine.backups.model import PauseRequest, read_record
from sampan.engine.containers.claims.claims import UPDATE_ENDS_S
from sampan.engine.containers.claims.freeze import Hold
from sampan.engine.containers.registry import PATIENCE_S
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.volumes.mount_sources import DataPlace


class BackupPauses(Pauser, kw_only=True):
    volumes: Volumes
    _holds: dict[str, Hold] = msgspec.field(default_factory=dict)

    async def hold(self, wanted: PauseRequest, ids: Collection[str]) -> AsyncGenerator[bytes, None]:
        """Pause the paths' writers and the containers `ids`, and yield a line with their PIDs.

        The pause lasts until the generator is closed or the time limit expires.
        """
        places = await self._locate(wanted.paths)
        try:
            async with self.claims.hold_still(places, ids) as hold:
                self._holds[wanted.name] = hold
                yield msgspec.json.encode(list(hold.pids.values())) + b"\n"
                await asyncio.sleep(wanted.limit_s)  # enforced here, in case the job hangs
                if ids or await self.claims.users.list_possible_writers(places):
                    hold.broken = "it wasn't read in time (--max-pause)"
            await asyncio.Event().wait()
        finally:
            self._holds.pop(wanted.name, None)

    async def keep_alone(self, paths: Sequence[str]) -> AsyncGenerator[bytes, None]:
        """Claim the paths exclusively, yield a line, and hold them until the generator closes.

        Raises DataInUse, DataClaimed or DataHeldOpen if the paths aren't free.
        """
        places = await self._locate(paths)
        async with self.claims.be_alone(places, "restored", patience_s=PATIENCE_S):
            await self.claims.check_closed(places)
            await pass_point(StoppingPoint.SETTING_BACK)
            yield b"{}\n"
            await asyncio.Event().wait()

    async def keep_volumes(self, names: Sequence[str]) -> AsyncGenerator[bytes, None]:
        """Yield a line, and protect these volumes from removal until the generator is closed."""
        with ExitStack() as held:
            for name in names:
                held.enter_context(self.volumes.held(name))
            yield b"{}\n"
            await asyncio.Event().wait()

    async def list_users(self, paths: Sequence[str]) -> list[str]:
        """Return the names of the containers for which `keep_alone` would be refused now."""
        users = await self.claims.users.list_users(await self._locate(paths), by_readers=True)
        return sorted({user.known_name for user in users})

    async def _locate(self, paths: Sequence[str]) -> list[DataPlace]:
        places = [await self.claims.users.locate(path=path) for path in paths]
        return [place for place in places if place]

    def explain_broken(self, name: str) -> str:
        """Return why a writer may have run during the named pause; "" if none has."""
        return self._holds[name].broken if name in self._holds else "its pause has ended early"

    async def wait_for_update(self, name: str) -> None:
        """Wait up to `UPDATE_ENDS_S` until the named container is not being replaced."""

        def is_settled() -> bool:
            return all(half.known_name != name for half in self.registry.list_halves())

        await self.live.starts.until(is_settled, UPDATE_ENDS_S)

    async def end_visible(self, journal: Path) -> None:
        """Unpause the containers in a first-release daemon's pause journal, and delete it."""
        for identifier in await self.workers.run(read_record, journal, list[str]):
            with suppress(Conflict, NotFound):
                await self.unpause(identifier)
        await self.workers.run(journal.unlink, missing_ok=True)
