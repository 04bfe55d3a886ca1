"""Network namespaces held by a bind mount, so that they live without any process in them.

A namespace is named by the path of its mount. The mount is made in the caller's mount namespace:
an OCI runtime can open it, and it survives the daemon. Removing the mount drops the namespace as
soon as nobody else holds it; the kernel then removes its interfaces in the background.

`enter_netns` temporarily moves the *calling thread*; anything opened inside (sockets, /proc/sys)
belongs to that namespace permanently. Don't await inside it.

A thread can't return from a container's mount namespace, so `run_in_mount_namespace` uses a
disposable thread.
"""

import errno
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from sampan.linux import libc
from sampan.linux.mounts import unmount

CURRENT_NETNS = Path("/proc/thread-self/ns/net")  # resolves to the namespace of the opening thread


def open_netns(path: Path) -> int:
    """Open a network namespace; the descriptor keeps it alive, and the caller closes it."""
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC)


def is_netns(path: Path) -> bool:
    """Return whether `path` is a mounted namespace; False if it is missing or a plain file."""
    try:
        return os.stat(path).st_dev == os.stat(CURRENT_NETNS).st_dev  # noqa: PTH116 - nsfs is one device
    except FileNotFoundError:
        return False


@contextmanager
def _restore_netns() -> Iterator[None]:
    """Restore the calling thread's current network namespace after the block.

    Raises PermissionError before the block if the thread could not return. A rootless engine's
    thread can leave the host's namespace, but can't enter it.
    """
    original = os.open(CURRENT_NETNS, os.O_RDONLY | os.O_CLOEXEC)
    try:
        libc.setns(original, libc.CLONE_NEWNET)
        try:
            yield
        finally:
            libc.setns(original, libc.CLONE_NEWNET)
    finally:
        os.close(original)


@contextmanager
def enter_netns(netns: int) -> Iterator[None]:
    """Run the block with the calling thread in the network namespace behind the descriptor."""
    with _restore_netns():
        libc.setns(netns, libc.CLONE_NEWNET)
        yield


@contextmanager
def enter_new_netns() -> Iterator[None]:
    """Run the block in a new network namespace, which lives as long as its sockets."""
    with _restore_netns():
        libc.unshare(libc.CLONE_NEWNET)
        yield


@contextmanager
def enter_netns_at(path: Path) -> Iterator[None]:
    """Run the block with the calling thread in the network namespace mounted at `path`."""
    netns = open_netns(path)
    try:
        with enter_netns(netns):
            yield
    finally:
        os.close(netns)


NetnsFactory = Callable[[], int]  # returns the descriptor of a new namespace


def create_netns(
    path: Path, prepare: Callable[[], None], factory: NetnsFactory | None = None
) -> None:
    """Create a namespace, run `prepare` inside it and mount it at `path`; undo on failure.

    `path` must not be a mount yet. `factory` creates a namespace owned by another user namespace.
    """
    os.close(os.open(path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, 0o444))
    try:
        with _restore_netns():
            if factory is None:
                libc.unshare(libc.CLONE_NEWNET)
            else:
                switch_netns(factory())
            prepare()
            libc.mount(CURRENT_NETNS, path, "", libc.MS_BIND)
    except BaseException:
        remove_netns(path)
        raise


def switch_netns(netns: int) -> None:
    """Move this thread into `netns` permanently, and close that descriptor."""
    try:
        libc.setns(netns, libc.CLONE_NEWNET)
    finally:
        os.close(netns)


def remove_netns(path: Path) -> None:
    """Unmount the namespace, twice if it is mounted twice, and delete its file. Idempotent."""
    unmount(path, lazy=True)
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        if error.errno != errno.EBUSY:  # mounted twice by an interrupted start
            raise
        unmount(path, lazy=True)
        with suppress(FileNotFoundError):
            path.unlink()


def run_in_mount_namespace(pid: int, action: Callable[[], None]) -> None:
    """Call `action` in the mount namespace of `pid`, unless the process exited. Raises OSError."""
    try:
        namespace = os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return

    def enter() -> None:
        libc.unshare(libc.CLONE_FS)
        libc.setns(namespace, libc.CLONE_NEWNS)
        action()

    try:
        with ThreadPoolExecutor(1, "mounts") as thread:  # the thread can't leave again
            thread.submit(enter).result()
    finally:
        os.close(namespace)
