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
_NOT_DEVICES = {"pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev", "console"}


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
    def __init__(self, path: str, why: str) -> None:
        super().__init__(
            f'error gathering device information while adding custom device "{path}": {why}'
        )


def list_mapped_devices(mappings: Iterable[DeviceMapping]) -> tuple[Device, ...]:
    """Return the nodes that `--device` names, expanding directories. Raises NoSuchDevice."""
    devices: list[Device] = []
    for mapping in mappings:
        source = Path(mapping.PathOnHost)
        target = mapping.PathInContainer or mapping.PathOnHost
        access = mapping.CgroupPermissions or "rwm"
        facts = _stat(str(source))
        if stat.S_ISDIR(facts.st_mode):
            nodes = list(_list_below(source, target, access))
        else:
            nodes = list(filter(None, [_make_device(str(source), target, facts, access)]))
        if not nodes:
            raise NoSuchDevice(str(source), "not a device node")
        devices += nodes
    return tuple(devices)


def list_host_devices() -> tuple[Device, ...]:
    """Return all device nodes of the host, for privileged containers."""
    return tuple(_list_below(Path("/dev"), "/dev", "rwm"))


def _list_below(folder: Path, target: str, access: str) -> Iterator[Device]:
    """Yield the device nodes below the host's directory, as they appear under `target`."""
    if not os.access(folder, os.R_OK | os.X_OK):  # inaccessible in a user namespace
        return
    with os.scandir(folder) as listed:
        entries = sorted(listed, key=lambda entry: entry.name)
    for entry in entries:
        if entry.name in _NOT_DEVICES or entry.is_symlink():
            continue
        path = f"{target}/{entry.name}"
        if entry.is_dir(follow_symlinks=False):
            yield from _list_below(Path(entry.path), path, access)
        elif device := _make_device(entry.path, path, entry.stat(follow_symlinks=False), access):
            yield device


def _make_device(source: str, path: str, facts: os.stat_result, access: str) -> Device | None:
    kinds = ((stat.S_ISCHR, "c"), (stat.S_ISBLK, "b"))
    kind = next((letter for test, letter in kinds if test(facts.st_mode)), None)
    if kind is None:
        return None
    return Device(
        path=path,
        kind=kind,
        major=os.major(facts.st_rdev),
        minor=os.minor(facts.st_rdev),
        mode=stat.S_IMODE(facts.st_mode),
        uid=facts.st_uid,
        gid=facts.st_gid,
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
    number = _stat(device.Path).st_rdev
    limit = {"weight": device.Weight} if isinstance(device, WeightDevice) else {"rate": device.Rate}
    return {"major": os.major(number), "minor": os.minor(number), **limit}


def _stat(path: str) -> os.stat_result:
    try:
        return Path(path).stat()
    except OSError as error:
        raise NoSuchDevice(path, os.strerror(error.errno or 0).lower()) from error
