"""linuxParameters of a container definition: tmpfs mounts, capabilities, devices, swap."""

from typing import Any

from sampan.compose.convert.quantities import to_mebibytes
from sampan.compose.convert.report import ConversionReport, drop_empty
from sampan.compose.convert.settings import parse_tmpfs
from sampan.compose.model.model import ComposeService
from sampan.compose.model.scalars import Bytes
from sampan.errors import InvalidArgument

HANDLED_KEYS = frozenset(
    (
        *("cap_add", "cap_drop", "devices", "init", "mem_swappiness", "memswap_limit"),
        *("shm_size", "tmpfs"),
    )
)
DEFAULT_TMPFS_MIB = 64  # ECS requires a size, Compose doesn't
_PERMISSIONS = {"r": "read", "w": "write", "m": "mknod"}


def convert_linux_parameters(service: ComposeService, report: ConversionReport) -> dict[str, Any]:
    """Return the non-empty `linuxParameters`; capabilities lose their `CAP_` prefix.

    Covers capabilities, devices, init, shared memory, tmpfs and swap, with sizes in MiB.
    """
    added = [capability.removeprefix("CAP_") for capability in service.cap_add]
    dropped = [capability.removeprefix("CAP_") for capability in service.cap_drop]
    return drop_empty(
        {
            "capabilities": drop_empty({"add": added, "drop": dropped}),
            "devices": _convert_devices(service),
            "initProcessEnabled": service.init,
            "sharedMemorySize": to_mebibytes(service.shm_size) if service.shm_size else None,
            "tmpfs": _convert_tmpfs_mounts(service, report),
            **_convert_swap(service, report),
        }
    )


def _convert_devices(service: ComposeService) -> list[dict[str, Any]]:
    """Return the ECS devices, with the permissions spelled out as read, write and mknod."""
    return [
        drop_empty(
            {
                "hostPath": device.source,
                "containerPath": device.target,
                "permissions": [
                    _PERMISSIONS[letter] for letter in device.permissions if letter in _PERMISSIONS
                ],
            }
        )
        for device in service.devices
    ]


def _convert_swap(service: ComposeService, report: ConversionReport) -> dict[str, int]:
    """Return `maxSwap` (`memswap_limit` minus `mem_limit`, in MiB) and `swappiness`, if set.

    Reports as dropped a swap limit that is unlimited or has no fitting memory limit, and a
    swappiness without `maxSwap`. Swappiness is capped at 100.
    """
    swap: dict[str, int] = {}
    if service.memswap_limit:
        if service.memswap_limit > service.mem_limit > 0:
            swap["maxSwap"] = to_mebibytes(service.memswap_limit - service.mem_limit)
        elif service.memswap_limit == service.mem_limit:
            swap["maxSwap"] = 0
        else:
            report.add_dropped(service.name, "memswap_limit", "unlimited swap is not supported")
    if service.mem_swappiness:
        if "maxSwap" in swap:
            swap["swappiness"] = min(int(service.mem_swappiness), 100)
        else:
            report.add_dropped(service.name, "mem_swappiness", "applies only with memswap_limit")
    return swap


def _convert_tmpfs_mounts(
    service: ComposeService, report: ConversionReport
) -> list[dict[str, Any]]:
    """Convert the service's `tmpfs` key and its tmpfs volumes to ECS `tmpfs` entries.

    A missing size is reported, and defaults to 64 MiB.
    """
    mounts = []
    for text in service.tmpfs:
        path, options = parse_tmpfs(text)
        size = _convert_tmpfs_size(service, path, options.pop("size", ""), report)
        mount_options = [f"{name}={value}" if value else name for name, value in options.items()]
        mounts.append(
            drop_empty({"containerPath": path, "size": size, "mountOptions": mount_options})
        )
    for mount in service.volumes:
        if mount.type == "tmpfs":
            size_text = str(int(mount.tmpfs.size)) if mount.tmpfs and mount.tmpfs.size else ""
            size = _convert_tmpfs_size(service, mount.target, size_text, report)
            mounts.append({"containerPath": mount.target, "size": size})
    return mounts


def _convert_tmpfs_size(
    service: ComposeService, path: str, text: str, report: ConversionReport
) -> int:
    """Return a tmpfs size in MiB; report and use a default if it is missing or unreadable."""
    try:
        if text:
            return to_mebibytes(int(Bytes.parse(text)))
    except InvalidArgument:
        report.add_dropped(
            service.name, f"tmpfs.{path}.size", "a percentage of memory is not supported"
        )
    report.add_changed(
        service.name, f"tmpfs.{path}", f"ECS requires a size: using {DEFAULT_TMPFS_MIB} MiB"
    )
    return DEFAULT_TMPFS_MIB
