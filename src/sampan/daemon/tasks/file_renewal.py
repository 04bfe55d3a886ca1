"""Replaces secret and config files in a running container.

Each file is a separate mount in the container's mount namespace. Replacement is atomic, and open
descriptors keep the old content. On Linux 6.5 and later, the new file is mounted beneath the old
mount, which is then detached. On older kernels, it is mounted on top.
"""

import errno
import os
from collections.abc import Sequence
from pathlib import Path

from sampan.daemon.tasks.payloads import Payload
from sampan.errors import SystemFailed
from sampan.linux import libc
from sampan.linux.beneath import open_regular_beneath
from sampan.linux.mounts import unmount
from sampan.linux.namespaces import run_in_mount_namespace
from sampan.swarm.agent.container_spec import MountedFile


def list_stale(pid: int, payloads: Sequence[Payload]) -> list[int]:
    """Return the indexes of the payloads whose file differs in the container of `pid`.

    A file that can't be opened counts as different. Blocks.
    """
    roots: list[int] = []
    try:
        # Not /proc/PID/root: the process may have called chroot.
        run_in_mount_namespace(pid, lambda: roots.append(os.open("/", os.O_PATH | os.O_CLOEXEC)))
        return [
            index
            for root in roots
            for index, payload in enumerate(payloads)
            if not _has_content(root, payload)
        ]
    finally:
        for root in roots:
            os.close(root)


def _has_content(root: int, payload: Payload) -> bool:
    """Return whether the target file under the descriptor `root` opens and is up to date."""
    try:
        descriptor = open_regular_beneath(root, payload.target)
    except OSError:
        return False
    with os.fdopen(descriptor, "rb") as file:
        return file.read(len(payload.content) + 1) == payload.content


def replace_files(pid: int, files: Sequence[MountedFile]) -> None:
    """Mount each file at its target in the container of `pid`. Blocks. Raises SystemFailed."""
    trees: list[int] = []

    def mount() -> None:
        for tree, file in zip(trees, files, strict=True):
            _replace_mount(tree, Path(file.target))

    try:
        trees += (_clone_mount(file.host_path) for file in files)
        run_in_mount_namespace(pid, mount)
    except OSError as error:
        raise SystemFailed(error) from error
    finally:
        for tree in trees:
            os.close(tree)


def _clone_mount(path: str) -> int:
    """Return a descriptor of a detached, read-only bind mount of the file."""
    flags = libc.OPEN_TREE_CLONE | libc.OPEN_TREE_CLOEXEC
    tree = libc.open_tree(libc.AT_FDCWD, path, flags)
    try:
        libc.mount_setattr(
            tree,
            "",
            libc.AT_EMPTY_PATH,
            set_=libc.MOUNT_ATTR_RDONLY,
            propagation=libc.MS_PRIVATE,
        )
    except BaseException:
        os.close(tree)
        raise
    return tree


def _replace_mount(tree: int, target: Path) -> None:
    """Replace the mount at `target` with the detached mount `tree`, or else cover it."""
    flags = libc.MOVE_MOUNT_F_EMPTY_PATH
    try:
        libc.move_mount(tree, "", libc.AT_FDCWD, target, flags | libc.MOVE_MOUNT_BENEATH)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        libc.move_mount(tree, "", libc.AT_FDCWD, target, flags)
    else:
        unmount(target, lazy=True)
