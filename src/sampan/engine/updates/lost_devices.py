"""Reject an update whose new container needs a missing device.

A container keeps running when a USB device is unplugged or renamed, but it can't start again, so an
undo couldn't restore the old version.
"""

from sampan.engine.containers.record import Container
from sampan.errors import Conflict
from sampan.runtime.spec.devices import NoSuchDevice, list_mapped_devices


def check_devices(old: Container, new: Container) -> None:
    """Raise Conflict if `old` runs, and a device of `new` is missing on the host. Blocks."""
    if not old.state.pid:
        return
    try:
        list_mapped_devices(new.host.Devices or ())
    except NoSuchDevice as error:
        raise Conflict(
            f"{old.name} is left unchanged, because a new container couldn't start: "
            f"{error.message}",
            hint="plug the device in, or correct its path",
        ) from error
