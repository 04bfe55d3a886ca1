"""ctypes wrappers for system calls missing from Python 3.11 or its conda-forge and uv builds.

Each function is one system call: it takes the kernel's own arguments, raises OSError (with errno,
the call's name and the affected path) and keeps no state. Calls newer than Linux 5.0 have
one number on all architectures and go through `syscall`, so they work with any C library version.
ctypes drops the interpreter lock during a call: all of this is safe from any thread, but `setns`,
`unshare` and the functions built on them change the *calling thread* only.
"""

import ctypes
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager

# <linux/mount.h>: mount(2) flags
MS_RDONLY = 1
MS_NOSUID = 2
MS_NODEV = 4
MS_NOEXEC = 8
MS_SYNCHRONOUS = 16
MS_REMOUNT = 32
MS_MANDLOCK = 64
MS_DIRSYNC = 128
MS_NOSYMFOLLOW = 256
MS_NOATIME = 1024
MS_NODIRATIME = 2048
MS_BIND = 4096
MS_REC = 16384
MS_UNBINDABLE = 1 << 17
MS_PRIVATE = 1 << 18
MS_SLAVE = 1 << 19
MS_SHARED = 1 << 20
MS_RELATIME = 1 << 21
MS_STRICTATIME = 1 << 24
MS_LAZYTIME = 1 << 25
MNT_DETACH = 2
UMOUNT_NOFOLLOW = 8

# <linux/mount.h>: the newer mount interface
OPEN_TREE_CLONE = 1
OPEN_TREE_CLOEXEC = os.O_CLOEXEC
AT_RECURSIVE = 0x8000
AT_EMPTY_PATH = 0x1000
AT_FDCWD = -100
MOVE_MOUNT_F_EMPTY_PATH = 4
MOVE_MOUNT_T_EMPTY_PATH = 0x40
MOVE_MOUNT_BENEATH = 0x200
FSOPEN_CLOEXEC = 1
FSMOUNT_CLOEXEC = 1
FSCONFIG_SET_FLAG = 0
FSCONFIG_SET_STRING = 1
FSCONFIG_CMD_CREATE = 6
MOUNT_ATTR_RDONLY = 1
MOUNT_ATTR_IDMAP = 0x100000

# <linux/openat2.h>
RESOLVE_NO_MAGICLINKS = 0x02
RESOLVE_BENEATH = 0x08
RESOLVE_IN_ROOT = 0x10

# <linux/sched.h>
CLONE_FS = 0x200
CLONE_NEWNS = 0x20000
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000

# <linux/memfd.h>, <linux/fcntl.h>
_MFD_CLOEXEC = 0x01
_MFD_ALLOW_SEALING = 0x02
MFD_EXEC = 0x10
F_ADD_SEALS = 1033
ALL_SEALS = 0xF

# <linux/falloc.h>
_FALLOC_FL_KEEP_SIZE = 0x01
_FALLOC_FL_PUNCH_HOLE = 0x02
_RENAME_EXCHANGE = 2  # <linux/fs.h>

# <linux/capability.h>: version 3
_CAPABILITY_VERSION = 0x20080522
_CAPABILITIES_BYTES = 24

_NR_PIDFD_SEND_SIGNAL = 424
_NR_OPEN_TREE = 428
_NR_MOVE_MOUNT = 429
_NR_FSOPEN = 430
_NR_FSCONFIG = 431
_NR_FSMOUNT = 432
_NR_PIDFD_OPEN = 434
_NR_OPENAT2 = 437
_NR_MOUNT_SETATTR = 442

_libc = ctypes.CDLL(None, use_errno=True)
_libc.syscall.restype = ctypes.c_long
_libc.mount.argtypes = [*[ctypes.c_char_p] * 3, ctypes.c_ulong, ctypes.c_char_p]

StrPath = str | os.PathLike[str]


def _raise_errno(name: str, path: StrPath | None = None) -> None:
    """Raise the C library's errno as an OSError of the system call `name`."""
    code = ctypes.get_errno()
    text = f"{name}: {os.strerror(code)}"
    if path is None:
        raise OSError(code, text)
    raise OSError(code, text, os.fspath(path))


def _syscall(name: str, path: StrPath | None, number: int, *args: int | bytes | None) -> int:
    """Make the system call `number`; on failure raise an OSError with `name` and `path`."""
    converted = [ctypes.c_long(arg) if isinstance(arg, int) else arg for arg in args]
    result: int = _libc.syscall(ctypes.c_long(number), *converted)
    if result < 0:
        _raise_errno(name, path)
    return result


def mount(source: StrPath, target: StrPath, fstype: str, flags: int = 0, data: str = "") -> None:
    """Call mount(2). An empty `fstype` or `data` is passed as NULL."""
    result = _libc.mount(
        os.fsencode(source),
        os.fsencode(target),
        fstype.encode() or None,
        flags,
        os.fsencode(data) or None,
    )
    if result < 0:
        _raise_errno("mount", target)


def umount2(target: StrPath, flags: int = 0) -> None:
    if _libc.umount2(os.fsencode(target), flags) < 0:
        _raise_errno("umount2", target)


def exchange(dirfd: int, path: StrPath, other_dirfd: int, other: StrPath) -> None:
    """Swap two files or directories atomically."""
    if _libc.renameat2(dirfd, os.fsencode(path), other_dirfd, os.fsencode(other), _RENAME_EXCHANGE):
        _raise_errno("renameat2", other)


def punch_hole(descriptor: int, offset: int, size_bytes: int) -> None:
    """Free the disk space of a part of a file, which then reads as zeros (fallocate(2))."""
    mode = _FALLOC_FL_KEEP_SIZE | _FALLOC_FL_PUNCH_HOLE
    start = ctypes.c_int64(offset)
    length = ctypes.c_int64(size_bytes)
    if _libc.fallocate64(descriptor, mode, start, length) < 0:
        _raise_errno("fallocate")


def memfd_create(name: str, flags: int = 0) -> int:
    """Create a file in memory that can be sealed; the descriptor is close-on-exec."""
    descriptor: int = _libc.memfd_create(
        os.fsencode(name), flags | _MFD_CLOEXEC | _MFD_ALLOW_SEALING
    )
    if descriptor < 0:
        _raise_errno("memfd_create")
    return descriptor


def pidfd_open(pid: int) -> int:
    return _syscall("pidfd_open", None, _NR_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(descriptor: int, signum: int) -> None:
    _syscall("pidfd_send_signal", None, _NR_PIDFD_SEND_SIGNAL, descriptor, signum, None, 0)


def unshare(flags: int) -> None:
    """Give the calling thread namespaces (or a working directory) of its own."""
    if _libc.unshare(flags) < 0:
        _raise_errno("unshare")


def setns(descriptor: int, kind: int) -> None:
    """Move the calling thread into the namespace behind `descriptor`."""
    if _libc.setns(descriptor, kind) < 0:
        _raise_errno("setns")


def setfsuid(uid: int) -> int:
    """Set the owner of the thread's new files and return the previous uid. Fails silently."""
    return int(_libc.setfsuid(ctypes.c_uint32(uid)))


def setfsgid(gid: int) -> int:
    """Set the group of the thread's new files and return the previous gid. Fails silently."""
    return int(_libc.setfsgid(ctypes.c_uint32(gid)))


def capget() -> bytes:
    """Return the calling thread's capabilities, for `capset`."""
    sets = ctypes.create_string_buffer(_CAPABILITIES_BYTES)
    if _libc.capget(struct.pack("=Ii", _CAPABILITY_VERSION, 0), sets) < 0:
        _raise_errno("capget")
    return sets.raw


def capset(sets: bytes) -> None:
    if _libc.capset(struct.pack("=Ii", _CAPABILITY_VERSION, 0), sets) < 0:
        _raise_errno("capset")


def open_tree(dirfd: int, path: StrPath, flags: int) -> int:
    return _syscall("open_tree", path, _NR_OPEN_TREE, dirfd, os.fsencode(path), flags)


@contextmanager
def clone_tree(path: StrPath, flags: int = 0) -> Iterator[int]:
    """Yield the descriptor of a detached copy of the mount at `path`, and close it afterwards.

    With AT_RECURSIVE, the copy includes submounts.
    """
    tree = open_tree(AT_FDCWD, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | flags)
    try:
        yield tree
    finally:
        os.close(tree)


def move_mount(from_fd: int, from_path: str, to_fd: int, to_path: StrPath, flags: int) -> None:
    source = os.fsencode(from_path)
    target = os.fsencode(to_path)
    _syscall("move_mount", to_path, _NR_MOVE_MOUNT, from_fd, source, to_fd, target, flags)


def fsopen(fstype: str) -> int:
    """Return a close-on-exec descriptor of a new file system context."""
    return _syscall("fsopen", None, _NR_FSOPEN, fstype.encode(), FSOPEN_CLOEXEC)


def fsconfig_string(descriptor: int, key: str, value: str) -> None:
    """Set one parameter; the kernel takes at most 255 bytes of `value`."""
    data = (key.encode(), os.fsencode(value))
    _syscall("fsconfig", value, _NR_FSCONFIG, descriptor, FSCONFIG_SET_STRING, *data, 0)


def fsconfig_flag(descriptor: int, key: str) -> None:
    """Set the flag `key` on a file system context from `fsopen`."""
    _syscall("fsconfig", key, _NR_FSCONFIG, descriptor, FSCONFIG_SET_FLAG, key.encode(), None, 0)


def fsconfig_create(descriptor: int) -> None:
    """Create the file system that a context from `fsopen` describes."""
    _syscall("fsconfig", None, _NR_FSCONFIG, descriptor, FSCONFIG_CMD_CREATE, None, None, 0)


def fsmount(descriptor: int, attributes: int) -> int:
    """Return a close-on-exec descriptor of a detached mount of the context's file system."""
    return _syscall("fsmount", None, _NR_FSMOUNT, descriptor, FSMOUNT_CLOEXEC, attributes)


def mount_setattr(
    dirfd: int, path: StrPath, flags: int, *, set_: int = 0, propagation: int = 0, userns: int = 0
) -> None:
    """Change a mount's attributes; MOUNT_ATTR_IDMAP needs the descriptor `userns`."""
    attributes = struct.pack("=QQQQ", set_, 0, propagation, userns)
    name = os.fsencode(path)
    _syscall("mount_setattr", path, _NR_MOUNT_SETATTR, dirfd, name, flags, attributes, 32)


def openat2(dirfd: int, path: StrPath, flags: int, mode: int, resolve: int) -> int:
    """Call openat2(2); the descriptor is close-on-exec."""
    how = struct.pack("=QQQ", flags | os.O_CLOEXEC, mode, resolve)
    return _syscall("openat2", path, _NR_OPENAT2, dirfd, os.fsencode(path), how, len(how))
