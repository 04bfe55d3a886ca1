"""The difference between two trees, as the files of a layer.

New and changed files are copied, and deleted files become whiteouts (character device 0/0). A file
has changed if its type, mode, owner, xattrs, content or mtime differ. Directory mtimes are ignored,
because they change with their entries. Neither tree may change during the comparison.
"""

import filecmp
import os
import shutil
import stat
from pathlib import Path

from sampan.lib.units import NANOS
from sampan.store.trees.archive import is_opaque
from sampan.store.trees.members import OVERLAY_XATTR_PREFIX

_DELETED = None


class TreeDifference:
    """Compares two trees. All methods block.

    If `upper` is `lower` with one more layer, `layer` is its directory, and only its names are
    compared.
    """

    def __init__(self, lower: Path, upper: Path, layer: Path | None) -> None:
        self._lower, self._upper = map(os.fspath, (lower, upper))
        self._layer = None if layer is None else os.fspath(layer)
        self._changes: dict[str, os.stat_result | None] = {}
        self._directories: list[str] = []
        self.is_whole_layer = layer is not None  # after `compare`: the layer is exactly the diff

    def compare(self) -> None:
        """Compare the trees, and remember the changes for `write`."""
        self._compare_directory("", layer_only=self._layer is not None)

    def write(self, destination: Path) -> None:
        """Write the changes into the empty directory `destination`, as a layer.

        Hard links among the changed files are preserved, and parents get the upper tree's
        attributes.
        """
        target = os.fspath(destination)
        links: dict[tuple[int, int], str] = {}
        for path, file_stat in self._changes.items():
            self._make_directories(path, target)
            if file_stat is _DELETED:
                os.mknod(target + path, stat.S_IFCHR, os.makedev(0, 0))
            elif not stat.S_ISDIR(file_stat.st_mode):
                first = links.setdefault((file_stat.st_dev, file_stat.st_ino), target + path)
                if file_stat.st_nlink > 1 and first != target + path:
                    os.link(first, target + path, follow_symlinks=False)
                else:
                    _copy_entry(self._upper + path, target + path, file_stat)
        for directory in self._directories:  # adding entries changed their times
            shutil.copystat(self._upper + directory, target + directory)

    def _compare_directory(self, path: str, *, layer_only: bool) -> None:
        """Compare the entries of `path`; with `layer_only`, only those in the layer.

        An opaque directory in the layer is compared in full, and clears `is_whole_layer`.
        """
        layer_path = f"{self._layer}{path}"
        if layer_only and is_opaque(layer_path):
            self.is_whole_layer = layer_only = False
        names = (
            {*_list_names(layer_path)}
            if layer_only
            else {*_list_names(self._lower + path)} | {*_list_names(self._upper + path)}
        )
        for name in sorted(names):
            self._compare_entry(f"{path}/{name}", layer_only=layer_only)

    def _compare_entry(self, path: str, *, layer_only: bool) -> None:
        """Record the changes at and below `path` between the lower and the upper tree.

        With `layer_only`, an unchanged entry that is not a directory clears `is_whole_layer`.
        """
        old_stat = _lstat_or_none(self._lower + path)
        new_stat = _lstat_or_none(self._upper + path)
        if new_stat is None:
            if old_stat is not None:
                self._changes[path] = _DELETED
        elif stat.S_ISDIR(new_stat.st_mode):
            if old_stat is None or not self._has_same_attributes(path, old_stat, new_stat):
                self._changes[path] = new_stat
            self._compare_directory(path, layer_only=layer_only)
            return
        elif old_stat is None or not self._is_same(path, old_stat, new_stat):
            self._changes[path] = new_stat
        if layer_only and path not in self._changes:
            self.is_whole_layer = False

    def _has_same_attributes(
        self, path: str, old_stat: os.stat_result, new_stat: os.stat_result
    ) -> bool:
        """Return whether type, mode, owner and xattrs are equal in both trees."""
        return (old_stat.st_mode, old_stat.st_uid, old_stat.st_gid) == (
            new_stat.st_mode,
            new_stat.st_uid,
            new_stat.st_gid,
        ) and _read_xattrs(self._lower + path) == _read_xattrs(self._upper + path)

    def _is_same(self, path: str, old_stat: os.stat_result, new_stat: os.stat_result) -> bool:
        """Return whether a file has the same metadata and content in both trees.

        Symlinks are compared by attributes and target, without their times.
        """
        if (
            not self._has_same_attributes(path, old_stat, new_stat)
            or old_stat.st_rdev != new_stat.st_rdev
        ):
            return False
        old = self._lower + path
        new = self._upper + path
        if stat.S_ISLNK(new_stat.st_mode):
            return Path(old).readlink() == Path(new).readlink()
        if old_stat.st_size != new_stat.st_size or not _has_same_time(
            old_stat.st_mtime_ns, new_stat.st_mtime_ns
        ):
            return False
        return not stat.S_ISREG(new_stat.st_mode) or filecmp.cmp(old, new, shallow=False)

    def _make_directories(self, path: str, target: str) -> None:
        """Make the directories above `path`, and `path` if it is one, as in the upper tree."""
        file_stat = self._changes[path]
        full_path = (
            f"{path}/" if file_stat is not None and stat.S_ISDIR(file_stat.st_mode) else path
        )
        for end in (index for index, char in enumerate(full_path) if char == "/" and index):
            directory = full_path[:end]
            if not os.path.lexists(target + directory):
                Path(target + directory).mkdir()
                _copy_attributes(self._upper + directory, target + directory)
                self._directories.append(directory)


def has_opaque_directory(layer: Path) -> bool:
    """Return whether a layer has an opaque directory, which hides those below. Blocks."""
    return any(is_opaque(directory) for directory, _, _ in os.walk(layer))


def _copy_entry(source: str, target: str, file_stat: os.stat_result) -> None:
    """Copy a file, link or special file with its attributes; `file_stat` is its lstat."""
    if stat.S_ISREG(file_stat.st_mode):
        shutil.copyfile(source, target)
    elif stat.S_ISLNK(file_stat.st_mode):
        Path(target).symlink_to(Path(source).readlink())
    else:
        os.mknod(target, file_stat.st_mode, file_stat.st_rdev)
    _copy_attributes(source, target)


def _lstat_or_none(path: str) -> os.stat_result | None:
    try:
        return os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None


def _list_names(path: str) -> list[str]:
    """Return the names in a directory, or no names if `path` isn't a directory."""
    file_stat = _lstat_or_none(path)
    if file_stat is None or not stat.S_ISDIR(file_stat.st_mode):
        return []
    with os.scandir(path) as entries:
        return [entry.name for entry in entries]


def _has_same_time(old_ns: int, new_ns: int) -> bool:
    """Return whether two times match; only seconds count if either has no fraction.

    Such a time may come from an archive.
    """
    if old_ns % NANOS and new_ns % NANOS:
        return old_ns == new_ns
    return old_ns // NANOS == new_ns // NANOS


def _read_xattrs(path: str) -> dict[str, bytes]:
    """Return a file's xattrs except overlayfs's own, without following a symlink."""
    names = os.listxattr(path, follow_symlinks=False)
    return {
        name: os.getxattr(path, name, follow_symlinks=False)
        for name in names
        if not name.startswith(OVERLAY_XATTR_PREFIX)
    }


def _copy_attributes(source: str, target: str) -> None:
    """Copy owner, mode, times and xattrs to `target`, without following symlinks."""
    file_stat = os.lstat(source)
    os.chown(target, file_stat.st_uid, file_stat.st_gid, follow_symlinks=False)
    shutil.copystat(source, target, follow_symlinks=False)  # mode, times, extended attributes
