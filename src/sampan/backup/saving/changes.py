"""Copy a tree's changes since restic's first pass to the local disk.

    <folder>/files        the changed entries, and the directories that lead to them
    <folder>/names.json   the listing of each such directory; subdirectory names end in "/"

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

from sampan.backup.attributes import read_attributes, write_attributes
from sampan.backup.model import CHANGED_FILES, CHANGED_NAMES, SavedTree
from sampan.backup.parents import hold_folder
from sampan.backup.restic import ResticReading, Watch
from sampan.backup.scanning import GONE, TreeScan, explain_unread, scan_tree, sign_entry
from sampan.backup.staging import NoRoomForFiles
from sampan.engine.trash.rules import compute_reserve_bytes
from sampan.volumes.folders import can_clone, remove_folder

_FICLONE = 0x40049409  # <linux/fs.h>
_BLOCK = 1 << 17  # two blocks fit in the CPU cache
_BUSY_NS = 600 * 10**9  # a file changed this recently will probably change again
_SETTLED_NS = 10**9  # a write within this time of the last may not change the timestamps
_FRESH_S = 10.0  # a younger copy is not updated again until the pause


def measure_spare(folder: Path) -> int:
    """Return the bytes available for copies, reserving a tenth of the disk and the trash."""
    disk = shutil.disk_usage(folder)
    return disk.free - max(disk.total // 10, compute_reserve_bytes(disk.total))


class FirstScan:
    """The signatures of all entries before restic reads them, and the sizes of `busy` files."""

    def __init__(self) -> None:
        self.signs: dict[str, int] = {}
        self.busy: dict[str, int] = {}
        self._busy_ns = time.time_ns() - _BUSY_NS

    def note(self, path: str, facts: os.stat_result) -> None:
        self.signs[path] = sign_entry(facts)
        is_lone_file = stat.S_ISREG(facts.st_mode) and facts.st_nlink == 1
        if is_lone_file and facts.st_ctime_ns > self._busy_ns:
            self.busy[path] = facts.st_blocks * 512

    def select_busy(self, tree: SavedTree, least_bytes: int = 0) -> dict[str, int]:
        """Return the sizes, by path, of the tree's busy files that have at least `min_bytes`."""
        large = [path for path, size_bytes in self.busy.items() if size_bytes >= least_bytes]
        return {path: self.busy[path] for path in large if tree.holds(path)}


def is_cloned(tree: SavedTree, folder: Path) -> bool:
    """Return whether the tree's files can be reflinked into the directory."""
    try:
        with hold_folder(Path(tree.path)) as held:
            return can_clone(held, folder)
    except OSError:  # it is a file, or was removed or replaced
        return False


class _CopiedEntry(Struct):
    """An entry's state when copied. If `is_settled`, any later change alters its signature."""

    facts: os.stat_result
    attributes: dict[str, bytes]
    is_settled: bool = False
    fresh_until_s: float = 0.0


class ChangeCopy:
    """The copy of one tree's changes, in `folder`. `finish` sets `entries` to its entry count."""

    def __init__(self, tree: SavedTree, folder: Path, first: FirstScan) -> None:
        self.tree = tree
        self.folder = folder
        self.entries = 0
        self._first = first
        self._copied: dict[str, _CopiedEntry] = {}
        self._names: dict[str, list[str]] = {}
        self._scan = TreeScan()
        folder.mkdir(0o700, parents=True)

    def copy_ahead(self, path: str, watch: Watch) -> None:
        """Copy a regular file and its parents. Errors are ignored, because `update` retries."""
        folders = [str(folder) for folder in reversed(Path(path).parents)]
        with suppress(OSError, NoRoomForFiles):
            for step in filter(self.tree.holds, [*folders, path]):
                facts = os.lstat(step)
                if stat.S_IFMT(facts.st_mode) != (stat.S_IFREG if step == path else stat.S_IFDIR):
                    return
                self._copy_entry(step, facts, {}, watch)

    def update(
        self, reading: ResticReading, watch: Watch = lambda: None, *, is_rough: bool = False
    ) -> None:
        """Sync the copy with the tree's changes since `reading`. Raises NoRoomForFiles.

        With `skip_recent`, recently copied entries are skipped.
        """
        wanted = self._find_changes(reading, watch)
        for path in sorted(self._copied.keys() - wanted.keys(), reverse=True):
            self._remove(path)
        links: dict[tuple[int, int], Path] = {}
        for path, facts in sorted(wanted.items()):
            watch()
            if is_rough and self._is_fresh(path, facts):
                continue
            try:
                self._copy_entry(path, facts, links, watch)
            except OSError as error:
                if error.errno in {errno.ENOSPC, errno.EDQUOT}:
                    raise NoRoomForFiles("the disk is full") from error
                self._leave_out(path, facts, error)

    def _is_fresh(self, path: str, facts: os.stat_result) -> bool:
        old = self._copied.get(path)
        if old is None or time.monotonic() > old.fresh_until_s:
            return False
        return _can_refresh(old.facts, facts)

    def _find_changes(self, reading: ResticReading, watch: Watch) -> dict[str, os.stat_result]:
        """Scan the tree; return the entries missing from restic's snapshot, and their parents."""
        root = self.tree.stored
        signs = self._first.signs
        changed: dict[str, os.stat_result] = {}
        folders = {}
        names = defaultdict(list)
        linked: dict[tuple[int, int], dict[str, os.stat_result]] = defaultdict(dict)

        def note(path: str, facts: os.stat_result) -> None:
            parent, _, name = path.rpartition("/")
            is_folder = stat.S_ISDIR(facts.st_mode)
            if is_folder:
                folders[path] = facts
            elif facts.st_nlink > 1 and stat.S_ISREG(facts.st_mode):
                linked[facts.st_dev, facts.st_ino][path] = facts
            names[parent].append(f"{name}/" if is_folder else name)
            reported = path if is_folder or stat.S_ISREG(facts.st_mode) else parent
            is_saved = signs.get(path) == sign_entry(facts) and reading.has(reported)
            if not is_saved and not stat.S_ISSOCK(facts.st_mode):
                changed[path] = facts

        self._scan = scan_tree(root, self.tree.get_exclusions(root), watch, note=note)
        for twins in linked.values():  # hard links stay together only in one snapshot
            if not changed.keys().isdisjoint(twins):
                changed.update(twins)
        for path in list(changed):
            parent = path.rpartition("/")[0]
            while parent in folders and parent not in changed:
                changed[parent] = folders[parent]
                parent = parent.rpartition("/")[0]
        self._names = {path: names[path] for path in changed if path in folders}
        return changed

    def _locate(self, path: str) -> Path:
        return Path(f"{self.folder}/{CHANGED_FILES}{path.removeprefix(self.tree.stored)}")

    def _remove(self, path: str) -> None:
        """Remove an entry's copy. The path to a recorded copy contains no symlink."""
        copy = self._locate(path)
        entry = self._copied.pop(path, None)
        if entry and stat.S_ISDIR(entry.facts.st_mode):
            remove_folder(copy)
        elif entry:
            copy.unlink(missing_ok=True)

    def _leave_out(self, path: str, facts: os.stat_result, error: OSError) -> None:
        """Omit an entry that couldn't be copied; record a failure unless it was deleted."""
        parent, _, name = path.rpartition("/")
        is_folder = stat.S_ISDIR(facts.st_mode)
        if not os.path.lexists(self._locate(path)):
            self._copied.pop(path, None)
        if not is_folder:
            self._remove(path)
            self._scan.entries -= stat.S_ISREG(facts.st_mode)
            with suppress(KeyError):  # the tree is this file
                self._names[parent].remove(name)
        if error.errno not in GONE and not self._scan.failure:
            self._scan.failure = explain_unread(path, self.tree.stored, str(error.strerror).lower())

    def _copy_entry(
        self, path: str, facts: os.stat_result, links: dict[tuple[int, int], Path], watch: Watch
    ) -> None:
        """Create or refresh an entry's copy; `links` tracks inodes to preserve hard links."""
        copy = self._locate(path)
        old = self._copied.get(path)
        is_file = stat.S_ISREG(facts.st_mode)
        first = links.get((facts.st_dev, facts.st_ino))
        if old and (first or not _can_refresh(old.facts, facts)):
            self._remove(path)
            old = None
        if not (old and old.is_settled and sign_entry(old.facts) == sign_entry(facts)):
            is_settled = facts.st_ctime_ns + _SETTLED_NS < time.time_ns()
            self._copied[path] = entry = _CopiedEntry(facts, {})
            if stat.S_ISDIR(facts.st_mode):
                copy.mkdir(0o700, exist_ok=True)
            with hold_folder(Path(path).parent) as folder:
                source = folder / Path(path).name
                if first:
                    copy.hardlink_to(first)
                elif is_file:
                    _copy_file(source, copy, watch)
                elif stat.S_ISLNK(facts.st_mode):
                    copy.symlink_to(os.readlink(source))  # noqa: PTH115 - a Path would normalize it
                elif not stat.S_ISDIR(facts.st_mode):
                    os.mknod(copy, facts.st_mode, facts.st_rdev)
                entry.attributes = read_attributes(source)
            entry.is_settled = is_settled
            entry.fresh_until_s = time.monotonic() + _FRESH_S
        if is_file and facts.st_nlink > 1:
            links.setdefault((facts.st_dev, facts.st_ino), copy)

    def finish(self, flaw: str) -> None:
        """Write the copies' attributes and names.json, and update the tree's counts and `flaw`."""
        for path, entry in sorted(self._copied.items(), reverse=True):
            write_attributes(self._locate(path), entry.facts, entry.attributes)
            self.entries += stat.S_ISREG(entry.facts.st_mode) or stat.S_ISDIR(entry.facts.st_mode)
        if self._copied:
            root = self.tree.stored
            names = {path.removeprefix(root): names for path, names in self._names.items()}
            (self.folder / CHANGED_NAMES).write_text(json.dumps(names))  # escapes any bytes
            self.entries += 2  # that file and its directory
        self._scan.copy_to(self.tree)
        self.tree.flaw = flaw or self._scan.failure


def _can_refresh(old: os.stat_result, new: os.stat_result) -> bool:
    """Return whether the copy of an entry can be updated in place."""
    if stat.S_ISDIR(old.st_mode) and stat.S_ISDIR(new.st_mode):
        return True
    are_files = stat.S_ISREG(old.st_mode) and stat.S_ISREG(new.st_mode)
    return are_files and (old.st_ino, old.st_nlink) == (new.st_ino, new.st_nlink)


def _copy_file(source: Path, copy: Path, watch: Watch) -> None:
    """Clone a regular file, or else write what differs into its copy. Raises NoRoomForFiles."""
    with ExitStack() as stack:
        held = os.open(source, os.O_PATH | os.O_NOFOLLOW)
        stack.callback(os.close, held)
        facts = os.fstat(held)
        if not stat.S_ISREG(facts.st_mode):
            raise FileNotFoundError(errno.ENOENT, "it was replaced")
        reader = os.open(f"/proc/self/fd/{held}", os.O_RDONLY)
        stack.callback(os.close, reader)
        writer = os.open(copy, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        stack.callback(os.close, writer)
        os.ftruncate(writer, facts.st_size)
        with suppress(OSError):
            fcntl.ioctl(writer, _FICLONE, reader)
            return
        _write_differences(reader, writer, facts, copy.parent, watch)


def _write_differences(
    reader: int, writer: int, facts: os.stat_result, folder: Path, watch: Watch
) -> None:
    """Write the blocks that differ into a file of the same size. Holes in both are skipped."""
    present_bytes = os.fstat(writer).st_blocks * 512
    spare_bytes = measure_spare(folder)
    needed_bytes = facts.st_blocks * 512 - present_bytes
    if needed_bytes > max(spare_bytes, 0):
        raise NoRoomForFiles("its changing files don't fit into the data root")
    is_empty = _find_data(writer, 0, facts.st_size) == facts.st_size
    zeros = bytes(_BLOCK)
    position = 0
    while position < facts.st_size:
        if position % (_BLOCK << 7) == 0:
            watch()
            if position and needed_bytes > 0 and measure_spare(folder) < 0:  # it was compressed
                raise NoRoomForFiles("its changing files don't fit into the data root")
        new = os.pread(reader, min(_BLOCK, facts.st_size - position), position)
        if not new:  # a host process has shortened it
            return
        old = zeros[: len(new)] if is_empty else os.pread(writer, len(new), position)
        if new != old and os.pwrite(writer, new, position) < len(new):
            raise NoRoomForFiles("the disk is full")
        position += len(new)
        if new == zeros:
            starts = [_find_data(file, position, facts.st_size) for file in (reader, writer)]
            position = max(position, min(starts) // _BLOCK * _BLOCK)


def _find_data(file: int, position: int, size_bytes: int) -> int:
    """Return the offset of the next data from `position`, or the size if only a hole follows."""
    try:
        return os.lseek(file, position, os.SEEK_DATA)
    except OSError as error:
        return size_bytes if error.errno == errno.ENXIO else position
