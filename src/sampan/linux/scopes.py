"""systemd-managed cgroups: one scope per container, as in dockerd.

A scope is in a slice, whose name encodes its path in the tree. Three ways to write the same group:

    docker-<id>.scope                                        systemd's unit
    a-b.slice:docker:<id>                                    linux.cgroupsPath, for OCI runtimes
    /a.slice/a-b.slice/docker-<id>.scope                     the path, as everywhere in Sampan

The runtime requests the scope from systemd (`RUNTIME_FLAG`). systemd removes it when its last
process exits. Nothing else may remove it, because systemd watches a file in the group and would
miss the exit.
"""

import re
from pathlib import Path

from sampan.linux.cgroups import CgroupLayout, CgroupVersion

RUNTIME_FLAG = "--systemd-cgroup"
DEFAULT_SLICE = "system.slice"
SYSTEMD_RUNTIME_DIR = Path("/run/systemd/system")  # sd_booted(3)
SYSTEM_BUS_SOCKET = Path("/run/dbus/system_bus_socket")
_PREFIX = "docker"
_ROOT_SLICE = "-.slice"
_SLICE_PATTERN = re.compile(rf"{_ROOT_SLICE}|[^/:-]+(-[^/:-]+)*\.slice")
_SCOPE_PATH_PATTERN = re.compile(
    rf"/(?:[^/]+\.slice/)*?(?:([^/]+\.slice)/)?{_PREFIX}-([^/]+)\.scope"
)


def find_unavailable_reason(
    layout: CgroupLayout, runtime_dir: Path = SYSTEMD_RUNTIME_DIR, bus: Path = SYSTEM_BUS_SOCKET
) -> str:
    """Return why systemd can't create cgroups for containers here; "" if it can."""
    if layout.version is not CgroupVersion.V2:
        return "the host doesn't use cgroup version 2 exclusively"
    if not runtime_dir.is_dir():
        return "systemd isn't running"
    return "" if bus.exists() else "there is no system bus (the package dbus)"


def is_slice(parent: str) -> bool:
    """Return whether a cgroup parent is a slice name rather than a path."""
    return _SLICE_PATTERN.fullmatch(parent) is not None


def make_scope_path(slice_name: str, name: str) -> str:
    """Return the cgroup path of the scope `name` in a slice; `a-b.slice` is in `a.slice`."""
    parts = slice_name.removesuffix(".slice").split("-") if slice_name != _ROOT_SLICE else []
    slices = ["-".join(parts[: count + 1]) + ".slice/" for count in range(len(parts))]
    return f"/{''.join(slices)}{_PREFIX}-{name}.scope"


def is_scope(group: str) -> bool:
    """Return whether the control group's path is that of a container's systemd scope."""
    return _SCOPE_PATH_PATTERN.fullmatch(group) is not None


def format_cgroups_path(group: str) -> str:
    """Return OCI's `linux.cgroupsPath` for a cgroup path, which differs for a scope."""
    match = _SCOPE_PATH_PATTERN.fullmatch(group)
    return f"{match[1] or _ROOT_SLICE}:{_PREFIX}:{match[2]}" if match else group


def parse_cgroups_path(runtime_path: str) -> str:
    """Convert `SLICE:docker:NAME` to its scope's cgroup path; return other values unchanged."""
    slice_name, _, rest = runtime_path.partition(f":{_PREFIX}:")
    return make_scope_path(slice_name, rest) if rest else runtime_path


def get_unit_name(group: str) -> str:
    """Return the last component of a cgroup path."""
    return group.rpartition("/")[2]
