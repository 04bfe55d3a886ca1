"""Mount the version 1 hierarchies that another program has activated.

systemd in a privileged container mounts the controllers that the host doesn't use, which puts all
host processes into those hierarchies. If the host's /sys/fs/cgroup is bind-mounted into the
container, the empty mount points also appear on the host. crun mistakes them for hierarchies and
can't start any container. Mounting the hierarchies there is harmless, and the mounts are permanent,
like those of `cgroups.mount_missing_controllers`.
"""

import logging
import os
from collections.abc import Callable
from pathlib import Path

from sampan.lib.log import fields
from sampan.linux import libc
from sampan.linux.cgroups import ROOT

log = logging.getLogger(__name__)

_MOUNT_FLAGS = libc.MS_NOSUID | libc.MS_NODEV | libc.MS_NOEXEC
# The directories in which crun expects these hierarchies.
_CRUN_HIERARCHY_NAMES = {"net_prio,net_cls": "net_cls,net_prio", "cpuacct,cpu": "cpu,cpuacct"}


class HierarchyMounts:
    def __init__(
        self,
        root: Path = ROOT,
        memberships_file: Path = Path("/proc/self/cgroup"),
        mount: Callable[..., None] = libc.mount,
    ) -> None:
        self._root = root
        self._memberships_file = memberships_file
        self._mount = mount
        self._mounted: set[str] = set()
        self._last_memberships = ""

    def mount_missing(self) -> None:
        """Mount each active hierarchy whose mount point is empty; failures are only logged.

        Once all are mounted, a call only reads the memberships file until that file changes.
        """
        with open(self._memberships_file) as source:  # noqa: PTH123 - three times faster than Path
            memberships = source.read()
        if memberships == self._last_memberships:
            return
        is_complete = True
        for row in memberships.splitlines():
            controllers = row.split(":", 2)[1]  # number:controllers:group, see cgroups(7)
            if controllers and controllers not in self._mounted:  # version 2 has no names
                self._mount_hierarchy(controllers)
                is_complete &= controllers in self._mounted
        self._last_memberships = memberships if is_complete else ""

    def _mount_hierarchy(self, controllers: str) -> None:
        """Mount the v1 hierarchy of `controllers` unless it is mounted, and remember it.

        Does nothing if its directory is missing. A failure is only logged.
        """
        target = self._root / _CRUN_HIERARCHY_NAMES.get(controllers, controllers).removeprefix(
            "name="
        )
        if not target.exists():  # crun leaves it out
            return
        if not os.path.ismount(target.resolve()):  # co-mounted controllers have symlinks
            options = f"none,{controllers}" if controllers.startswith("name=") else controllers
            try:
                self._mount("cgroup", target, "cgroup", _MOUNT_FLAGS, options)
            except OSError as error:  # crun will report the missing hierarchy
                log.warning(fields("cgroup hierarchy not mounted", at=target, why=error))
                return
        self._mounted.add(controllers)
