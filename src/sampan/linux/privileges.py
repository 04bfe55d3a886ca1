"""Detect what the kernel permits this engine to do.

    the engine is                     ids      foreign namespaces   control groups
    the machine's root                all      none                 all
    root of an unprivileged LXC       mapped   none                 the container's
    rootless                          mapped   net, pid, ipc        a delegated tree, or none

With mapped ids, mknod, `trusted.*` attributes and raising limits are unavailable, and the flags of
inherited mounts are locked. A foreign namespace belongs to the host's root, so its sysfs, proc or
mqueue can't be mounted again. A rootless daemon enters its namespaces before it reads the table.
"""

import fcntl
import os
from enum import Enum
from functools import cache
from pathlib import Path

from msgspec import Struct

from sampan.errors import Unsupported
from sampan.linux import libc
from sampan.linux.idmap import IdMap, IdRange, parse_ranges
from sampan.linux.mounts import unmount

_ALL_IDS = (IdRange(0, 0, 2**32 - 1),)
_NS_GET_USERNS = 0xB701  # <linux/nsfs.h>
_ROOT_PROCS_FILES = ("/sys/fs/cgroup/cgroup.procs", "/sys/fs/cgroup/freezer/cgroup.procs")  # v2, v1

NESTING_HINT = "in an LXC container, turn nesting on (Proxmox: features: nesting=1)"
DELEGATION_HINT = (
    "a rootless engine gets them from the user's systemd instance, with cgroup version 2"
)


class PrivilegedFeature(Enum):
    """A feature that needs privileges; the value is the error message if it is unavailable."""

    PAUSE = "containers can't be paused: this engine has no cgroups"
    REMAPPING = "userns-remap can't be used: this engine runs in a user namespace already"
    SWARM = "a rootless engine can't be a swarm node: other nodes couldn't reach its networks"
    HOST_LINKS = "a rootless engine can't put containers on the host's interfaces"


class Privileges(Struct, frozen=True):
    """The engine's privileges; `ids` maps its user namespace, and is None in the host's."""

    ids: IdMap | None = None
    # Those of "net", "pid" and "ipc" that belong to an outer user namespace.
    foreign_namespaces: frozenset[str] = frozenset()
    has_cgroups: bool = True

    @property
    def is_rootless(self) -> bool:
        return "net" in self.foreign_namespaces

    @property
    def overlay_xattrs(self) -> str:
        """The prefix of the extended attributes in which overlayfs keeps its metadata."""
        return "user.overlay." if self.ids else "trusted.overlay."

    @property
    def overlay_options(self) -> tuple[str, ...]:
        """The options that keep layers independent of each other; userxattr implies two of them."""
        if self.ids:
            return ("index=off", "userxattr")
        return ("index=off", "metacopy=off", "redirect_dir=off")

    def require(self, feature: PrivilegedFeature) -> None:
        """Raise Unsupported, with the reason, if the feature is unavailable to this engine."""
        is_allowed, hint = {
            PrivilegedFeature.PAUSE: (self.has_cgroups, DELEGATION_HINT),
            PrivilegedFeature.REMAPPING: (self.ids is None, ""),
            PrivilegedFeature.SWARM: (not self.is_rootless, ""),
            PrivilegedFeature.HOST_LINKS: (
                not self.is_rootless,
                "publish ports, or use --network host",
            ),
        }[feature]
        if not is_allowed:
            raise Unsupported(feature.value, hint=hint)


FULL_PRIVILEGES = Privileges()


@cache
def read_privileges() -> Privileges:
    """Detect this process's privileges; the result is cached.

    Returns `FULL_PRIVILEGES` if all ids are mapped or the kernel has no user namespaces.
    """
    try:
        uids, gids = (parse_ranges(Path(f"/proc/self/{k}_map").read_text()) for k in ("uid", "gid"))
    except FileNotFoundError:  # a kernel without user namespaces
        return FULL_PRIVILEGES
    if uids == _ALL_IDS:
        return FULL_PRIVILEGES
    return Privileges(
        IdMap(uids, gids),
        frozenset(kind for kind in ("net", "pid", "ipc") if _is_foreign(kind)),
        any(os.access(file, os.W_OK) for file in _ROOT_PROCS_FILES),
    )


def check_nesting(directory: Path) -> None:
    """Raise Unsupported if this engine, which is root in a user namespace, can't run containers.

    Temporarily mounts procfs below `directory`, since each container needs it. The kernel refuses
    that if every existing procfs mount is partly covered, as in LXC without nesting. Also raises if
    the network, PID or IPC namespace is foreign.
    """
    if read_privileges().foreign_namespaces:
        raise Unsupported(
            "this user namespace doesn't own the network, processes and IPC that it sees",
            hint="start the engine outside of it, with --rootless",
        )
    mount_point = directory / "proc-trial"
    mount_point.mkdir(exist_ok=True)
    try:
        unmount(mount_point)  # left by a daemon that was killed
        libc.mount("proc", mount_point, "proc", libc.MS_NOSUID | libc.MS_NODEV | libc.MS_NOEXEC)
        unmount(mount_point)
    except PermissionError as error:
        raise Unsupported(
            "containers can't have a /proc of their own here", hint=NESTING_HINT
        ) from error
    finally:
        mount_point.rmdir()


def _is_foreign(kind: str) -> bool:
    """Return whether this process's namespace of that kind belongs to an outer user namespace."""
    with Path(f"/proc/self/ns/{kind}").open("rb") as namespace:
        try:
            os.close(fcntl.ioctl(namespace, _NS_GET_USERNS))
        except PermissionError:
            return True
    return False
