"""Give a running container a socket that the daemon has bound again.

A mounted socket is an inode, and nobody can listen on that inode again once its daemon has exited.
So the next daemon replaces the mount inside the container. That needs no process that outlives the
daemon, and works for containers that an older version started.
"""

import os
import stat
from pathlib import Path, PurePosixPath

from sampan.linux import libc
from sampan.linux.beneath import open_beneath, resolve_beneath
from sampan.linux.namespaces import run_in_mount_namespace


def remount_socket(pid: int, source: Path, destination: str, *, rw: bool) -> None:
    """Mount `source` in the container of `pid`, unless a live socket is there. Blocks.

    Raises OSError. Idempotent, also after a kill between the unmount and the mount.
    """
    with libc.clone_tree(source) as tree:
        flags = 0 if rw else libc.MOUNT_ATTR_RDONLY
        libc.mount_setattr(tree, "", libc.AT_EMPTY_PATH, set_=flags, propagation=libc.MS_PRIVATE)
        run_in_mount_namespace(pid, lambda: _replace_mount(tree, destination))


def _replace_mount(tree: int, destination: str) -> None:
    """Mount `tree` over a deleted socket, after unmounting that, or over a regular file.

    Anything else is left alone. Changes this thread's working directory. The container may change
    its symlinks meanwhile, so the directory is opened first, and no symlink is followed from there.
    """
    target = PurePosixPath(resolve_beneath(Path("/"), destination))
    dir_fd = open_beneath(Path("/"), str(target.parent), os.O_PATH | os.O_DIRECTORY)
    try:
        os.fchdir(dir_fd)  # affects only this thread
        target_stat = os.lstat(target.name)
        if stat.S_ISSOCK(target_stat.st_mode) and not target_stat.st_nlink:
            libc.umount2(target.name, libc.MNT_DETACH | libc.UMOUNT_NOFOLLOW)
        elif not stat.S_ISREG(target_stat.st_mode):  # a regular file is the runtime's mount point
            return
        libc.move_mount(tree, "", dir_fd, target.name, libc.MOVE_MOUNT_F_EMPTY_PATH)
    finally:
        os.close(dir_fd)
