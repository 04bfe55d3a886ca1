"""/dev/null for processes that an OCI runtime starts.

crun gives the standard streams to the container's user. If one of them is the machine's own
/dev/null, everybody's belongs to that user from then on. Through a read-only mount of it, reading
and writing work as ever, and the kernel refuses to change its owner, which crun takes.
"""

import os
from contextlib import suppress

from sampan.linux import libc

_PATH = "/dev/null"


def open_null() -> int:
    """Open /dev/null so that nobody can change its owner or mode; before Linux 5.12, plainly."""
    with suppress(OSError):
        tree = libc.open_tree(libc.AT_FDCWD, _PATH, libc.OPEN_TREE_CLONE | libc.OPEN_TREE_CLOEXEC)
        try:
            libc.mount_setattr(tree, "", libc.AT_EMPTY_PATH, set_=libc.MOUNT_ATTR_RDONLY)
            return os.open(f"/proc/self/fd/{tree}", os.O_RDWR | os.O_CLOEXEC)
        finally:
            os.close(tree)
    return os.open(_PATH, os.O_RDWR | os.O_CLOEXEC)
