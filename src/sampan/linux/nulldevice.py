"""Open /dev/null for processes that an OCI runtime starts.

crun changes the owner of the standard streams to the container's user. If one of them is the host's
/dev/null, that changes it for everybody. Through a read-only mount, reading and writing work as
usual, but the kernel refuses the change of owner, and crun accepts that.
"""

import os
from contextlib import suppress

from sampan.linux import libc

_PATH = "/dev/null"


def open_null() -> int:
    """Open /dev/null with owner and mode protected; before Linux 5.12, without protection."""
    with suppress(OSError), libc.clone_tree(_PATH) as tree:
        libc.mount_setattr(tree, "", libc.AT_EMPTY_PATH, set_=libc.MOUNT_ATTR_RDONLY)
        return os.open(f"/proc/self/fd/{tree}", os.O_RDWR | os.O_CLOEXEC)
    return os.open(_PATH, os.O_RDWR | os.O_CLOEXEC)
