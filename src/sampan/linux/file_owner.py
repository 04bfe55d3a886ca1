"""Let a thread create files as another user, while it keeps its capabilities.

On an id-mapped mount (userns.py) the host's root has no id, so creating a file fails with
EOVERFLOW. The mount's own root can create it.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from sampan.linux import libc

_INVALID_ID = 2**32 - 1  # with it, setfsuid changes nothing and returns the current id


def get_current_owner() -> tuple[int, int]:
    """Return the uid and gid that the calling thread's new files get."""
    return libc.setfsuid(_INVALID_ID), libc.setfsgid(_INVALID_ID)


@contextmanager
def act_as(owner: tuple[int, int] | None) -> Iterator[None]:
    """Set the calling thread's file system uid and gid to `owner` inside the block.

    The thread keeps its capabilities. None changes nothing. Don't await inside the block.
    """
    if owner is None:
        yield
        return
    capabilities = libc.capget()
    uid = libc.setfsuid(owner[0])
    gid = libc.setfsgid(owner[1])
    try:
        libc.capset(capabilities)  # setfsuid cleared the file system capabilities
        yield
    finally:
        libc.setfsgid(gid)
        libc.setfsuid(uid)
        libc.capset(capabilities)
