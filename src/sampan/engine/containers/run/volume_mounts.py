"""Mount a container's volumes before it starts, and release them after it exits.

Only volumes with options (tmpfs, nfs, bind) need a mount. All containers that use the volume share
that mount, and it is unmounted when the last of them exits.
"""

from collections.abc import Collection, Iterator
from contextlib import ExitStack

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, MountPoint
from sampan.volumes.store import VolumeStore


class VolumeMounts(ContainerOperation, kw_only=True):
    store: VolumeStore

    async def acquire(self, container: Container) -> None:
        """Mount the container's volumes, all or none, and publish `mount` for each.

        Raises NotFound.
        """
        mounts = list(_list_volumes(container))
        if not mounts:
            return
        await self.workers.run(self._acquire_all, container, mounts)
        for point in mounts:
            attributes = {
                "container": container.id,
                "destination": point.destination,
                "driver": point.driver,
                "propagation": point.propagation,
                "read/write": "true" if point.rw else "false",
            }
            self.events.publish("volume", "mount", point.name, attributes)

    async def release(self, container: Container) -> None:
        """Unmount the volumes that no other running container uses; publish `unmount` for all."""
        mounts = list(_list_volumes(container))
        if not mounts:
            return
        in_use = {
            point.name
            for other in self.registry.list_all()
            if other.id != container.id and other.state.pid
            for point in _list_volumes(other)
        }
        await self.workers.run(self._release_all, container, mounts, in_use)
        for point in mounts:
            attributes = {"container": container.id, "driver": point.driver}
            self.events.publish("volume", "unmount", point.name, attributes)

    def _acquire_all(self, container: Container, mounts: list[MountPoint]) -> None:
        """Acquire the mount of each volume, all or none. Blocks. Raises NotFound."""
        with ExitStack() as undo:
            for point in mounts:
                volume = self.store.get(point.name)
                undo.callback(self.store.mounter.release, volume, container.id)
                self.store.mounter.acquire(volume, container.id)
            undo.pop_all()

    def _release_all(
        self, container: Container, mounts: list[MountPoint], in_use: Collection[str]
    ) -> None:
        """Release each volume that still exists; those named in `in_use` remain mounted. Blocks."""
        for point in mounts:
            if volume := self.store.find(point.name):
                self.store.mounter.release(volume, container.id, is_used=point.name in in_use)


def _list_volumes(container: Container) -> Iterator[MountPoint]:
    return (point for point in container.mounts if point.type == "volume")
