"""The capabilities and limits that this daemon can give to containers, read once at its start.

Without CAP_SYS_RESOURCE, no limit can be raised and no oom_score_adj lowered. A container cannot
get a capability that the daemon does not have. Requests beyond these limits are reduced, not
rejected.
"""

import os
import platform
import re
import resource
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct, field

from sampan.linux.cgroups import CgroupLayout
from sampan.linux.privileges import FULL_PRIVILEGES, Privileges, read_privileges
from sampan.runtime.spec import apparmor
from sampan.runtime.spec.supported_limits import find_unsupported

CAPABILITIES = (  # <linux/capability.h>, in the order of their bits
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
)
_RLIMIT_NAMES = (
    *("as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile"),
    *("nproc", "rss", "rtprio", "rttime", "sigpending", "stack"),
)
RLIMITS = {name: f"RLIMIT_{name.upper()}" for name in _RLIMIT_NAMES}


class HostLimits(Struct, frozen=True, kw_only=True):
    capabilities: frozenset[str] = frozenset(CAPABILITIES)
    unsupported: frozenset[str] = frozenset()  # fields of Resources that can't have an effect
    cpu_count: int = 1
    cpus: str = "0"  # in cpuset's list format: "0-3,8"
    memory_nodes: str = "0"
    memory_bytes: int = 0
    machine: str = "x86_64"
    kernel: tuple[int, int] = (5, 10)
    oom_score_adj: int = 0
    hard_limits: Mapping[str, int] = field(default_factory=dict)  # by RLIMIT_X; -1 is unlimited
    max_open_files: int = 1 << 20  # fs.nr_open, the ceiling for every process
    apparmor: bool = False  # enabled in the kernel, and usable
    thermal_paths: tuple[str, ...] = ()  # masked like Docker's list, where they exist
    privileges: Privileges = FULL_PRIVILEGES

    @property
    def can_raise_limits(self) -> bool:
        """True if the daemon has CAP_SYS_RESOURCE and is not in a user namespace."""
        return "CAP_SYS_RESOURCE" in self.capabilities and self.privileges.ids is None

    @classmethod
    def detect(cls, layout: CgroupLayout) -> "HostLimits":
        """Read the limits of the calling process and its host."""
        major, minor = re.findall(r"\d+", platform.release())[:2]
        privileges = read_privileges()
        return cls(
            privileges=privileges,
            capabilities=parse_capabilities(Path("/proc/self/status").read_text()),
            unsupported=find_unsupported(layout),
            cpu_count=len(os.sched_getaffinity(0)),
            cpus=_read_id_list(Path("/sys/devices/system/cpu/online")),
            memory_nodes=_read_id_list(Path("/sys/devices/system/node/has_memory")),
            memory_bytes=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
            machine=platform.machine(),
            kernel=(int(major), int(minor)),
            oom_score_adj=int(Path("/proc/self/oom_score_adj").read_text()),
            hard_limits=_read_hard_limits(),
            max_open_files=int(Path("/proc/sys/fs/nr_open").read_text()),
            apparmor=apparmor.is_enabled() and not privileges.is_rootless,
            thermal_paths=tuple(
                sorted(map(str, Path("/sys/devices/system/cpu").glob("cpu*/thermal_throttle")))
            ),
        )


def parse_capabilities(status: str) -> frozenset[str]:
    """Return the capabilities that /proc/self/status shows as permitted and bounding."""
    permitted, bounding = (
        int(re.search(rf"^{name}:\s*([0-9a-f]+)", status, re.MULTILINE)[1], 16)  # type: ignore[index]  # always there
        for name in ("CapPrm", "CapBnd")
    )
    mask = permitted & bounding
    return frozenset(name for bit, name in enumerate(CAPABILITIES) if mask >> bit & 1)


def _read_id_list(file: Path) -> str:
    """Read a list of CPUs or memory nodes; return "0" if the file is missing (no NUMA)."""
    try:
        return file.read_text().strip()
    except FileNotFoundError:
        return "0"


def _read_hard_limits() -> dict[str, int]:
    """Return this process's hard limits by `RLIMIT_` name, for those that Python knows."""
    return {
        name: resource.getrlimit(getattr(resource, name))[1]
        for name in RLIMITS.values()
        if hasattr(resource, name)
    }
