"""Mount the version 1 hierarchies that another program has activated.

systemd in a privileged container mounts the controllers that the host doesn't use, which puts all
host processes into those hierarchies. If the host's /sys/fs/cgroup is bind-mounted into the
container, the empty mount points also appear on the host. crun mistakes them for hierarchies and
can't start any container. Mounting the hierarchies there is harmless, and the mounts are permanent,
like those of `cgroups.mount_missing`.
"""

import logging
import os
from collections.abc import Callable
from pathlib import Path

from sampan.lib.log import fields
from sampan.linux import libc
from sampan.linux.cgroups import ROOT

log = logging.getLogger(__name__)

_FLAGS = libc.MS_NOSUID | libc.MS_NODEV | libc.MS_NOEXEC
_RENAMED = {"net_prio,net_cls": "net_cls,net_prio", "cpuacct,cpu": "cpu,cpuacct"}  # by crun


class HierarchyMounts:
    def __init__(
        self,
        root: Path = ROOT,
        memberships: Path = Path("/proc/self/cgroup"),
        mount: Callable[..., None] = libc.mount,
    ) -> None:
        self._root = root
        self._memberships = memberships
        self._mount = mount
        self._there: set[str] = set()
        self._seen = ""

    def complete(self) -> None:
        """Mount each active hierarchy whose mount point is empty. Usually this costs one read."""
        with open(self._memberships) as source:  # noqa: PTH123 - three times faster than Path
            mount_table = source.read()
        if mount_table == self._seen:
            return
        is_complete = True
        for row in mount_table.splitlines():
            names = row.split(":", 2)[1]  # number:controllers:group, see cgroups(7)
            if names and names not in self._there:  # version 2 has no names
                self._complete(names)
                is_complete &= names in self._there
        self._seen = mount_table if is_complete else ""

    def _complete(self, names: str) -> None:
        """Mount the v1 hierarchy of `controllers` if its directory is unmounted; log a failure."""
        target = self._root / _RENAMED.get(names, names).removeprefix("name=")
        if not target.exists():  # crun leaves it out
            return
        if not os.path.ismount(target.resolve()):  # co-mounted controllers have symlinks
            options = f"none,{names}" if names.startswith("name=") else names
            try:
                self._mount("cgroup", target, "cgroup", _FLAGS, options)
            except OSError as error:  # crun will report the missing hierarchy
                log.warning(fields("cgroup hierarchy not mounted", at=target, why=error))
                return
        self._there.add(names)
