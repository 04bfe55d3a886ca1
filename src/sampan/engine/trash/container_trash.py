"""The trash's part in container removal: the `ContainerTrash` of containers/run/deletion.py."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress

from sampan.engine.containers import record
from sampan.engine.containers.kinds import COMPOSE_TEMP_NAME, HIDDEN_BY_UPDATE
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.trash.rules import CONTAINER, find_client, removing_for
from sampan.engine.trash.store import Trash, plan_entry
from sampan.engine.volumes import VolumeInUse, Volumes
from sampan.wire.extensions.labels import COMPOSE_PREFIX


class ContainerTrashAdapter(ContainerOperation, kw_only=True):
    trash: Trash
    volumes: Volumes

    async def retain_container(
        self, container: Container, commit: Callable[[], Awaitable[None]]
    ) -> bool:
        """Run `commit` to remove a container; return whether the trash has kept the container.

        The trash doesn't keep a container whose removal is final, whose kind is not trashed, or
        that Compose abandoned. It keeps nothing while it is disabled or the disk is full.
        """
        images = {container.image_id, *(point.image_id for point in container.mounts)} - {""}
        labels = container.control_labels
        entry = plan_entry(CONTAINER, container.id, container, labels, images=tuple(images))
        if entry is None or not container.kind.is_trashed or _is_abandoned(container):
            await commit()
            return False
        async with self.trash.receiving({entry: record.encode(container)}) as trashed:
            await commit()
        return bool(trashed)

    def retain_volumes(self, container: Container) -> AbstractContextManager[None]:
        """Return a context in which removals go to the trash if the container's removal does."""
        # An update's hidden container has the volumes of the container that was removed with it.
        is_trashed = container.kind.is_trashed or container.kind is HIDDEN_BY_UPDATE
        return removing_for(find_client(container.control_labels) if is_trashed else "")

    async def recover(self) -> set[str]:
        """Recover the trash at startup, and return the IDs of its entries.

        Also finishes removing the anonymous volumes of containers in the trash.
        """
        store = self.volumes.store
        await self.workers.run(self.trash.recover, self.registry, store)
        owners = await self.workers.run(store.list_owners) if self.trash.list_ids() else {}
        for name, owner in owners.items():
            if entry := self.trash.find(owner):
                with removing_for(entry.client), suppress(VolumeInUse):
                    await self.volumes.remove(name)
        return self.trash.list_ids()


def _is_abandoned(container: Container) -> bool:
    """Return whether Compose created the container as a replacement, and never used it."""
    is_replacement = f"{COMPOSE_PREFIX}replace" in container.control_labels
    has_temp_name = bool(COMPOSE_TEMP_NAME.match(container.name))
    return is_replacement and has_temp_name and not container.state.started_ns
