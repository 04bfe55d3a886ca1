"""Check the logs of an SQLite database whose file is restored alone.

SQLite keeps changes in NAME-wal or NAME-journal, and applies such a log to whatever file has that
NAME. So a present log changes the restored database, and without its saved log it isn't whole:
https://www.sqlite.org/howtocorrupt.html, sections 1.3 and 1.4.
"""

from pathlib import Path

from sampan.backup.layers import list_files
from sampan.backup.model import BackupIndex, SavedTree
from sampan.backup.restic import Restic
from sampan.errors import Conflict

_HEADER = b"SQLite format 3\0"
_ENDINGS = ("-wal", "-journal")


def is_database(path: Path) -> bool:
    if path.is_symlink() or not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(_HEADER)) == _HEADER


def check_no_log(target: Path) -> None:
    """Raise Conflict if a log with content lies beside the target."""
    for ending in _ENDINGS:
        log = Path(f"{target}{ending}")
        if log.is_file() and log.stat().st_size:
            hint = "restore the whole folder, or first move the log away with its database"
            raise Conflict(f"SQLite would apply {log} to the restored database", hint=hint)


def find_saved_ending(restic: Restic, index: BackupIndex, path: str) -> str | None:
    """Return the ending of the log with content that the backup has for the database at `path`."""
    for ending in _ENDINGS:
        if tree := index.find_tree(path + ending):
            log = tree.narrow(SavedTree(path=path + ending, stored=""))
            if any(file.size for file in list_files(restic, log)):
                return ending
    return None
