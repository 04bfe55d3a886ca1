"""Delete a stopped container: first its record, then its files.

Deleting the record is the commit point. A later crash can leave an orphaned container directory,
snapshot, anonymous volumes and mount, which `restore.py` removes. Volumes that must be retained are
disowned before the commit. If the container moves to the trash, the trash takes over its directory
and snapshot.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from sampan.engine.containers import transitions
from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.volumes import VolumeInUse, Volumes
from sampan.errors import NotFound
from sampan.lib.ids import ContainerId


class ContainerTrash(Protocol):
    """The trash, from which removed containers can be restored."""

    async def retain_container(
        self, container: Container, commit: Callable[[], Awaitable[None]]
    ) -> bool:
        """Run the commit of a removal; return whether the trash retains the container's files."""

    def retain_volumes(self, container: Container) -> AbstractContextManager[None]:
        """Retain anonymous volumes removed in the block, if they are to be restorable too."""

    async def recover(self) -> set[str]:
        """Finish interrupted removals, and return the ids of all trashed items. Call at startup."""


class ContainerDeleter(ContainerOperation, kw_only=True):
    hub: AttachHub
    rootfs: RootFilesystems
    volumes: Volumes
    trash: ContainerTrash

    async def delete(self, container: Container, *, volumes: bool) -> None:
        """Delete a stopped container or move it to the trash, and publish `destroy`.

        `volumes` also removes its unshared anonymous volumes. The caller holds the lifecycle lock.
        """
        await self.registry.update_in_memory(container.id, transitions.mark_removing)
        commit = partial(self.delete_record, container, volumes=volumes)
        is_trashed = await self.trash.retain_container(container, commit)
        self.notify_removed(container)
        with self.trash.retain_volumes(container):
            await self.delete_files(container, volumes=volumes, is_trashed=is_trashed)

    async def delete_record(self, container: Container, *, volumes: bool) -> None:
        """Disown the volumes to retain, and delete the container's record: the commit point.

        If that fails, marks the container dead, notifies its waiters and re-raises. The container
        is first marked as removing, in memory. `volumes` means that its unshared anonymous volumes
        will be removed.
        """
        await self.registry.update_in_memory(container.id, transitions.mark_removing)
        try:
            # Disown first: daemon startup sweeps anonymous volumes whose owner has no record.
            await self.volumes.clear_owner(self._list_retained_volumes(container, volumes=volumes))
            await self.registry.remove(container.id)
        except Exception as error:
            await self.registry.update_in_memory(container.id, transitions.mark_dead)
            self.live.notify_removal(
                container.id, WaitOutcome(container.state.exit_code, str(error))
            )
            raise

    def notify_removed(self, container: Container) -> None:
        """Publish `destroy`, notify waiters and attached clients, and drop the cached mounts."""
        self.publish(container, "destroy")
        self.live.notify_removal(container.id, WaitOutcome(container.state.exit_code))
        self.hub.cancel_all(container.id)
        self.claims.users.forget(container)

    def _list_retained_volumes(self, container: Container, *, volumes: bool) -> list[str]:
        """Return the anonymous volumes to retain: all, or with `volumes` only shared ones."""
        anonymous = [point.name for point in container.mounts if point.is_anonymous and point.name]
        users = self.registry.map_volume_users() if anonymous else {}
        return [name for name in anonymous if not volumes or users.get(name) != [container.id]]

    async def delete_files(
        self, container: Container, *, volumes: bool, is_trashed: bool = False
    ) -> None:
        """Delete a removed container's links, snapshot, directory and, with `volumes`, its volumes.

        With `is_trashed`, the root is only unmounted; the trash retains the snapshot and directory.
        """
        await self._remove_links_to(container.id)
        await (self.rootfs.force_unmount if is_trashed else self.rootfs.remove)(container.id)
        if volumes:
            await self._remove_volumes(container)

    async def _remove_links_to(self, identifier: ContainerId) -> None:
        """Remove other containers' links to a removed container."""
        for other in self.registry.list_with_links():
            if any(link.container_id == identifier for link in other.links):
                remaining = tuple(link for link in other.links if link.container_id != identifier)
                with suppress(NoSuchContainer):  # removed concurrently
                    await self.registry.update(other.id, partial(replace, links=remaining))

    async def _remove_volumes(self, container: Container) -> None:
        """Remove the container's anonymous volumes; disown those in use, and skip missing ones."""
        for point in container.mounts:
            if point.is_anonymous and point.name:
                try:
                    await self.volumes.remove(point.name)
                except NotFound:
                    continue
                except VolumeInUse:
                    await self.volumes.clear_owner([point.name])
