"""Shared memory of `--ipc shareable`: a tmpfs of the host that other containers can join.

`private` (the default) gets its tmpfs from the OCI runtime, `host` the host's, `container:x` that
of x. The tmpfs is mounted at <exec-root>/shm/<id> during a run, and bind-mounted to the container's
/dev/shm.
"""

from pathlib import Path

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.lib.ids import ContainerId
from sampan.linux.mounts import KernelMount, mount_all, unmount

SHAREABLE = "shareable"


def is_shareable(container: Container) -> bool:
    """Return whether the container's IPC mode is "shareable"."""
    return container.host.IpcMode == SHAREABLE


class SharedMemory(ContainerOperation, kw_only=True):
    remapping: Remapping = NO_REMAPPING

    async def acquire(self, container: Container) -> None:
        """Mount the container's /dev/shm on the host, for the IPC mode "shareable"."""
        await self.workers.run(self._mount, container)

    async def release(self, container: Container) -> None:
        """Unmount the /dev/shm of a container with the IPC mode "shareable". Idempotent."""
        await self.workers.run(_unmount, self.paths.shm(container.id))

    def remove_leftovers(self, running: set[ContainerId]) -> None:
        """Unmount the /dev/shm of containers that don't run. At daemon startup; blocks."""
        if self.paths.shm_mounts.exists():
            for target in self.paths.shm_mounts.iterdir():
                if target.name not in running:
                    _unmount(target)

    def _mount(self, container: Container) -> None:
        """Mount a tmpfs of `ShmSize` with mode 1777, owned by the container's root user. Blocks."""
        target = self.paths.shm(container.id)
        target.mkdir(parents=True, exist_ok=True, mode=0o700)
        userns = self.remapping.get_userns(container.host)
        uid, gid = userns.ids.root if userns else (0, 0)
        size = f"size={container.host.ShmSize}"
        options = ("nosuid", "nodev", "noexec", "mode=1777", size, f"uid={uid}", f"gid={gid}")
        mount_all([KernelMount("tmpfs", "shm", options)], target)


def _unmount(target: Path) -> None:
    """Unmount the directory lazily, and remove it."""
    unmount(target, lazy=True)
    if target.exists():
        target.rmdir()
