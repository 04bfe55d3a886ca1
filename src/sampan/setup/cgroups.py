"""Check the machine's control groups: their version, and whether limits can be set.

Version 1 needs its hierarchies mounted (below /sys/fs/cgroup), version 2 its controllers. On a
machine with both, the engine mounts the controllers that version 2 still holds as version 1, so
they aren't missing.
"""

from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.setup.findings import Finding, FindingStatus

# The controllers for resource limits: (version 1 name, version 2 name, flags that need it).
_CONTROLLERS = (
    ("memory", "memory", "--memory"),
    ("cpu", "cpu", "--cpus, --cpu-shares"),
    ("cpuset", "cpuset", "--cpuset-cpus"),
    ("pids", "pids", "--pids-limit"),
    ("blkio", "io", "--blkio-weight, --device-read-bps"),
)
_V1_ONLY_CONTROLLERS = ("devices", "freezer")  # version 2 has these without a controller


def check_cgroups(layout: CgroupLayout) -> list[Finding]:
    """Return two findings: the mounted hierarchies, and the controllers for limits."""
    return [_check_hierarchies(layout), _check_limits(layout)]


def _check_hierarchies(layout: CgroupLayout) -> Finding:
    """Report the cgroup version; MISSING if v2 isn't mounted, or v1 has no devices or freezer."""
    mounted = True
    missing = []
    if layout.version is CgroupVersion.V2:
        mounted = bool(layout.unified and (layout.unified / "cgroup.controllers").exists())
    else:
        missing = [name for name in _V1_ONLY_CONTROLLERS if not _has_controller(layout, name, name)]
    is_complete = mounted and not missing
    return Finding(
        name="cgroups",
        status=FindingStatus.OK if is_complete else FindingStatus.MISSING,
        found=_describe_layout(layout, missing) if mounted else "not mounted",
        why="limits, accounting, pausing, devices",
        fix=""
        if is_complete
        else "mount /sys/fs/cgroup (the packages systemd and cgroupfs-mount do this)",
    )


def _describe_layout(layout: CgroupLayout, missing: list[str]) -> str:
    """Describe the version, with the `missing` controllers or else those that the engine moves."""
    version = {"v1": "version 1", "v2": "version 2", "hybrid": "versions 1 and 2"}[layout.version]
    moved = layout.list_unified_controllers()
    if missing:
        return f"{version}, without {' '.join(missing)}"
    return f"{version}; the engine moves {' '.join(moved)} to version 1" if moved else version


def _check_limits(layout: CgroupLayout) -> Finding:
    """Report the missing cgroup controllers for resource limits; OPTIONAL if there are any."""
    missing = [entry for entry in _CONTROLLERS if not _has_controller(layout, *entry[:2])]
    names = [
        v2_name if layout.version is CgroupVersion.V2 else v1_name
        for v1_name, v2_name, _ in missing
    ]
    return Finding(
        name="limits",
        status=FindingStatus.OPTIONAL if missing else FindingStatus.OK,
        found=f"no controller {' '.join(names)}" if missing else "all controllers",
        why=", ".join(flags for _, _, flags in missing) or "--memory, --cpus, --pids-limit",
        fix="boot parameters (cgroup_enable=memory) or the kernel" if missing else "",
    )


def _has_controller(layout: CgroupLayout, v1_name: str, v2_name: str) -> bool:
    """Return whether a controller is usable, given its names in versions 1 and 2."""
    name = v2_name if layout.version is CgroupVersion.V2 else v1_name
    try:
        return layout.has_controller(name) or v2_name in layout.list_unified_controllers()
    except OSError:
        return False
