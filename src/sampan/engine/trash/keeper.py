"""The trash's part in container removal: the `ContainerKeeper` of containers/run/deletion.py."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress

from sampan.engine.containers import record
from sampan.engine.containers.kinds import HALF, INTERIM_NAME
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.trash.rules import CONTAINER, find_client, removing_for
from sampan.engine.trash.store import Trash, plan_entry
from sampan.engine.volumes import VolumeInUse, Volumes
from sampan.lib.labels import COMPOSE


class TrashKeeper(ContainerVerb, kw_only=True):
    trash: Trash
    volumes: Volumes

    async def keep(self, container: Container, commit: Callable[[], Awaitable[None]]) -> bool:
        """Run `commit` to remove a container; return whether the trash has kept the container."""
        images = {container.image_id, *(point.image_id for point in container.mounts)} - {""}
        labels = container.own_labels
        entry = plan_entry(CONTAINER, container.id, container, labels, images=tuple(images))
        if entry is None or not container.kind.is_trashed or _is_abandoned(container):
            await commit()
            return False
        async with self.trash.receiving({entry: record.encode(container)}) as kept:
            await commit()
        return bool(kept)

    def sharing_fate(self, container: Container) -> AbstractContextManager[None]:
        """Return a context in which removals go to the trash if the container's removal does."""
        # An update's hidden container has the volumes of the container that was removed with it.
        is_kept = container.kind.is_trashed or container.kind is HALF
        return removing_for(find_client(container.own_labels) if is_kept else "")

    async def settle(self) -> set[str]:
        """Recover the trash at startup, and return the IDs of its entries.

        Also finishes removing the anonymous volumes of containers in the trash.
        """
        store = self.volumes.store
        await self.workers.run(self.trash.settle, self.registry, store)
        owners = await self.workers.run(store.list_owners) if self.trash.claimed() else {}
        for name, owner in owners.items():
            if entry := self.trash.find(owner):
                with removing_for(entry.client), suppress(VolumeInUse):
                    await self.volumes.remove(name)
        return self.trash.claimed()


def _is_abandoned(container: Container) -> bool:
    """Return whether Compose created the container as a replacement, and never used it."""
    is_replacement = f"{COMPOSE}replace" in container.own_labels
    has_interim_name = bool(INTERIM_NAME.match(container.name))
    return is_replacement and has_interim_name and not container.state.started_ns
