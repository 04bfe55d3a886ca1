"""Confine untrusted paths beneath a root: archive members, volumes and symlinks in images.

Such paths are opened only by `open_beneath` (openat2 RESOLVE_IN_ROOT: symlinks and ".." resolve as
if the root were "/"); creating and mounting then use descriptors. `resolve_beneath` returns only a
path, which another process may change before it is used.
"""

import errno
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from sampan.linux import libc
from sampan.linux.file_owner import get_current_owner

_MAX_SYMLINKS = 40  # the kernel's MAXSYMLINKS


def open_beneath(
    root: Path | int, path: str, flags: int, mode: int = 0, *, reject_escapes: bool = False
) -> int:
    """Open `path` as if chrooted to `root`; absolute symlinks and ".." stay inside.

    The descriptor is close-on-exec. With O_CREAT the last component may be missing. With
    `reject_escapes`, a path that would escape raises OSError (EXDEV).
    """
    _check_no_nul(path)
    root_fd = root if isinstance(root, int) else os.open(root, os.O_PATH | os.O_CLOEXEC)
    try:
        scope = libc.RESOLVE_BENEATH if reject_escapes else libc.RESOLVE_IN_ROOT
        resolve = scope | libc.RESOLVE_NO_MAGICLINKS
        name = path.lstrip("/") or "."
        while True:
            try:
                return libc.openat2(root_fd, name, flags, mode, resolve)
            except OSError as error:
                # EAGAIN: a rename elsewhere raced with ".."; the kernel asks to try again
                if error.errno != errno.EAGAIN:
                    raise
    finally:
        if not isinstance(root, int):
            os.close(root_fd)


def _check_no_nul(path: str) -> None:
    """Raise FileNotFoundError for a path with a NUL, which the kernel would truncate."""
    if "\0" in path:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def resolve_beneath(root: Path, path: str) -> Path:
    """Resolve `path` inside `root`, following symlinks as if chrooted; it need not exist.

    The result is subject to races with anyone who can write below `root`. Use `open_beneath` where
    that matters.
    """
    base = os.fspath(root)

    def read_link(parts: list[str]) -> str | None:
        try:
            return os.readlink("/".join([base, *parts]))  # noqa: PTH115 - hot, and no Path
        except OSError:  # not a symlink, or missing
            return None

    return Path(base, *follow_links(path, read_link))


def follow_links(path: str, read_link: Callable[[list[str]], str | None]) -> list[str]:
    """Resolve `path` as if chrooted, and return its components.

    `read_link` returns a symlink's target, or None for other paths. Raises OSError: ELOOP after 40
    symlinks, ENOENT for a NUL.
    """
    _check_no_nul(path)
    resolved: list[str] = []
    pending = path.split("/")[::-1]
    symlink_count = 0
    while pending:
        part = pending.pop()
        if part in {"", "."}:
            continue
        if part == "..":
            del resolved[-1:]
            continue
        resolved.append(part)
        link = read_link(resolved)
        if link is None:
            continue
        resolved.pop()
        symlink_count += 1
        if symlink_count > _MAX_SYMLINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
        if link.startswith("/"):
            resolved.clear()
        pending.extend(link.split("/")[::-1])
    return resolved


def make_dirs_beneath(
    root: Path, path: str, *, mode: int = 0o755, owner: tuple[int, int] | None = None
) -> Path:
    """Create the directory `path` and its parents inside `root`; return the resolved path.

    New directories get `mode` and `owner`. The default owner is the calling thread's, even below a
    setgid directory.
    """
    resolved = resolve_beneath(root, path)
    current = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        for part in resolved.relative_to(root).parts:
            created = False
            with suppress(FileExistsError):
                os.mkdir(part, mode, dir_fd=current)
                created = True
            flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
            child = os.open(part, flags, dir_fd=current)
            os.close(current)
            current = child
            if created:
                os.fchmod(current, mode)
                os.fchown(current, *(owner or get_current_owner()))
    finally:
        os.close(current)
    return resolved


def make_parents_beneath(
    root: Path, path: str, *, mode: int = 0o755, owner: tuple[int, int] | None = None
) -> Path:
    """Create the parent directories of `path` inside `root`, and return the direct parent."""
    return make_dirs_beneath(root, str(Path(path).parent), mode=mode, owner=owner)


def open_regular_beneath(root: Path | int, path: str) -> int:
    """Open a regular file for reading as `open_beneath` does; OSError (EINVAL) for other kinds.

    The type is checked first, because opening a device or FIFO can have side effects.
    """
    path_fd = open_beneath(root, path, os.O_PATH)
    try:
        if not stat.S_ISREG(os.fstat(path_fd).st_mode):
            raise OSError(errno.EINVAL, "not a regular file", path)
        return os.open(f"/proc/self/fd/{path_fd}", os.O_RDONLY | os.O_CLOEXEC)
    finally:
        os.close(path_fd)


def open_target_beneath(root: Path, path: str, *, directory: bool) -> int:
    """Open the mount point `path` inside `root`, creating a directory or empty file if needed.

    Returns an O_PATH descriptor that concurrent writers can't redirect outside `root`. Raises
    IsADirectoryError or NotADirectoryError if the path exists with the other type.
    """
    if directory:
        make_dirs_beneath(root, path)
        return open_beneath(root, path, os.O_PATH | os.O_DIRECTORY)
    inside = "/" + str(resolve_beneath(root, path).relative_to(root))
    make_parents_beneath(root, inside)
    with suppress(FileExistsError):
        os.close(open_beneath(root, inside, os.O_CREAT | os.O_EXCL, 0o644))
    fd = open_beneath(root, path, os.O_PATH)
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        os.close(fd)
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
    return fd


def bind_beneath(source: Path, root: Path, path: str, *, readonly: bool = False) -> None:
    """Recursively bind-mount `source` at `path` inside `root`, creating the mount point.

    The mount point is held by a descriptor, so swapping in a symlink has no effect. The mount is
    private: later mounts on it don't propagate to `source`.
    """
    with libc.clone_tree(source, libc.AT_RECURSIVE) as tree:
        libc.mount_setattr(
            tree,
            "",
            libc.AT_EMPTY_PATH | libc.AT_RECURSIVE,
            set_=libc.MOUNT_ATTR_RDONLY if readonly else 0,
            propagation=libc.MS_PRIVATE,
        )
        is_directory = stat.S_ISDIR(os.fstat(tree).st_mode)
        target = open_target_beneath(root, path, directory=is_directory)
        try:
            flags = libc.MOVE_MOUNT_F_EMPTY_PATH | libc.MOVE_MOUNT_T_EMPTY_PATH
            libc.move_mount(tree, "", target, "", flags)
        finally:
            os.close(target)
