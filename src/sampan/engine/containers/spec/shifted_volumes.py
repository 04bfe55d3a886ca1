"""Volumes as a container with a user namespace sees them: its root owns what root owns there.

A volume that shows a directory of the host (`o=bind`) is as any other such directory: what belongs
to the host's root is nobody's in the container. So are shares and devices whose file system can't
shift owners.
"""

from contextlib import ExitStack
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import MountPoint
from sampan.engine.containers.spec.mounts import drop_pin, make_pin
from sampan.linux.userns import NoShiftedOwners, UserNamespace
from sampan.volumes.drivers import is_host_bind
from sampan.volumes.store import VolumeStore


class ShiftedVolumes(Struct, frozen=True):
    """`pins` is a folder for mounts that are there until `held` is closed."""

    store: VolumeStore
    pins: Path

    def show(self, userns: UserNamespace, held: ExitStack, point: MountPoint) -> MountPoint:
        """Give a volume's mount an id-mapped source until `held` closes; keep other mounts."""
        volume = self.store.find(point.name) if point.type == "volume" else None
        if volume is None or is_host_bind(volume.options):
            return point
        pin = make_pin(self.pins, directory=Path(point.source).is_dir())  # or a subpath
        held.callback(drop_pin, pin)
        try:
            userns.show(Path(point.source), pin)
        except NoShiftedOwners:
            if not volume.options:
                raise
            return point
        return replace(point, source=str(pin))
