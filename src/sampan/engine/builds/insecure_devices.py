"""Device nodes for privileged build steps: BuildKit's fixed set, not all host devices.

The nodes are created even if the host does not have them, because loop-control allocates loop
devices on demand.
"""

import fcntl
import os
from contextlib import suppress

from sampan.runtime.spec.devices import Device

_CHAR_DEVICES = (
    ("/dev/kmsg", 1, 11),
    ("/dev/cuse", 10, 203),
    ("/dev/fuse", 10, 229),
    ("/dev/kvm", 10, 232),
    ("/dev/net/tun", 10, 200),
    ("/dev/loop-control", 10, 237),
)
_LOOP_MAJOR = 7
_SPARE_LOOPS = 8  # counted from the first free loop device
_LOOP_CTL_GET_FREE = 0x4C82  # linux/loop.h


def list_insecure_devices() -> tuple[Device, ...]:
    """Return the nodes for a privileged step, with loop devices up to a few free ones."""
    loops = range(_find_free_loop() + _SPARE_LOOPS)
    return (
        *(_make_node(path, "c", major, minor) for path, major, minor in _CHAR_DEVICES),
        *(_make_node(f"/dev/loop{number}", "b", _LOOP_MAJOR, number) for number in loops),
    )


def _make_node(path: str, kind: str, major: int, minor: int) -> Device:
    """Return a device node that belongs to root and has mode 0666."""
    return Device(path=path, kind=kind, major=major, minor=minor, mode=0o666, uid=0, gid=0)


def _find_free_loop() -> int:
    """Return the number of the first free loop device, or 0 if there are none."""
    with suppress(OSError):  # the host has no loop devices
        control = os.open("/dev/loop-control", os.O_RDWR | os.O_CLOEXEC)
        try:
            return fcntl.ioctl(control, _LOOP_CTL_GET_FREE)
        finally:
            os.close(control)
    return 0
