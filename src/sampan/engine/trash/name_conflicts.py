"""Moving aside the containers and volumes that have taken the names of removed ones.

    stop their users -> containers into the trash -> rename volumes -> (restore) -> start again

Nothing is deleted. Each step has its own commit point, so repeating the request finishes what a
crash interrupted; the stopped containers then remain stopped.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count

from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import PATIENCE_S
from sampan.engine.containers.run.dependencies import group_to_stop
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.run_resources import together
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.trash.rules import CONTAINER, NETWORK, REPLACED, VOLUME, TrashEntry, removing_for
from sampan.engine.trash.store import Trash
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotModified, SampanError
from sampan.lib.ids import ContainerId, short


class Namesakes(ContainerVerb, kw_only=True):
    trash: Trash
    volumes: Volumes
    remover: Remover

    @asynccontextmanager
    async def moving_aside(
        self, entries: Sequence[TrashEntry], notes: list[str]
    ) -> AsyncIterator[None]:
        """Free the entries' names for the block; afterwards restart the stopped containers.

        Stops the affected containers, moves conflicting containers to the trash, and renames
        conflicting volumes. Appends their new locations to `warnings`. Raises Conflict if a
        container can't be stopped or restarted.
        """
        volumes = [entry.name for entry in entries if entry.kind == VOLUME]
        leaving = [
            self.registry.get(f"/{entry.name}") for entry in entries if entry.kind == CONTAINER
        ]
        places = [await self.claims.users.locate(volume=name) for name in volumes]
        swapped = [place for place in places if place and place.is_volume]
        running = self._list_running(volumes, leaving)
        own = [container.id for container in (*running, *leaving)]
        networks = [entry.name for entry in entries if entry.kind == NETWORK]
        notes += [f"the newer network {name} is used as it is" for name in networks]
        failures: list[str] = []
        async with (
            AsyncExitStack() as after,
            self.claims.be_alone(swapped, "restored", own=own, patience_s=PATIENCE_S),
        ):
            for group in group_to_stop(running, self.registry.find):
                for container in group:
                    after.push_async_callback(self._start, container.name, failures)
                with suppress(NotModified):
                    await together(*(self.remover.stopper.stop(member.id) for member in group))
            for container in leaving:
                with removing_for(REPLACED):
                    await self.remover.remove(container.id)
                if self.trash.find(container.id):
                    where = f"in the trash: {short(container.id)}"
                    notes.append(f"the newer container {container.name} is {where}")
            for name in volumes:
                new = await self._rename(name)
                notes.append(f"the newer data of {name} is in the volume {new}")
            yield
        if failures:
            raise Conflict("\n".join(["everything was restored, but:", *failures, *notes]))

    def _list_running(self, volumes: list[str], leaving: list[Container]) -> list[Container]:
        """Return the running containers that conflict by name or use one of the volumes.

        Raises Conflict if one of them can't be stopped and started again.
        """
        named = {container.id for container in leaving}
        for name in volumes:
            named.update(map(ContainerId, self.registry.volumes_in_use().get(name, ())))
        updated = self.claims.users.list_updated()
        running = []
        for container in self.registry.list_all():
            if container.id in named and (container.state.running or container.id in updated):
                if container.id in updated or not container.kind.is_saved:
                    message = f"nothing was restored: {container.known_name} is in the way"
                    raise Conflict(message, hint="stop it")
                running.append(container)
        return running

    async def _rename(self, name: str) -> str:
        """Rename a volume to a free `NAME-before-undo[-N]`, and return the new name."""
        taken = {volume.name for volume in await self.workers.run(self.volumes.store.list)}
        names = (f"{name}-before-undo" + (f"-{at}" if at > 1 else "") for at in count(1))
        new = next(candidate for candidate in names if candidate not in taken)
        await self.volumes.rename(name, new, is_replaced=True)
        return new

    async def _start(self, name: str, failures: list[str]) -> None:
        """Start a container by name; append an error to `failures` instead of raising it."""
        try:
            with suppress(NotModified):
                await self.remover.stopper.starter.start(f"/{name}")
        except SampanError as error:
            failures.append(f"{name} doesn't start: {error.message}")
