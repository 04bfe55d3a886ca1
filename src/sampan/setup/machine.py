"""Check the kernel's version, Python, privileges, AppArmor, network settings and the disk."""

import os
import platform
import shutil
import sqlite3
import sys
from collections.abc import Mapping
from pathlib import Path

from sampan.linux.sysctl import read_sysctl
from sampan.runtime.spec import apparmor
from sampan.runtime.spec.host_limits import parse_capabilities
from sampan.setup.findings import Finding, FindingStatus

_GIB = 1 << 30
MIN_FREE_BYTES = _GIB // 2
RECOMMENDED_FREE_BYTES = 5 * _GIB
_MIN_KERNEL_VERSION = (5, 12)  # mount_setattr(2)
UID_MAP = Path("/proc/self/uid_map")


def check_machine() -> list[Finding]:
    """Check the kernel's version, architecture, Python, privileges, AppArmor and networking."""
    return [
        _check_kernel_version(platform.release()),
        check_architecture(platform.machine(), sys.maxsize),
        Finding(
            name="python",
            status=FindingStatus.OK,  # or this line wouldn't be reached
            found=f"{platform.python_version()}, SQLite {sqlite3.sqlite_version}",
            why="Sampan needs Python 3.11 or later",
        ),
        check_privileges(Path("/proc/self/status").read_text(), UID_MAP.read_text()),
        _check_apparmor(),
        *_check_network_settings(),
    ]


def _check_kernel_version(release: str) -> Finding:
    """Report the kernel `release`; MISSING if it is older than 5.12."""
    parts = release.split(".")
    is_supported = tuple(int(part) for part in parts[:2] if part.isdecimal()) >= _MIN_KERNEL_VERSION
    return Finding(
        name="kernel",
        status=FindingStatus.OK if is_supported else FindingStatus.MISSING,
        found=release,
        why="Linux 5.12 or later",
        fix="" if is_supported else "a newer kernel",
    )


def check_architecture(machine: str, max_size: int) -> Finding:
    """Check for 64 bits by `sys.maxsize`, because a 32-bit system may have a 64-bit kernel."""
    is_64_bit = max_size > 2**32
    return Finding(
        name="processor",
        status=FindingStatus.OK if is_64_bit else FindingStatus.MISSING,
        found=machine if is_64_bit else f"a 32-bit system on {machine}",
        why="64-bit systems only: x86-64 or arm64",
        fix="" if is_64_bit else "install your distribution's 64-bit edition",
    )


def check_privileges(status: str, uid_map: str) -> Finding:
    """Check that root has the capabilities that an engine needs; `status` is /proc/self/status.

    The finding is MISSING without CAP_SYS_ADMIN or CAP_NET_ADMIN, OPTIONAL in a user namespace or
    without CAP_SYS_RESOURCE, and always OK if this process isn't root.
    """
    capabilities = parse_capabilities(status)
    name = "privileges"
    purpose = "the engine runs as root; containers are limited to its privileges"
    if os.geteuid():
        return Finding(
            name=name,
            status=FindingStatus.OK,
            found="this check isn't running as root",
            why=purpose,
        )
    missing = [
        capability
        for capability in ("CAP_SYS_ADMIN", "CAP_NET_ADMIN")
        if capability not in capabilities
    ]
    if missing:
        return Finding(
            name=name,
            status=FindingStatus.MISSING,
            found=f"root without {' '.join(missing)}",
            why=purpose,
            fix="a dedicated machine, or a privileged container",
        )
    if uid_map.split() != ["0", "0", "4294967295"]:  # unprivileged LXC, say
        observed = "root in a user namespace: can't raise limits or create devices"
        return Finding(name=name, status=FindingStatus.OPTIONAL, found=observed, why=purpose)
    can_raise_limits = "CAP_SYS_RESOURCE" in capabilities
    return Finding(
        name=name,
        status=FindingStatus.OK if can_raise_limits else FindingStatus.OPTIONAL,
        found="root" if can_raise_limits else "root without CAP_SYS_RESOURCE: can't raise limits",
        why=purpose,
    )


def _check_apparmor() -> Finding:
    """Report whether AppArmor is enabled; OPTIONAL if not."""
    is_enabled = apparmor.is_enabled()
    return Finding(
        name="AppArmor",
        status=FindingStatus.OK if is_enabled else FindingStatus.OPTIONAL,
        found="on" if is_enabled else "not in use",
        why="confines containers; --security-opt apparmor=PROFILE",
    )


def _check_network_settings() -> list[Finding]:
    """Report `ip_forward` and `br_netfilter`; only a kernel without IPv4 is MISSING."""
    forwarding = _read_setting("net/ipv4/ip_forward")
    filtered = _read_setting("net/bridge/bridge-nf-call-iptables")
    return [
        Finding(
            name="ip_forward",
            status=FindingStatus.OK if forwarding else FindingStatus.MISSING,
            found={"1": "on", "0": "off: the engine enables it"}.get(forwarding, "no IPv4"),
            why="outbound traffic from containers",
        ),
        Finding(
            name="br_netfilter",
            status=FindingStatus.OK,
            found={"1": "on", "0": "off"}.get(filtered, "not loaded"),
            why="not needed: works with or without it",
        ),
    ]


def _read_setting(path: str) -> str:
    """Return the value of the sysctl, or "" if it can't be read."""
    try:
        return read_sysctl(path)
    except OSError:
        return ""


def find_existing_directory(path: Path) -> Path:
    """Return `path`, or the nearest directory above it that exists."""
    path = path.absolute()
    return next(candidate for candidate in (path, *path.parents) if candidate.is_dir())


def check_disk(data_root: Path, file_system: str, probe_errors: Mapping[str, str]) -> Finding:
    """Check that the data root's disk has free space and, per the probe, supports overlays.

    The finding is MISSING below `MIN_FREE_BYTES` or without overlays, and OPTIONAL below
    `RECOMMENDED_FREE_BYTES`.
    """
    free_bytes = shutil.disk_usage(find_existing_directory(data_root)).free
    overlay_error = probe_errors.get("overlay", "")
    summary = f"{file_system or 'disk'}, {free_bytes / _GIB:.1f} GiB free"
    status = FindingStatus.OK
    fix = ""
    if overlay_error:
        status = FindingStatus.MISSING
        fix = "--data-root on ext4, XFS (ftype=1) or Btrfs"
        summary = f"{summary}; overlay: {overlay_error}"
    elif free_bytes < MIN_FREE_BYTES:
        status = FindingStatus.MISSING
        fix = "free up disk space, or use --data-root on a larger disk"
    elif free_bytes < RECOMMENDED_FREE_BYTES:
        status = FindingStatus.OPTIONAL
        fix = "images are large: allow at least 5 GiB"
    return Finding(
        name="data root",
        status=status,
        found=f"{data_root}: {summary}",
        why="images, containers, volumes",
        fix=fix,
    )
