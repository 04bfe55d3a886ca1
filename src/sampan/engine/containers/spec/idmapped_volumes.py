"""ID-mapped volume mounts, in which a remapped container's root user owns root's files.

A volume backed by a host directory (`o=bind`) behaves like a bind mount: files of the host's root
appear as owned by `nobody`. The same applies to network shares and devices whose file system does
not support ID-mapped mounts.
"""

from contextlib import ExitStack
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import MountPoint
from sampan.engine.containers.spec.mounts import create_temp_mount_point, remove_temp_mount_point
from sampan.linux.userns import IdmapUnsupported, UserNamespace
from sampan.volumes.drivers import is_host_bind
from sampan.volumes.store import VolumeStore


class IdMappedVolumes(Struct, frozen=True):
    """Creates ID-mapped mounts of volumes, on temporary mount points in `temp_dir`."""

    store: VolumeStore
    temp_dir: Path

    def map_mount(self, userns: UserNamespace, stack: ExitStack, point: MountPoint) -> MountPoint:
        """Give a volume mount an ID-mapped source until `stack` closes.

        Returns other mounts, missing volumes and volumes with `o=bind` unchanged. If the file
        system does not support ID-mapped mounts, a volume with options is returned unchanged too,
        and a plain volume raises IdmapUnsupported.
        """
        volume = self.store.find(point.name) if point.type == "volume" else None
        if volume is None or is_host_bind(volume.options):
            return point
        # May be a file.
        mount_point = create_temp_mount_point(
            self.temp_dir, is_directory=Path(point.source).is_dir()
        )
        stack.callback(remove_temp_mount_point, mount_point)
        try:
            userns.mount_idmapped(Path(point.source), mount_point)
        except IdmapUnsupported:
            if not volume.options:
                raise
            return point
        return replace(point, source=str(mount_point))
