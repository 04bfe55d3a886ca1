"""Claims a daemon instance: root directory permissions, a lock per root, and the PID file.

Two daemons that shared an exec root would stop each other's containers as leftovers. All three
locks use flock, so they are released however the process exits, and PID reuse is harmless. The PID
file is for users and init scripts.
"""

import fcntl
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.daemon.instance import DATABASE_NAME, Instance
from sampan.errors import Conflict
from sampan.lib.atomicfile import write_atomic
from sampan.lib.files.private_roots import RootLayout, make_root_private

# Startup deletes everything in these directories that has no record.
_SWEPT_DIRECTORIES = (
    "containers",
    "content",
    "snapshots",
    "tmp",
    "log-queues",
    "contexts",
    "cache-mounts",
)
DATA_ROOT = RootLayout(
    mode=0o700,
    directories=(*_SWEPT_DIRECTORIES, "volumes", "build-history"),
    files=(DATABASE_NAME,),  # SQLite gives its other files the same mode
    patterns=(
        *("sampan.*", "recorder.db*", "daemon.log*", "engine-id", "alerts.json", "sockets.json"),
        *(".engine-id.*", ".alerts.json.*", ".sockets.json.*", "from-docker"),
    ),
    directory_markers={
        "backup": ("settings.json", "state.json"),
        "domains": ("served.json", "caddy"),
        "swarm": ("state.json", "keyring", "networks.json"),
    },
    public=("image", "overlay2"),  # symlinks into `containers`
)
# All users may traverse the directory, to reach the sockets of `sampan socket create`.
EXEC_ROOT = RootLayout(
    mode=0o711,
    directories=("tasks", "oci", "build", "rootfs", "netns", "shm", "images"),
    patterns=(
        *("exec.lock", "zygote.sock", "backup.sock", "keeper.*", "netns-*"),
        *("shifted", "swarm", "payloads"),
    ),
    public=("sockets", "netns-engine"),
)


class ForeignDirectory(Conflict):
    def __init__(self, path: Path) -> None:
        super().__init__(
            f"failed to start daemon: {path} contains files that were not created by an engine "
            "with this data root",
            hint=f"choose a dedicated directory: --data-root {path.parent / 'sampan'}",
        )


class DaemonRootInUse(Conflict):
    def __init__(self, root: Path, owner: str) -> None:
        pid_text = f" (pid {owner})" if owner else ""
        super().__init__(f"failed to start daemon: {root} is in use by another daemon{pid_text}")


class PidfileTaken(Conflict):
    def __init__(self, path: Path, pid: str) -> None:
        super().__init__(
            f"failed to start daemon: process with PID {pid} is still running: "
            f"pid file found, ensure sampan is not running or delete {path}"
        )


def check_data_root(instance: Instance) -> None:
    """Raise ForeignDirectory if a first start would restrict and empty an unrelated directory.

    That is the case if the root has neither lock nor database, and a directory that startup sweeps
    has entries other than `lost+found`.
    """
    if instance.lock.exists() or instance.database.exists():
        return
    for name in _SWEPT_DIRECTORIES:
        directory = instance.data_root / name
        if directory.is_dir() and any(path.name != "lost+found" for path in directory.iterdir()):
            raise ForeignDirectory(directory)


def restrict_roots(instance: Instance, *, is_rootless: bool) -> None:
    """Restrict other users' access to both roots; the caller holds their locks.

    The exec root gets mode 0711, or 0700 if rootless. Raises PathNotPrivate.
    """
    exec_layout = replace(EXEC_ROOT, mode=0o700) if is_rootless else EXEC_ROOT
    make_root_private(instance.exec_root, exec_layout, owner=os.geteuid())
    make_root_private(instance.data_root, DATA_ROOT, owner=os.geteuid())


class RootLock:
    """An exclusive lock on a root directory, held until `release`. Raises DaemonRootInUse."""

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._descriptor = _lock_pid_file(
            path, 0o600, lambda owner: DaemonRootInUse(path.parent, owner)
        )

    def release(self) -> None:
        os.close(self._descriptor)


class Pidfile:
    """A PID file that is locked while the daemon runs, so that a stale file blocks nothing.

    Raises PidfileTaken when another process holds it.
    """

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path = path
        self._descriptor = _lock_pid_file(path, 0o644, lambda owner: PidfileTaken(path, owner))

    def release(self) -> None:
        """Delete the PID file, then release its lock."""
        self._path.unlink(missing_ok=True)
        os.close(self._descriptor)


def _lock_pid_file(path: Path, mode: int, make_error: Callable[[str], Conflict]) -> int:
    """Lock a file, write our PID into it, and return its descriptor.

    Raises `make_error(owner)` if another process holds the lock.
    """
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, mode)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            owner = os.read(descriptor, 32).decode(errors="replace").strip()
            os.close(descriptor)
            raise make_error(owner) from None
        if os.fstat(descriptor).st_nlink:
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, b"%d" % os.getpid(), 0)
            return descriptor
        os.close(descriptor)  # its owner removed it between our open and our lock


def ensure_engine_id(path: Path) -> str:
    """Return the engine's ID from its file; if the file is missing, write a new UUID to it."""
    with suppress(FileNotFoundError):
        return path.read_text().strip()
    from uuid import uuid4

    engine_id = str(uuid4())
    write_atomic(path, engine_id.encode())
    return engine_id
