"""Rootless mode: make an unprivileged process root in its own user and mount namespaces.

The account maps to root, and its ranges in /etc/subuid and /etc/subgid map to IDs from 1. The
namespaces exist as long as a daemon, a monitor or the port driver is in them, and
the next daemon joins them. It identifies them by a mount that only they have: the engine's network
namespace. There is no PID file that could become stale.

The account's delegated cgroup is mounted over /sys/fs/cgroup, so the engine and the runtime see
their own hierarchy. The calling process must be single-threaded.
"""

import os
import shlex
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import takewhile
from pathlib import Path

from sampan.errors import Unsupported
from sampan.lib import dependencies
from sampan.linux import libc, mounts, namespaces
from sampan.linux.cgroups import ROOT, CgroupLayout, CgroupVersion
from sampan.linux.idmap import IdRange
from sampan.linux.pidfd import read_start_tick
from sampan.linux.privileges import read_privileges
from sampan.runtime.subids import resolve_rootless_ids

_TIMEOUT_S = 10.0
_SCOPE_CALL = (
    "--user call org.freedesktop.systemd1 /org/freedesktop/systemd1"
    " org.freedesktop.systemd1.Manager StartTransientUnit ssa(sv)a(sa(sv))"
    " sampan-{pid}.scope fail 2 PIDs au 1 {pid} Delegate b true 0"
)


class UserNamespacesUnavailable(Unsupported):
    def __init__(self, error: OSError) -> None:
        hint = "`sampan setup --rootless` shows how root can enable them; in LXC, enable nesting"
        super().__init__(f"this account may not use user namespaces: {error.strerror}", hint=hint)


def enter_namespaces(netns: Path) -> None:
    """Join the namespaces in which `netns` is mounted, or create them and `netns`.

    Also mounts the delegated cgroup, first requesting a systemd scope if needed, and clears the
    `read_privileges` cache. Raises Unsupported.
    """
    if not list_delegated_cgroups():
        _request_systemd_scope()
    if not _join_namespaces(netns):
        create_namespaces()
        with ThreadPoolExecutor(1) as executor:  # the thread cannot leave the new namespace
            executor.submit(_create_netns, netns).result()
    mount_delegated_cgroup()
    read_privileges.cache_clear()


def _join_namespaces(netns: Path) -> bool:
    """Join the user and mount namespaces of the oldest process that sees `netns`.

    Keeps the working directory. Returns False if there is no such process.
    """
    pids = [int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdecimal()]
    members = [pid for pid in pids if _is_in_engine_namespaces(pid, netns)]
    directory = Path.cwd()
    for pid in sorted(members, key=lambda pid: read_start_tick(pid) or 0):
        with suppress(ProcessLookupError):
            pidfd = libc.pidfd_open(pid)
            try:
                libc.setns(pidfd, libc.CLONE_NEWUSER | libc.CLONE_NEWNS)
            finally:
                os.close(pidfd)
            os.chdir(directory)
            return True
    return False


def _is_in_engine_namespaces(pid: int, netns: Path) -> bool:
    """Return whether the process shares our root, unlike a container, and sees `netns`."""
    root = Path(f"/proc/{pid}/root")
    try:
        return root.samefile("/") and namespaces.is_netns(root / netns.relative_to("/"))
    except OSError:  # another user's process, or it has exited
        return False


def create_namespaces() -> None:
    """Move this process into new user and mount namespaces, as their root.

    Maps the subordinate IDs with newuidmap and newgidmap, and makes all mounts slaves. Raises
    Unsupported.
    """
    ids = resolve_rootless_ids()
    script = " && ".join(
        ["read _", _render_mapping("newuidmap", ids.uids), _render_mapping("newgidmap", ids.gids)]
    )
    with subprocess.Popen(  # runs outside the namespace, where the setuid bits apply
        ["/bin/sh", "-c", script], stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as mapper:
        try:
            libc.unshare(libc.CLONE_NEWUSER | libc.CLONE_NEWNS)
        except OSError as error:
            raise UserNamespacesUnavailable(error) from error
        _, stderr = mapper.communicate("\n", _TIMEOUT_S)
    if mapper.returncode:
        raise Unsupported(f"subordinate ids can't be mapped: {stderr.strip()}")
    try:
        libc.mount("", "/", "", libc.MS_SLAVE | libc.MS_REC)
    except OSError as error:  # AppArmor allows the namespace, but nothing in it
        raise UserNamespacesUnavailable(error) from error


def _render_mapping(program: str, ranges: tuple[IdRange, ...]) -> str:
    """Return the shell command that gives this process's namespace the ranges.

    Raises Unsupported if `program` is not installed.
    """
    path = shutil.which(program)
    if path is None:
        raise Unsupported(f"a rootless engine needs {program}", hint=dependencies.UIDMAP.hint())
    numbers = [number for span in ranges for number in (span.inside, span.outside, span.count)]
    return shlex.join(map(str, [path, os.getpid(), *numbers]))


def _create_netns(path: Path) -> None:
    """Move the calling thread into a new network namespace, and bind-mount it at `path`."""
    path.touch()
    libc.unshare(libc.CLONE_NEWNET)
    libc.mount(namespaces.CURRENT_NETNS, path, "", libc.MS_BIND)


def list_delegated_cgroups() -> list[Path]:
    """Return this process's v2 cgroup and its ancestors, as far as they are writable.

    The innermost comes first. Returns [] without cgroup v2.
    """
    layout = CgroupLayout.detect()
    _, separator, group = Path("/proc/self/cgroup").read_text().rpartition("0::/")
    if layout.unified is None or not separator:
        return []
    cgroup_dir = layout.unified / group.strip()
    return list(
        takewhile(
            lambda directory: os.access(directory / "cgroup.procs", os.W_OK),
            [cgroup_dir, *cgroup_dir.parents],
        )
    )


def _request_systemd_scope() -> None:
    """Ask the user's systemd, if it runs, to move this process into a delegated scope.

    Waits up to 10 seconds for the move. Does nothing without busctl or cgroup v2, and ignores
    failures. Only the cgroups below that systemd instance belong to the account; a login session's
    does not.
    """
    busctl = shutil.which("busctl")
    if busctl is None or CgroupLayout.detect().version is not CgroupVersion.V2:
        return
    call = _SCOPE_CALL.format(pid=os.getpid()).split()
    # After `su` the variable still names root's bus; without it busctl finds the account's.
    env = {key: value for key, value in os.environ.items() if key != "DBUS_SESSION_BUS_ADDRESS"}
    with suppress(subprocess.SubprocessError):
        subprocess.run(
            [busctl, *call], env=env, capture_output=True, timeout=_TIMEOUT_S, check=True
        )
        deadline = time.monotonic() + _TIMEOUT_S
        # A systemd job moves us.
        while not list_delegated_cgroups() and time.monotonic() < deadline:
            time.sleep(0.01)


def mount_delegated_cgroup() -> None:
    """Mount the account's topmost delegated cgroup, if any, over /sys/fs/cgroup.

    An earlier daemon's mount is removed first. If this process is directly in that cgroup, it first
    moves into the child `daemon`.
    """
    mounts.unmount(ROOT, lazy=True)  # an earlier daemon's; the host's own is locked
    cgroups = list_delegated_cgroups()
    if len(cgroups) == 1:  # a cgroup with processes can't delegate controllers
        (cgroups[0] / "daemon").mkdir(exist_ok=True)
        (cgroups[0] / "daemon/cgroup.procs").write_text("0")
    if cgroups:
        mounts.bind(cgroups[-1], ROOT)
