"""`--mount type=image`: the files of another image, read-only, inside a container.

    create   the image name is resolved to its id and chain id, which the record stores
    start    its layers are mounted at <exec-root>/images/<container>/<n>, then bind-mounted
    exit     the layers are unmounted

Garbage collection retains a layer chain while a container record refers to it
(`list_claimed_snapshots`), even if the image is untagged. A lease protects the chain until the
record is committed. As with a container's own image, removing a mounted image is refused or
requires force.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.lib.ids import ContainerId
from sampan.linux.mounts import mount_all, unmount_below
from sampan.store.images import ImageStore
from sampan.store.leases import Leases
from sampan.store.snapshots import Snapshotter

IMAGE = "image"


class ImageMounts(ContainerOperation, kw_only=True):
    """Mounts a container's image mounts while the container runs."""

    images: ImageStore
    snapshots: Snapshotter
    leases: Leases
    remapping: Remapping = NO_REMAPPING

    @contextmanager
    def resolve_and_lease(
        self, identifier: ContainerId, points: Sequence[MountPoint]
    ) -> Iterator[list[MountPoint]]:
        """Yield the mounts with their images resolved, holding a lease on the layers. Blocks.

        Raises NoSuchImage.
        """
        with self.leases.hold() as lease:
            image_mounts = []
            for index, point in enumerate(points):
                if point.type == IMAGE:
                    point = self._resolve(point, identifier, index)
                    if point.chain_id:
                        lease.add_snapshot(point.chain_id)
                image_mounts.append(point)
            yield image_mounts

    def _resolve(self, point: MountPoint, identifier: ContainerId, index: int) -> MountPoint:
        """Complete the container's image mount at `index` with its host path and image ids.

        A mount inherited through `--volumes-from` keeps its ids. Raises NoSuchImage.
        """
        source = str(self.paths.image_mount(identifier, index))
        if point.image_id:  # inherited (`--volumes-from`)
            return replace(point, source=source)
        image = self.images.resolve(point.name)
        return replace(point, source=source, image_id=image.id, chain_id=str(image.chain_id or ""))

    async def acquire(self, container: Container) -> None:
        """Mount the container's images, all or none."""
        if _has_image_mounts(container):
            try:
                await self.workers.run(self._mount_all, container)
            except BaseException:
                await self.release(container)
                raise

    async def release(self, container: Container) -> None:
        """Unmount the container's images. Idempotent."""
        if _has_image_mounts(container):
            await self.workers.run(self._unmount_all, container.id)

    def remove_leftovers(self, running: set[ContainerId]) -> None:
        """Unmount the images of containers that don't run. At daemon startup; blocks."""
        if self.paths.image_mounts.exists():
            for directory in self.paths.image_mounts.iterdir():
                if directory.name not in running:
                    self._unmount_all(ContainerId(directory.name))

    def _mount_all(self, container: Container) -> None:
        """Mount each image at its host path, after unmounting leftovers.

        Blocks. An image without layers yields an empty directory. Layers are id-shifted if the
        container has a user namespace.
        """
        self._unmount_all(container.id)  # leftovers of an interrupted start
        self.paths.image_mounts.mkdir(parents=True, exist_ok=True, mode=0o700)
        shifted = self.remapping.get_userns(container.host) is not None
        for index, point in enumerate(container.mounts):
            if point.type != IMAGE:
                continue
            target = self.paths.image_mount(container.id, index)
            target.mkdir(parents=True, mode=0o755)
            if point.chain_id:  # an image without layers is empty
                mount_all(self.snapshots.mounts(point.chain_id, shifted=shifted), target)

    def _unmount_all(self, identifier: ContainerId) -> None:
        """Unmount the container's images and remove their directories, if any. Blocks."""
        directory = self.paths.image_mounts / identifier
        if directory.exists():
            unmount_below(directory)
            for target in directory.iterdir():  # not recursive: a layer could still be mounted
                target.rmdir()
            directory.rmdir()


def _has_image_mounts(container: Container) -> bool:
    return any(point.type == IMAGE for point in container.mounts)
