"""Remember which directories `restore --as` has made into copies of a saved directory.

A saved directory is restored as the given path if that is missing or empty, and into it otherwise.
The first restore fills the path, so only this record lets a repeated restore choose the same path.
"""

from pathlib import Path

from sampan.engine.backups.model import read_record, write_record


class RestoredPaths:
    """The file `backup/restored-paths.json`: for each copy's path, the saved directory's path."""

    def __init__(self, data_root: Path) -> None:
        self._file = data_root / "backup/restored-paths.json"

    def is_copy(self, path: Path, saved_path: str) -> bool:
        return read_record(self._file, dict[str, str]).get(str(path)) == saved_path

    def add(self, path: Path, saved_path: str) -> None:
        """Record a copy, and forget the copies that have been deleted."""
        recorded = read_record(self._file, dict[str, str])
        copies = {copy: saved for copy, saved in recorded.items() if Path(copy).is_dir()}
        write_record(self._file, copies | {str(path): saved_path})
