"""Device nodes for containers: what `--device` and `--privileged` expand to on this host.

Reads /dev; everything else about devices is pure and in spec_builder.
"""

import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.wire.containers import DeviceMapping, Resources, ThrottleDevice, WeightDevice

BLOCK_IO_FIELDS = {  # OCI's names, and the fields of Resources
    "throttleReadBpsDevice": "BlkioDeviceReadBps",
    "throttleWriteBpsDevice": "BlkioDeviceWriteBps",
    "throttleReadIOPSDevice": "BlkioDeviceReadIOps",
    "throttleWriteIOPSDevice": "BlkioDeviceWriteIOps",
    "weightDevice": "BlkioWeightDevice",
}
_SKIPPED_DEV_ENTRIES = {"pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev", "console"}


class Device(Struct, frozen=True, kw_only=True):
    """A device node as the container sees it.

    `access` has its cgroup permissions. `source` is its host path, or "" if that equals `path`.
    """

    path: str
    kind: str  # c or b
    major: int
    minor: int
    mode: int
    uid: int
    gid: int
    access: str = "rwm"
    source: str = ""


class NoSuchDevice(InvalidArgument):
    def __init__(self, path: str, reason: str) -> None:
        super().__init__(
            f'error gathering device information while adding custom device "{path}": {reason}'
        )


def list_mapped_devices(mappings: Iterable[DeviceMapping]) -> tuple[Device, ...]:
    """Return the nodes that `--device` names, expanding directories.

    The defaults are the host's path and `rwm`. Raises NoSuchDevice if a path is missing or has no
    device node.
    """
    devices: list[Device] = []
    for mapping in mappings:
        source = Path(mapping.PathOnHost)
        target = mapping.PathInContainer or mapping.PathOnHost
        access = mapping.CgroupPermissions or "rwm"
        file_stat = _stat(str(source))
        if stat.S_ISDIR(file_stat.st_mode):
            nodes = list(_walk_devices(source, target, access))
        else:
            nodes = list(filter(None, [_make_device(str(source), target, file_stat, access)]))
        if not nodes:
            raise NoSuchDevice(str(source), "not a device node")
        devices += nodes
    return tuple(devices)


def list_host_devices() -> tuple[Device, ...]:
    """Return the device nodes in /dev, except `_SKIPPED_DEV_ENTRIES`, for privileged containers."""
    return tuple(_walk_devices(Path("/dev"), "/dev", "rwm"))


def _walk_devices(directory: Path, target: str, access: str) -> Iterator[Device]:
    """Yield the device nodes below the host's directory, sorted, as they appear under `target`.

    Skips symlinks, inaccessible directories and the names in `_SKIPPED_DEV_ENTRIES`.
    """
    if not os.access(directory, os.R_OK | os.X_OK):  # inaccessible in a user namespace
        return
    with os.scandir(directory) as scanner:
        entries = sorted(scanner, key=lambda entry: entry.name)
    for entry in entries:
        if entry.name in _SKIPPED_DEV_ENTRIES or entry.is_symlink():
            continue
        path = f"{target}/{entry.name}"
        if entry.is_dir(follow_symlinks=False):
            yield from _walk_devices(Path(entry.path), path, access)
        elif device := _make_device(entry.path, path, entry.stat(follow_symlinks=False), access):
            yield device


def _make_device(source: str, path: str, file_stat: os.stat_result, access: str) -> Device | None:
    """Describe a character or block device as seen at `path`; None for any other file."""
    kinds = ((stat.S_ISCHR, "c"), (stat.S_ISBLK, "b"))
    kind = next((letter for test, letter in kinds if test(file_stat.st_mode)), None)
    if kind is None:
        return None
    return Device(
        path=path,
        kind=kind,
        major=os.major(file_stat.st_rdev),
        minor=os.minor(file_stat.st_rdev),
        mode=stat.S_IMODE(file_stat.st_mode),
        uid=file_stat.st_uid,
        gid=file_stat.st_gid,
        access=access,
        source="" if source == path else source,
    )


def build_block_io_limits(host: Resources) -> dict[str, Any]:
    """Return the OCI blockIO members that name devices by path. Raises NoSuchDevice."""
    limits: dict[str, Any] = {}
    for name, field in BLOCK_IO_FIELDS.items():
        devices: list[WeightDevice | ThrottleDevice] = getattr(host, field) or []
        if devices:
            limits[name] = list(map(_render_limit, devices))
    return limits


def _render_limit(device: WeightDevice | ThrottleDevice) -> dict[str, int]:
    """Return `major`, `minor` and `weight` or `rate` of a device. Raises NoSuchDevice."""
    device_number = _stat(device.Path).st_rdev
    limit = {"weight": device.Weight} if isinstance(device, WeightDevice) else {"rate": device.Rate}
    return {"major": os.major(device_number), "minor": os.minor(device_number), **limit}


def _stat(path: str) -> os.stat_result:
    """Return the status of a device's path, following symlinks. Raises NoSuchDevice."""
    try:
        return Path(path).stat()
    except OSError as error:
        raise NoSuchDevice(path, os.strerror(error.errno or 0).lower()) from error
