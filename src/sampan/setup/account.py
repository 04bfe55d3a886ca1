"""Check what a rootless engine requires of an unprivileged account."""

import os
import shlex
import sys
from pathlib import Path

from sampan.errors import Unsupported
from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.linux.sysctl import read_sysctl
from sampan.network.rootless.uplink import TUN
from sampan.runtime.subids import DEFAULT_RANGE_SIZE, resolve_rootless_ids
from sampan.setup.findings import Finding, FindingStatus
from sampan.setup.service import find_own_command

_CONTROLLERS = ("cpu", "cpuset", "io", "memory", "pids")
# Sysctls that restrict user namespaces: (the disabling value, an enabling value).
_USERNS_SYSCTLS = {
    "user.max_user_namespaces": ("0", "28633"),
    "kernel.unprivileged_userns_clone": ("0", "1"),  # Debian's
}
_APPARMOR_USERNS_SYSCTL = "kernel.apparmor_restrict_unprivileged_userns"  # Ubuntu's


def check_account() -> list[Finding]:
    """Check subordinate IDs, user namespaces, the TUN device and cgroup delegation."""
    return [
        _check_subordinate_ids(),
        _check_namespaces(),
        _check_tun(),
        check_delegation(CgroupLayout.detect()),
    ]


def _check_subordinate_ids() -> Finding:
    """Report the account's subordinate UIDs: MISSING if unusable, OPTIONAL for a small range."""
    status = FindingStatus.OK
    fix = ""
    try:
        count = sum(uid.count for uid in resolve_rootless_ids().uids) - 1
        observed = f"{count} users"
        if count < DEFAULT_RANGE_SIZE - 1:
            status = FindingStatus.OPTIONAL
            fix = f"images use up to {DEFAULT_RANGE_SIZE}"
    except Unsupported as error:
        status = FindingStatus.MISSING
        observed = error.message
        fix = error.hint
    purpose = "user IDs for containers"
    return Finding(name="subordinate ids", status=status, found=observed, why=purpose, fix=fix)


def _check_namespaces() -> Finding:
    """Report sysctl and AppArmor restrictions of user namespaces, with commands that lift them.

    A restriction is only OPTIONAL: the probe decides, as a profile may exempt this program.
    """
    fixes = [
        f"echo {name}={enabling} >>/etc/sysctl.d/60-sampan.conf; sysctl --system"
        for name, (disabling, enabling) in _USERNS_SYSCTLS.items()
        if _read_setting(name) == disabling
    ]
    if _read_setting(_APPARMOR_USERNS_SYSCTL) == "1":  # exempt this program alone, and permanently
        program = Path(find_own_command(sys.argv[0], sys.executable)[0]).resolve()
        profile = f'abi <abi/4.0>, profile sampan "{program}" flags=(unconfined) {{ userns, }}'
        path = "/etc/apparmor.d/sampan"
        fixes.append(f"echo {shlex.quote(profile)} >{path}; apparmor_parser -r {path}")
    return Finding(
        name="user namespaces",
        status=FindingStatus.OPTIONAL if fixes else FindingStatus.OK,
        found="restricted" if fixes else "allowed",
        why="the engine runs as root in a user namespace",
        fix=f"as root: {'; '.join(fixes)}" if fixes else "",
    )


def _read_setting(name: str) -> str:
    """Return the value of a sysctl given by its dotted name; "" if it doesn't exist."""
    path = name.replace(".", "/")
    return read_sysctl(path) if Path("/proc/sys", path).exists() else ""


def _check_tun() -> Finding:
    """Report whether this user can read and write the TUN device; OPTIONAL if not."""
    is_accessible = os.access(TUN, os.R_OK | os.W_OK)
    return Finding(
        name=str(TUN),
        status=FindingStatus.OK if is_accessible else FindingStatus.OPTIONAL,
        found="open" if is_accessible else "missing or not accessible to this user",
        why="outbound traffic from containers",
        fix="" if is_accessible else f"as root: modprobe tun; chmod 666 {TUN}",
    )


def check_delegation(layout: CgroupLayout) -> Finding:
    """Report the controllers that systemd doesn't delegate to this account; OPTIONAL if any."""
    uid = os.geteuid()
    delegated = list[str]()
    group = layout.find_directory(f"user.slice/user-{uid}.slice/user@{uid}.service", "")
    fix = "systemd with cgroup version 2"
    if layout.version is CgroupVersion.V2 and group is not None and group.is_dir():
        delegated = (group / "cgroup.controllers").read_text().split()
        fix = f"as root: systemctl edit user@.service; Delegate={' '.join(_CONTROLLERS)}"
    missing = [name for name in _CONTROLLERS if name not in delegated]
    return Finding(
        name="limits",
        status=FindingStatus.OPTIONAL if missing else FindingStatus.OK,
        found=f"not delegated: {' '.join(missing)}" if missing else "all controllers",
        why="--memory, --cpus, --pids-limit, stats, pause",
        fix=fix if missing else "",
    )
