"""Moving aside the containers and volumes that have taken the names of removed ones.

    stop their users -> containers into the trash -> rename volumes -> (restore) -> start again

Nothing is deleted. Each step has its own commit point, so asking again finishes what a crash
interrupted; the stopped containers then stay stopped.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count

from sampan.engine.containers.run.dependencies import group_to_stop
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.run_resources import together
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.trash.rules import CONTAINER, NETWORK, REPLACED, VOLUME, TrashEntry, removing_for
from sampan.engine.trash.store import Trash
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotModified, SampanError
from sampan.lib.ids import short


class Namesakes(ContainerVerb, kw_only=True):
    trash: Trash
    volumes: Volumes
    remover: Remover

    @asynccontextmanager
    async def moving_aside(
        self, entries: Sequence[TrashEntry], notes: list[str]
    ) -> AsyncIterator[None]:
        """Free the entries' names for the block; afterwards start what ran under those names.

        Adds to `notes` where things went. Raises Conflict, also if a start fails.
        """
        volumes = [one.name for one in entries if one.kind == VOLUME]
        leaving = [self.registry.get(f"/{one.name}") for one in entries if one.kind == CONTAINER]
        users = self.registry.volumes_in_use()
        keys = {one.id for one in leaving}.union(*(users.get(name, ()) for name in volumes))
        running = [one for one in self.registry.list_all() if one.id in keys and one.state.running]
        for one in running:
            if not one.kind.is_saved:
                raise Conflict(f"nothing was restored: {one.name} is in the way", hint="stop it")
        notes += [
            f"the newer network {e.name} is used as it is" for e in entries if e.kind == NETWORK
        ]
        failures: list[str] = []
        async with AsyncExitStack() as after:
            for group in group_to_stop(running, self.registry.find):
                for one in group:
                    after.push_async_callback(self._start, one.name, failures)
                with suppress(NotModified):
                    await together(*(self.remover.stopper.stop(one.id) for one in group))
            for one in leaving:
                with removing_for(REPLACED):
                    await self.remover.remove(one.id)
                if self.trash.find(one.id):
                    notes.append(f"the newer container {one.name} is in the trash: {short(one.id)}")
            for name in volumes:
                new = await self._rename(name)
                notes.append(f"the newer data of {name} are in the volume {new}")
            yield
        if failures:
            raise Conflict("\n".join(["all was restored, but:", *failures, *notes]))

    async def _rename(self, name: str) -> str:
        taken = {one.name for one in await self.workers.run(self.volumes.store.list)}
        names = (f"{name}-before-undo" + (f"-{at}" if at > 1 else "") for at in count(1))
        new = next(one for one in names if one not in taken)
        await self.volumes.rename(name, new, is_replaced=True)
        return new

    async def _start(self, name: str, failures: list[str]) -> None:
        try:
            with suppress(NotModified):
                await self.remover.stopper.starter.start(f"/{name}")
        except SampanError as error:
            failures.append(f"{name} doesn't start: {error.message}")
