"""Hold claims on data for a backup's job, for as long as one of its requests stays open."""

import asyncio
from collections.abc import AsyncGenerator, Collection, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import msgspec

from sampan.engine.backups.model import PauseRequest, read_record
from sampan.engine.containers.claims.claims import CLAIM_TIMEOUT_S
from sampan.engine.containers.claims.freeze import Hold
from sampan.engine.containers.registry import LOCK_TIMEOUT_S
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.volumes.mount_sources import DataLocation


class BackupPauses(Pauser, kw_only=True):
    volumes: Volumes
    _holds: dict[str, Hold] = msgspec.field(default_factory=dict)

    async def hold(
        self, request: PauseRequest, ids: Collection[str]
    ) -> AsyncGenerator[bytes, None]:
        """Pause the paths' writers and the containers `ids`, and yield a JSON line with their PIDs.

        The pause lasts until the generator is closed or the time limit expires. After the limit,
        the generator remains open, so that `explain_interrupted` can report the timeout.
        """
        locations = await self._locate(request.paths)
        try:
            async with self.claims.freeze_writers(locations, ids) as hold:
                self._holds[request.name] = hold
                yield msgspec.json.encode(list(hold.pids.values())) + b"\n"
                await asyncio.sleep(request.limit_s)  # enforced here, in case the job hangs
                if ids or await self.claims.users.list_possible_writers(locations):
                    hold.failure = "it wasn't read in time (--max-pause)"
            await asyncio.Event().wait()
        finally:
            self._holds.pop(request.name, None)

    async def claim_exclusively(self, paths: Sequence[str]) -> AsyncGenerator[bytes, None]:
        """Claim the paths exclusively, yield a line, and hold them until the generator closes.

        Raises DataInUse, DataClaimed or DataOpenForWriting if the paths aren't free.
        """
        locations = await self._locate(paths)
        async with self.claims.claim_exclusive(locations, "restored", timeout_s=LOCK_TIMEOUT_S):
            await self.claims.check_no_host_writers(locations)
            await pass_point(StoppingPoint.REVERTING)
            yield b"{}\n"
            await asyncio.Event().wait()

    async def protect_volumes(self, names: Sequence[str]) -> AsyncGenerator[bytes, None]:
        """Yield a line, and protect these volumes from removal until the generator is closed."""
        with ExitStack() as stack:
            for name in names:
                stack.enter_context(self.volumes.hold(name))
            yield b"{}\n"
            await asyncio.Event().wait()

    async def list_users(self, paths: Sequence[str]) -> list[str]:
        """Return the names of the containers for which `claim_exclusively` would be refused now."""
        users = await self.claims.users.list_users(await self._locate(paths), include_readers=True)
        return sorted({user.display_name for user in users})

    async def _locate(self, paths: Sequence[str]) -> list[DataLocation]:
        """Resolve the paths to data locations, omitting sockets."""
        locations = [await self.claims.users.resolve_source(path=path) for path in paths]
        return [location for location in locations if location]

    def explain_interrupted(self, name: str) -> str:
        """Return why a writer may have run during the named pause; "" if none has.

        An unknown name counts as a pause that has ended early.
        """
        return self._holds[name].failure if name in self._holds else "its pause has ended early"

    async def wait_for_update(self, name: str) -> None:
        """Wait up to `CLAIM_TIMEOUT_S` until the named container is not being replaced."""

        def is_settled() -> bool:
            return all(container.display_name != name for container in self.registry.list_hidden())

        await self.live.starts.wait_until(is_settled, CLAIM_TIMEOUT_S)

    async def unpause_legacy_journal(self, journal: Path) -> None:
        """Unpause the containers in a first-release daemon's pause journal, and delete it."""
        for container_id in await self.workers.run(read_record, journal, list[str]):
            with suppress(Conflict, NotFound):
                await self.unpause(container_id)
        await self.workers.run(journal.unlink, missing_ok=True)
