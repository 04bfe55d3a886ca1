"""Copy a tree's changes since restic's first pass to the local disk.

    <directory>/files        the changed entries, and the directories that lead to them
    <directory>/names.json   the listing of each such directory; subdirectory names end in "/"

A copy is brought up to date before the pause and once more in it, so the pause waits for neither
restic nor the network. Files are reflinked if the file system supports it. Elsewhere only the
blocks that differ are written, and the disk keeps its reserve. layers.py merges the two passes.
"""

import errno
import fcntl
import json
import os
import shutil
import stat
import time
from collections import defaultdict
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec import Struct

from sampan.backup_worker.attributes import read_attributes, write_attributes
from sampan.backup_worker.model import CHANGED_FILES, CHANGED_NAMES, SavedTree
from sampan.backup_worker.parents import pin_directory
from sampan.backup_worker.restic import AbortCheck, ResticBackupResult
from sampan.backup_worker.scanning import (
    GONE_ERRNOS,
    TreeScan,
    compute_signature,
    explain_unread,
    scan_tree,
)
from sampan.backup_worker.staging import InsufficientDiskSpace
from sampan.engine.trash.rules import compute_reserve_bytes
from sampan.volumes.directories import can_clone, remove_directory

_FICLONE = 0x40049409  # <linux/fs.h>
_BLOCK_BYTES = 1 << 17  # two blocks fit in the CPU cache
_BUSY_WINDOW_NS = 600 * 10**9  # a file changed this recently will probably change again
# A write within this time of the last may not change the timestamps.
_TIMESTAMP_GRANULARITY_NS = 10**9
_FRESH_FOR_S = 10.0  # a younger copy is not updated again until the pause


class DiskReserve:
    """The free space that the copies of one backup must leave on the disk of `directory`.

    It is a tenth of the disk, but at most 90% of the space that is free at first, so that a large,
    nearly full disk still has room for small copies. It is never less than the trash's reserve.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        disk = shutil.disk_usage(directory)
        self._reserve_bytes = max(
            min(disk.total // 10, disk.free * 9 // 10), compute_reserve_bytes(disk.total)
        )

    def measure_spare_bytes(self) -> int:
        """Return the space that is now free beyond the reserve; the result may be negative."""
        return shutil.disk_usage(self._directory).free - self._reserve_bytes


class FirstScan:
    """The signatures of all entries before restic reads them, and the sizes of `busy` files."""

    def __init__(self) -> None:
        self.signatures: dict[str, int] = {}
        self.busy: dict[str, int] = {}
        self._busy_since_ns = time.time_ns() - _BUSY_WINDOW_NS

    def record_entry(self, path: str, file_stat: os.stat_result) -> None:
        """Record the entry's signature, and its disk usage if it is a busy file.

        A busy file is a regular file with a single link that changed in the last ten minutes.
        """
        self.signatures[path] = compute_signature(file_stat)
        is_single_link_file = stat.S_ISREG(file_stat.st_mode) and file_stat.st_nlink == 1
        if is_single_link_file and file_stat.st_ctime_ns > self._busy_since_ns:
            self.busy[path] = file_stat.st_blocks * 512

    def select_busy(self, tree: SavedTree, min_bytes: int = 0) -> dict[str, int]:
        """Return the sizes, by path, of the tree's busy files that have at least `min_bytes`."""
        large = [path for path, size_bytes in self.busy.items() if size_bytes >= min_bytes]
        return {path: self.busy[path] for path in large if tree.contains(path)}


def can_reflink(tree: SavedTree, directory: Path) -> bool:
    """Return whether the tree's files can be reflinked into the directory."""
    try:
        with pin_directory(Path(tree.path)) as pinned:
            return can_clone(pinned, directory)
    except OSError:  # it is a file, or was removed or replaced
        return False


class _CopiedEntry(Struct):
    """An entry's state when copied. Any later change alters a reliable signature."""

    file_stat: os.stat_result
    attributes: dict[str, bytes]
    has_reliable_signature: bool = False
    fresh_until_s: float = 0.0


class ChangeCopy:
    """The copy of one tree's changes, in `directory`.

    `finish` sets `entries` to its entry count.
    """

    def __init__(
        self, tree: SavedTree, directory: Path, first_scan: FirstScan, reserve: DiskReserve
    ) -> None:
        self.tree = tree
        self.directory = directory
        self.entries = 0
        self._first_scan = first_scan
        self._reserve = reserve
        self._copied: dict[str, _CopiedEntry] = {}
        self._listings: dict[str, list[str]] = {}
        self._scan = TreeScan()
        directory.mkdir(0o700, parents=True)

    def precopy(self, path: str, check_abort: AbortCheck) -> None:
        """Copy a regular file and its parents. Errors are ignored, because `update` retries."""
        directories = [str(directory) for directory in reversed(Path(path).parents)]
        with suppress(OSError, InsufficientDiskSpace):
            for entry_path in filter(self.tree.contains, [*directories, path]):
                file_stat = os.lstat(entry_path)
                if stat.S_IFMT(file_stat.st_mode) != (
                    stat.S_IFREG if entry_path == path else stat.S_IFDIR
                ):
                    return
                self._copy_entry(entry_path, file_stat, {}, check_abort)

    def update(
        self,
        first_pass: ResticBackupResult,
        check_abort: AbortCheck = lambda: None,
        *,
        skip_recent: bool = False,
    ) -> None:
        """Sync the copy with the tree's changes since `first_pass`.

        With `skip_recent`, recently copied entries are skipped. Entries that can't be read are
        omitted, and `finish` records the first as the tree's `error`. Raises InsufficientDiskSpace.
        """
        changes = self._find_changes(first_pass, check_abort)
        for path in sorted(self._copied.keys() - changes.keys(), reverse=True):
            self._remove(path)
        links: dict[tuple[int, int], Path] = {}
        for path, file_stat in sorted(changes.items()):
            check_abort()
            if skip_recent and self._is_fresh(path, file_stat):
                continue
            try:
                self._copy_entry(path, file_stat, links, check_abort)
            except OSError as error:
                if error.errno in {errno.ENOSPC, errno.EDQUOT}:
                    raise InsufficientDiskSpace("the disk is full") from error
                self._omit(path, file_stat, error)

    def _is_fresh(self, path: str, file_stat: os.stat_result) -> bool:
        """Return whether the entry was copied within `_FRESH_FOR_S` and not replaced since."""
        old = self._copied.get(path)
        if old is None or time.monotonic() > old.fresh_until_s:
            return False
        return _can_update_in_place(old.file_stat, file_stat)

    def _find_changes(
        self, first_pass: ResticBackupResult, check_abort: AbortCheck
    ) -> dict[str, os.stat_result]:
        """Scan the tree; return the entries that differ from restic's snapshot, and their parents.

        Includes all hard links of a changed file, and no sockets. Stores the scan and the changed
        directories' listings for `finish`.
        """
        root = self.tree.stored
        signatures = self._first_scan.signatures
        changed: dict[str, os.stat_result] = {}
        directories = {}
        listings = defaultdict(list)
        linked: dict[tuple[int, int], dict[str, os.stat_result]] = defaultdict(dict)

        def record_entry(path: str, file_stat: os.stat_result) -> None:
            parent, _, name = path.rpartition("/")
            is_directory = stat.S_ISDIR(file_stat.st_mode)
            if is_directory:
                directories[path] = file_stat
            elif file_stat.st_nlink > 1 and stat.S_ISREG(file_stat.st_mode):
                linked[file_stat.st_dev, file_stat.st_ino][path] = file_stat
            listings[parent].append(f"{name}/" if is_directory else name)
            reported = path if is_directory or stat.S_ISREG(file_stat.st_mode) else parent
            is_saved = signatures.get(path) == compute_signature(
                file_stat
            ) and first_pass.has_saved(reported)
            if not is_saved and not stat.S_ISSOCK(file_stat.st_mode):
                changed[path] = file_stat

        self._scan = scan_tree(
            root, self.tree.get_exclusions(root), check_abort, on_entry=record_entry
        )
        for hard_links in linked.values():  # hard links stay together only in one snapshot
            if not changed.keys().isdisjoint(hard_links):
                changed.update(hard_links)
        for path in list(changed):
            parent = path.rpartition("/")[0]
            while parent in directories and parent not in changed:
                changed[parent] = directories[parent]
                parent = parent.rpartition("/")[0]
        self._listings = {path: listings[path] for path in changed if path in directories}
        return changed

    def _locate(self, path: str) -> Path:
        """Return the path of an entry's copy."""
        return Path(f"{self.directory}/{CHANGED_FILES}{path.removeprefix(self.tree.stored)}")

    def _remove(self, path: str) -> None:
        """Remove an entry's copy. The path to a recorded copy contains no symlink."""
        copy = self._locate(path)
        entry = self._copied.pop(path, None)
        if entry and stat.S_ISDIR(entry.file_stat.st_mode):
            remove_directory(copy)
        elif entry:
            copy.unlink(missing_ok=True)

    def _omit(self, path: str, file_stat: os.stat_result, error: OSError) -> None:
        """Omit an entry that couldn't be copied; record the first failure, unless it was deleted.

        A non-directory is also removed from the copy, the entry count and its parent's listing.
        """
        parent, _, name = path.rpartition("/")
        is_directory = stat.S_ISDIR(file_stat.st_mode)
        if not os.path.lexists(self._locate(path)):
            self._copied.pop(path, None)
        if not is_directory:
            self._remove(path)
            self._scan.entries -= stat.S_ISREG(file_stat.st_mode)
            with suppress(KeyError):  # the tree is this file
                self._listings[parent].remove(name)
        if error.errno not in GONE_ERRNOS and not self._scan.failure:
            self._scan.failure = explain_unread(path, self.tree.stored, str(error.strerror).lower())

    def _copy_entry(
        self,
        path: str,
        file_stat: os.stat_result,
        links: dict[tuple[int, int], Path],
        check_abort: AbortCheck,
    ) -> None:
        """Create or refresh an entry's copy; `links` tracks inodes to preserve hard links.

        Skips an entry that is known to be unchanged. Attributes are only recorded here; `finish`
        writes them.
        """
        copy = self._locate(path)
        old = self._copied.get(path)
        is_file = stat.S_ISREG(file_stat.st_mode)
        link_target = links.get((file_stat.st_dev, file_stat.st_ino))
        if old and (link_target or not _can_update_in_place(old.file_stat, file_stat)):
            self._remove(path)
            old = None
        if not (
            old
            and old.has_reliable_signature
            and compute_signature(old.file_stat) == compute_signature(file_stat)
        ):
            is_reliable = file_stat.st_ctime_ns + _TIMESTAMP_GRANULARITY_NS < time.time_ns()
            self._copied[path] = entry = _CopiedEntry(file_stat, {})
            if stat.S_ISDIR(file_stat.st_mode):
                copy.mkdir(0o700, exist_ok=True)
            with pin_directory(Path(path).parent) as directory:
                source = directory / Path(path).name
                if link_target:
                    copy.hardlink_to(link_target)
                elif is_file:
                    _copy_file(source, copy, self._reserve, check_abort)
                elif stat.S_ISLNK(file_stat.st_mode):
                    copy.symlink_to(os.readlink(source))  # noqa: PTH115 - a Path would normalize it
                elif not stat.S_ISDIR(file_stat.st_mode):
                    os.mknod(copy, file_stat.st_mode, file_stat.st_rdev)
                entry.attributes = read_attributes(source)
            entry.has_reliable_signature = is_reliable
            entry.fresh_until_s = time.monotonic() + _FRESH_FOR_S
        if is_file and file_stat.st_nlink > 1:
            links.setdefault((file_stat.st_dev, file_stat.st_ino), copy)

    def finish(self, failure: str) -> None:
        """Write the copies' attributes and names.json, and set `entries` and the tree's counts.

        Sets the tree's error to `failure`, or else to the first read error.
        """
        for path, entry in sorted(self._copied.items(), reverse=True):
            write_attributes(self._locate(path), entry.file_stat, entry.attributes)
            self.entries += stat.S_ISREG(entry.file_stat.st_mode) or stat.S_ISDIR(
                entry.file_stat.st_mode
            )
        if self._copied:
            root = self.tree.stored
            names = {path.removeprefix(root): names for path, names in self._listings.items()}
            (self.directory / CHANGED_NAMES).write_text(json.dumps(names))  # escapes any bytes
            self.entries += 2  # that file and its directory
        self._scan.copy_to(self.tree)
        self.tree.error = failure or self._scan.failure


def _can_update_in_place(old: os.stat_result, new: os.stat_result) -> bool:
    """Return whether both are directories, or files with the same inode and link count."""
    if stat.S_ISDIR(old.st_mode) and stat.S_ISDIR(new.st_mode):
        return True
    are_files = stat.S_ISREG(old.st_mode) and stat.S_ISREG(new.st_mode)
    return are_files and (old.st_ino, old.st_nlink) == (new.st_ino, new.st_nlink)


def _copy_file(source: Path, copy: Path, reserve: DiskReserve, check_abort: AbortCheck) -> None:
    """Clone a regular file, or else write what differs into its copy.

    Raises InsufficientDiskSpace, and FileNotFoundError if the source is no longer a regular file.
    """
    with ExitStack() as stack:
        path_fd = os.open(source, os.O_PATH | os.O_NOFOLLOW)
        stack.callback(os.close, path_fd)
        file_stat = os.fstat(path_fd)
        if not stat.S_ISREG(file_stat.st_mode):
            raise FileNotFoundError(errno.ENOENT, "it was replaced")
        reader = os.open(f"/proc/self/fd/{path_fd}", os.O_RDONLY)
        stack.callback(os.close, reader)
        writer = os.open(copy, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        stack.callback(os.close, writer)
        os.ftruncate(writer, file_stat.st_size)
        with suppress(OSError):
            fcntl.ioctl(writer, _FICLONE, reader)
            return
        _write_differences(reader, writer, file_stat, reserve, check_abort)


def _write_differences(
    reader: int,
    writer: int,
    file_stat: os.stat_result,
    reserve: DiskReserve,
    check_abort: AbortCheck,
) -> None:
    """Write the blocks that differ into a file of the same size; skip the holes in both.

    Raises InsufficientDiskSpace if that would use the `reserve`.
    """
    allocated_bytes = os.fstat(writer).st_blocks * 512
    spare_bytes = reserve.measure_spare_bytes()
    needed_bytes = file_stat.st_blocks * 512 - allocated_bytes
    if needed_bytes > max(spare_bytes, 0):
        raise InsufficientDiskSpace("its changing files don't fit into the data root")
    is_empty = _find_data(writer, 0, file_stat.st_size) == file_stat.st_size
    zeros = bytes(_BLOCK_BYTES)
    position = 0
    while position < file_stat.st_size:
        if position % (_BLOCK_BYTES << 7) == 0:
            check_abort()
            # The copy of a compressed file may need more space than its block count says.
            if position and needed_bytes > 0 and reserve.measure_spare_bytes() < 0:
                raise InsufficientDiskSpace("its changing files don't fit into the data root")
        new = os.pread(reader, min(_BLOCK_BYTES, file_stat.st_size - position), position)
        if not new:  # a host process has shortened it
            return
        old = zeros[: len(new)] if is_empty else os.pread(writer, len(new), position)
        if new != old and os.pwrite(writer, new, position) < len(new):
            raise InsufficientDiskSpace("the disk is full")
        position += len(new)
        if new == zeros:
            starts = [_find_data(file, position, file_stat.st_size) for file in (reader, writer)]
            position = max(position, min(starts) // _BLOCK_BYTES * _BLOCK_BYTES)


def _find_data(fd: int, position: int, size_bytes: int) -> int:
    """Return the offset of the next data from `position`, or the size if only a hole follows."""
    try:
        return os.lseek(fd, position, os.SEEK_DATA)
    except OSError as error:
        return size_bytes if error.errno == errno.ENXIO else position
