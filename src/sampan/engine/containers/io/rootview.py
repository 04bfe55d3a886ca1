"""A container's files as the container sees them, for `cp`.

For a running container, the view is the root of its init process, which has every mount. For a
stopped container, it is a private mount of the root file system with the volumes and bind mounts on
top. Readers also see the last run's hosts, hostname and resolv.conf. Writes to those paths go to
the underlying file system, because the next start regenerates the three files.

The content is untrusted and may change concurrently, since other containers write to the same
volumes. File descriptors therefore pin the process's root (a PID can be reused) and the mount
points (`bind_beneath`), and the whole view is finally detached at its root.
"""

import os
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.spec.etc_files import find_etc_paths
from sampan.engine.containers.spec.idmapped_volumes import IdMappedVolumes
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.errors import NotFound
from sampan.linux.beneath import bind_beneath, open_beneath
from sampan.linux.file_owner import act_as
from sampan.linux.mounts import bind, unmount
from sampan.runtime.placeholders import create_placeholders


class RootViews(ContainerOperation, kw_only=True):
    rootfs: RootFilesystems
    remapping: Remapping = NO_REMAPPING
    volumes: IdMappedVolumes | None = None

    @asynccontextmanager
    async def open(self, container: Container, *, writing: bool = False) -> AsyncIterator[Path]:
        """Yield a host path that shows the container's files and mounts.

        For a stopped container, mounts a temporary view during the block. That view includes hosts,
        hostname and resolv.conf, unless `writing` is set.
        """
        root_fd = open_process_root(container.state.pid) if container.state.pid else None
        if root_fd is not None:
            try:
                yield Path(f"/proc/self/fd/{root_fd}")
            finally:
                os.close(root_fd)
            return
        files = [] if writing else self._list_network_files(container)
        with ExitStack() as idmap_stack:
            mount = partial(self._mount_view, container, files, idmap_stack)
            async with self.rootfs.open_view(container.id, mount, writing=writing) as view:
                try:
                    yield view
                finally:
                    await self.workers.run(_remove_view, view)

    def _mount_view(
        self, container: Container, files: Sequence[MountPoint], idmap_stack: ExitStack, root: Path
    ) -> Path:
        """Mount a view of the container's root with its mounts, and return its path.

        Blocks. Also creates the runtime's placeholders in `root`. With a user namespace, volumes
        are id-mapped until `idmap_stack` is closed.
        """
        userns = self.remapping.get_userns(container.host)
        if userns and self.volumes:
            map_mount = partial(self.volumes.map_mount, userns, idmap_stack)
            container = replace(container, mounts=tuple(map(map_mount, container.mounts)))
        with act_as(userns.ids.root if userns else None):
            create_placeholders(root)  # needed even before the first run
            return _mount_view(container, files, root)

    def _list_network_files(self, container: Container) -> list[MountPoint]:
        """Return binds for hosts, hostname and resolv.conf; none if the network's owner is gone."""
        try:
            etc_paths = find_etc_paths(container, self.registry, self.paths)
        except NotFound:
            return []
        return [
            MountPoint("bind", destination, source=str(source)) for source, destination in etc_paths
        ]


def open_process_root(pid: int) -> int | None:
    """Open the root directory of a container's process; return None if it has exited.

    The pid may belong to another process by now, so the host's own root is never returned.
    """
    try:
        root_fd = os.open(f"/proc/{pid}/root", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    except (FileNotFoundError, ProcessLookupError):
        return None
    if os.path.samestat(os.fstat(root_fd), os.stat("/")):  # noqa: PTH116 - compared with fstat
        os.close(root_fd)
        return None
    return root_fd


def _mount_view(container: Container, files: Sequence[MountPoint], root: Path) -> Path:
    """Bind `root` to a new sibling directory, add the container's mounts and return it.

    Only bind mounts and volumes whose source exists are added, plus the `files` that no mount
    replaces. A failure removes the view.
    """
    view = Path(tempfile.mkdtemp(prefix="view-", dir=root.parent))
    try:
        bind(root, view, recursive=False, propagation="private")
        destinations = {mount.destination for mount in container.mounts}
        mounts = [
            *container.mounts,
            *(file for file in files if file.destination not in destinations),
        ]
        for mount in sorted(mounts, key=lambda mount: mount.destination):
            source = Path(mount.source)
            if mount.type not in {"bind", "volume"} or not source.exists():
                continue
            with ExitStack() as stack:
                if mount.subpath:
                    descriptor = open_beneath(source, mount.subpath, os.O_PATH, reject_escapes=True)
                    stack.callback(os.close, descriptor)
                    source = Path(f"/proc/self/fd/{descriptor}")
                bind_beneath(source, view, mount.destination, readonly=not mount.rw)
    except BaseException:
        _remove_view(view)
        raise
    return view


def _remove_view(view: Path) -> None:
    """Lazily unmount a view with all its submounts, and remove its directory."""
    unmount(view, lazy=True)  # including all submounts
    view.rmdir()
