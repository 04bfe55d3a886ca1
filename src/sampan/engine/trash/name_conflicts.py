"""Moving aside the containers and volumes that have taken the names of removed ones.

    stop their users -> containers into the trash -> rename volumes -> (restore) -> start again

Nothing is deleted. Each step has its own commit point, so repeating the request finishes what a
crash interrupted; the stopped containers then remain stopped.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import LOCK_TIMEOUT_S
from sampan.engine.containers.run.dependencies import group_in_stop_order
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.run_resources import gather_all
from sampan.engine.trash.rules import (
    CONTAINER,
    NETWORK,
    REPLACED_CLIENT,
    VOLUME,
    TrashEntry,
    removing_for,
)
from sampan.engine.trash.store import Trash
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotModified, SampanError
from sampan.lib.ids import ContainerId, shorten_id


class NameConflictResolver(ContainerOperation, kw_only=True):
    trash: Trash
    volumes: Volumes
    remover: Remover

    @asynccontextmanager
    async def moving_aside(
        self, entries: Sequence[TrashEntry], warnings: list[str]
    ) -> AsyncIterator[None]:
        """Free the entries' names for the block; afterwards restart the stopped containers.

        Stops the affected containers, moves conflicting containers to the trash, and renames
        conflicting volumes, which it claims exclusively. Appends their new locations to `warnings`,
        and that a newer network is used as it is. Raises Conflict if a container can't be stopped
        or restarted.
        """
        volumes = [entry.name for entry in entries if entry.kind == VOLUME]
        conflicting = [
            self.registry.get(f"/{entry.name}") for entry in entries if entry.kind == CONTAINER
        ]
        locations = [await self.claims.users.resolve_source(volume=name) for name in volumes]
        swapped = [location for location in locations if location and location.is_volume]
        running = self._list_running(volumes, conflicting)
        own_ids = [container.id for container in (*running, *conflicting)]
        networks = [entry.name for entry in entries if entry.kind == NETWORK]
        warnings += [f"the newer network {name} is used as it is" for name in networks]
        failures: list[str] = []
        async with (
            AsyncExitStack() as restarts,
            self.claims.claim_exclusive(
                swapped, "restored", excluded_ids=own_ids, timeout_s=LOCK_TIMEOUT_S
            ),
        ):
            for group in group_in_stop_order(running, self.registry.find):
                for container in group:
                    restarts.push_async_callback(self._start, container.name, failures)
                with suppress(NotModified):
                    await gather_all(*(self.remover.stopper.stop(member.id) for member in group))
            for container in conflicting:
                with removing_for(REPLACED_CLIENT):
                    await self.remover.remove(container.id)
                if self.trash.find(container.id):
                    destination = f"in the trash: {shorten_id(container.id)}"
                    warnings.append(f"the newer container {container.name} is {destination}")
            for name in volumes:
                new_name = await self._rename(name)
                warnings.append(f"the newer data of {name} is in the volume {new_name}")
            yield
        if failures:
            raise Conflict("\n".join(["everything was restored, but:", *failures, *warnings]))

    def _list_running(self, volumes: list[str], conflicting: list[Container]) -> list[Container]:
        """Return the running containers that conflict by name or use one of the volumes.

        Raises Conflict if one of them is being updated, or is of a kind that the engine can't
        restart.
        """
        affected_ids = {container.id for container in conflicting}
        for name in volumes:
            affected_ids.update(map(ContainerId, self.registry.map_volume_users().get(name, ())))
        updating_ids = self.claims.users.list_updating()
        running = []
        for container in self.registry.list_all():
            if container.id in affected_ids and (
                container.state.running or container.id in updating_ids
            ):
                if container.id in updating_ids or not container.kind.is_backed_up:
                    message = f"nothing was restored: {container.display_name} is in the way"
                    raise Conflict(message, hint="stop it")
                running.append(container)
        return running

    async def _rename(self, name: str) -> str:
        """Rename a volume to a free `NAME-before-undo[-N]`, and return the new name."""
        taken = {volume.name for volume in await self.workers.run(self.volumes.store.list)}
        names = (
            f"{name}-before-undo" + (f"-{number}" if number > 1 else "") for number in count(1)
        )
        new_name = next(candidate for candidate in names if candidate not in taken)
        await self.volumes.rename(name, new_name, is_replaced=True)
        return new_name

    async def _start(self, name: str, failures: list[str]) -> None:
        """Start a container by name; append an error to `failures` instead of raising it."""
        try:
            with suppress(NotModified):
                await self.remover.stopper.starter.start(f"/{name}")
        except SampanError as error:
            failures.append(f"{name} doesn't start: {error.message}")
