"""Check the logs of an SQLite database whose file is mounted or restored alone.

SQLite keeps changes in NAME-wal or NAME-journal, and applies such a log to whatever file has that
NAME. So an existing log changes the restored database, and the database is incomplete without its
saved log: https://www.sqlite.org/howtocorrupt.html, sections 1.3 and 1.4.
"""

import os
from pathlib import Path

from sampan.backup_worker.layers import list_files
from sampan.backup_worker.model import BackupIndex, SavedTree
from sampan.backup_worker.restic import Restic
from sampan.engine.backups.sources import DataUser, is_within
from sampan.errors import Conflict
from sampan.linux.beneath import open_beneath

_HEADER = b"SQLite format 3\0"
_LOG_SUFFIXES = ("-wal", "-journal")


def is_database(path: Path) -> bool:
    """Return whether the path is a regular file, not a symlink, with the SQLite header."""
    if path.is_symlink() or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(_HEADER)) == _HEADER


def list_unmounted_logs(user: DataUser, index: BackupIndex) -> list[str]:
    """Return the container paths of saved databases' non-empty WAL files outside all mounts.

    Checks only the writable file mounts of a running container.
    """
    mounts = [mount for mount in user.mounts if mount.Type in {"bind", "volume"}]
    mounted = [mount.Destination for mount in mounts]
    logs = []
    for mount in mounts:
        log = f"{mount.Destination}-wal"
        if not user.pid or not mount.RW or is_within(log, mounted):
            continue
        if _get_size_in_container(user.pid, log):
            path = os.path.realpath(Path(mount.Source, mount.Subpath))
            if index.find_tree(path) and is_database(Path(path)):
                logs.append(log)
    return logs


def _get_size_in_container(pid: int, path: str) -> int:
    """Return the size of a file in the process's root; 0 if it is missing or inaccessible."""
    try:
        fd = open_beneath(Path(f"/proc/{pid}/root"), path, os.O_PATH)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return 0  # there is no log, the container has exited, or its runtime hides its files
    try:
        return os.fstat(fd).st_size
    finally:
        os.close(fd)


def check_no_log(target: Path) -> None:
    """Raise Conflict if there is a non-empty log next to the target."""
    for suffix in _LOG_SUFFIXES:
        log = Path(f"{target}{suffix}")
        if log.is_file() and log.stat().st_size:
            hint = "restore the whole directory, or first move the log away with its database"
            raise Conflict(f"SQLite would apply {log} to the restored database", hint=hint)


def find_saved_log_suffix(restic: Restic, index: BackupIndex, path: str) -> str | None:
    """Return the suffix of the non-empty log that the backup has for a database, or None."""
    for suffix in _LOG_SUFFIXES:
        if tree := index.find_tree(path + suffix):
            log = tree.narrow(SavedTree(path=path + suffix, stored=""))
            if any(file.size for file in list_files(restic, log)):
                return suffix
    return None
