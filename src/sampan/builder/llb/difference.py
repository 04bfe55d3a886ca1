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
from sampan.store.trees.members import OVERLAY_XATTRS

_GONE = None


class TreeDifference:
    """Compares two trees. All methods block.

    If `upper` is `lower` with one more layer, `layer` is its directory, and only its names are
    compared.
    """

    def __init__(self, lower: Path, upper: Path, layer: Path | None) -> None:
        self._lower, self._upper = map(os.fspath, (lower, upper))
        self._layer = None if layer is None else os.fspath(layer)
        self._changes: dict[str, os.stat_result | None] = {}
        self._folders: list[str] = []
        self.is_whole_layer = layer is not None  # after `compare`: the layer is exactly the diff

    def find(self) -> None:
        """Compare the trees, and remember the changes for `write`."""
        self._compare_folder("", is_inside=self._layer is not None)

    def write(self, into: Path) -> None:
        """Write the changes into the empty directory `into`, as a layer."""
        target = os.fspath(into)
        links: dict[tuple[int, int], str] = {}
        for path, file_stat in self._changes.items():
            self._make_folders(path, target)
            if file_stat is _GONE:
                os.mknod(target + path, stat.S_IFCHR, os.makedev(0, 0))
            elif not stat.S_ISDIR(file_stat.st_mode):
                first = links.setdefault((file_stat.st_dev, file_stat.st_ino), target + path)
                if file_stat.st_nlink > 1 and first != target + path:
                    os.link(first, target + path, follow_symlinks=False)
                else:
                    _copy(self._upper + path, target + path, file_stat)
        for folder in self._folders:  # adding entries changed their times
            shutil.copystat(self._upper + folder, target + folder)

    def _compare_folder(self, path: str, *, is_inside: bool) -> None:
        """Compare the entries of `path`; with `is_inside`, only those in the layer."""
        own = f"{self._layer}{path}"
        if is_inside and is_opaque(own):
            self.is_whole_layer = is_inside = False
        names = (
            {*_list(own)}
            if is_inside
            else {*_list(self._lower + path)} | {*_list(self._upper + path)}
        )
        for name in sorted(names):
            self._compare(f"{path}/{name}", is_inside=is_inside)

    def _compare(self, path: str, *, is_inside: bool) -> None:
        """Record the changes at and below `path` between the lower and the upper tree."""
        was = _lstat_or_none(self._lower + path)
        now = _lstat_or_none(self._upper + path)
        if now is None:
            if was is not None:
                self._changes[path] = _GONE
        elif stat.S_ISDIR(now.st_mode):
            if was is None or not self._has_same_attributes(path, was, now):
                self._changes[path] = now
            self._compare_folder(path, is_inside=is_inside)
            return
        elif was is None or not self._is_same(path, was, now):
            self._changes[path] = now
        if is_inside and path not in self._changes:
            self.is_whole_layer = False

    def _has_same_attributes(self, path: str, was: os.stat_result, now: os.stat_result) -> bool:
        return (was.st_mode, was.st_uid, was.st_gid) == (
            now.st_mode,
            now.st_uid,
            now.st_gid,
        ) and _read_xattrs(self._lower + path) == _read_xattrs(self._upper + path)

    def _is_same(self, path: str, was: os.stat_result, now: os.stat_result) -> bool:
        """Return whether a file has the same metadata and content in both trees."""
        if not self._has_same_attributes(path, was, now) or was.st_rdev != now.st_rdev:
            return False
        old = self._lower + path
        new = self._upper + path
        if stat.S_ISLNK(now.st_mode):
            return Path(old).readlink() == Path(new).readlink()
        if was.st_size != now.st_size or not _has_same_time(was.st_mtime_ns, now.st_mtime_ns):
            return False
        return not stat.S_ISREG(now.st_mode) or filecmp.cmp(old, new, shallow=False)

    def _make_folders(self, path: str, target: str) -> None:
        """Make the folders above `path`, and `path` if it is one, as the upper tree has them."""
        file_stat = self._changes[path]
        whole = f"{path}/" if file_stat is not None and stat.S_ISDIR(file_stat.st_mode) else path
        for end in (place for place, letter in enumerate(whole) if letter == "/" and place):
            folder = whole[:end]
            if not os.path.lexists(target + folder):
                Path(target + folder).mkdir()
                _copy_attributes(self._upper + folder, target + folder)
                self._folders.append(folder)


def has_opaque_folder(layer: Path) -> bool:
    """Return whether a layer has an opaque directory, which hides those below. Blocks."""
    return any(is_opaque(folder) for folder, _, _ in os.walk(layer))


def _copy(source: str, target: str, file_stat: os.stat_result) -> None:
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


def _list(path: str) -> list[str]:
    """Return the names in a directory, or no names if `path` isn't a directory."""
    file_stat = _lstat_or_none(path)
    if file_stat is None or not stat.S_ISDIR(file_stat.st_mode):
        return []
    with os.scandir(path) as entries:
        return [entry.name for entry in entries]


def _has_same_time(was_ns: int, now_ns: int) -> bool:
    """Return whether two times match; only seconds count if one may come from an archive."""
    if was_ns % NANOS and now_ns % NANOS:
        return was_ns == now_ns
    return was_ns // NANOS == now_ns // NANOS


def _read_xattrs(path: str) -> dict[str, bytes]:
    names = os.listxattr(path, follow_symlinks=False)
    return {
        name: os.getxattr(path, name, follow_symlinks=False)
        for name in names
        if not name.startswith(OVERLAY_XATTRS)
    }


def _copy_attributes(source: str, target: str) -> None:
    file_stat = os.lstat(source)
    os.chown(target, file_stat.st_uid, file_stat.st_gid, follow_symlinks=False)
    shutil.copystat(source, target, follow_symlinks=False)  # mode, times, extended attributes
