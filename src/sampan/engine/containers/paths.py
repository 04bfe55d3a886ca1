"""The paths of containers' files.

    <data-root>/containers/<id>/          retained until the container is removed
        <id>-json.log  hostname  hosts  resolv.conf
        mount-id  diff                    for tools that read Docker's directories (run/rootfs.py)
    <exec-root>/tasks/<id>/               the running task's directory (runtime.tasks)
        bundle/config.json                the OCI runtime's input
    <exec-root>/rootfs/<id>               mount point of the root file system
    <exec-root>/shm/<id>                  /dev/shm of `--ipc shareable`

The exec root is empty after a reboot; nothing in it is needed to start a container again.
"""

from functools import lru_cache
from pathlib import Path

from msgspec import Struct

from sampan.lib.ids import ContainerId
from sampan.linux import scopes
from sampan.linux.cgroups import join_group


@lru_cache(1024)
def _join(directory: Path, name: str) -> Path:
    """Join a path, with a cache: a start asks for dozens of paths, most of them repeatedly."""
    return directory / name


class ContainerPaths(Struct, frozen=True):
    data_root: Path
    exec_root: Path
    cgroup_parent: str = "/sampan"  # one per daemon instance
    uses_systemd: bool = False  # whether systemd creates the containers' cgroups

    @property
    def containers_dir(self) -> Path:
        """The parent of all containers' persistent directories."""
        return _join(self.data_root, "containers")

    @property
    def task_dirs(self) -> Path:
        return _join(self.exec_root, "tasks")

    @property
    def rootfs_mounts(self) -> Path:
        return _join(self.exec_root, "rootfs")

    @property
    def shm_mounts(self) -> Path:
        return _join(self.exec_root, "shm")

    @property
    def image_mounts(self) -> Path:
        return _join(self.exec_root, "images")

    def image_mount(self, identifier: ContainerId, index: int) -> Path:
        """Return the mount point of the image that is the container's mount at `index`."""
        return self.image_mounts / identifier / str(index)

    def container_dir(self, identifier: ContainerId) -> Path:
        """Return the container's persistent directory, with its log and its /etc files."""
        return _join(self.containers_dir, identifier)

    def log(self, identifier: ContainerId) -> Path:
        return _join(self.container_dir(identifier), f"{identifier}-json.log")

    def hostname(self, identifier: ContainerId) -> Path:
        return _join(self.container_dir(identifier), "hostname")

    def hosts(self, identifier: ContainerId) -> Path:
        return _join(self.container_dir(identifier), "hosts")

    def resolv_conf(self, identifier: ContainerId) -> Path:
        return _join(self.container_dir(identifier), "resolv.conf")

    def task_dir(self, identifier: ContainerId) -> Path:
        return _join(self.task_dirs, identifier)

    def bundle(self, identifier: ContainerId) -> Path:
        return _join(self.task_dir(identifier), "bundle")

    def rootfs(self, identifier: ContainerId) -> Path:
        return _join(self.rootfs_mounts, identifier)

    def cgroup(self, identifier: ContainerId, parent: str = "") -> str:
        """Return the cgroup for the next start; a running task may have another.

        Without a `parent`, it is in systemd's default slice, or else `<cgroup_parent>/docker/<id>`.
        """
        if self.uses_systemd and not parent:
            parent = scopes.DEFAULT_SLICE
        # Netdata and other tools recognize containers by `docker/ID` in the path.
        return self.step_cgroup(identifier, parent or f"{self.cgroup_parent}/docker")

    def step_cgroup(self, name: str, parent: str) -> str:
        """Return the cgroup of a build step, below `parent` or else `cgroup_parent`.

        It is a systemd scope only if `uses_systemd` is set and `parent` is a slice.
        """
        if self.uses_systemd and scopes.is_slice(parent):
            return scopes.make_scope_path(parent, name)
        return join_group(parent or self.cgroup_parent, name)

    def shm(self, identifier: ContainerId) -> Path:
        return _join(self.shm_mounts, identifier)
