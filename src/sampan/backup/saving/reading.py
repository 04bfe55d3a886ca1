"""Save the trees of a backup, each group at a single point in time.

restic first reads all files while the containers run. What has changed meanwhile is copied to the
local disk, before and during a short pause of the group's writers, and restic reads the copies
afterwards (changes.py). If the copies don't fit on disk, restic reads the files during the pause.

Large files that will change again are left out of the first pass, and copied during it.
"""

import hashlib
import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from sampan.backup.model import SavedChanges, SavedGroup, SavedTree
from sampan.backup.output import send
from sampan.backup.restic import ResticReading, escape_path
from sampan.backup.saving.changes import ChangeCopy, FirstScan, is_cloned, measure_spare
from sampan.backup.saving.pausing import WriterPause
from sampan.backup.scanning import rescan
from sampan.backup.session import BackupSession, explain
from sampan.backup.staging import NoRoomForFiles
from sampan.errors import Cancelled, SampanError
from sampan.volumes.folders import remove_folder

_LARGE_BYTES = 1 << 24  # a busy file of this size is read only once: from its copy
_MOST_SKIPPED = 200  # each is a command-line argument of restic
_PATIENCE_S = 10.0  # for a restic that makes no progress in a pause

Pause = Callable[[SavedGroup], AbstractContextManager[WriterPause]]


class TreeReader:
    """Saves trees and records their snapshots, sizes and errors. `parts` are the new snapshots.

    `written` has the paths of the trees that containers can write to, and `running` those that have
    a running writer.
    """

    def __init__(
        self,
        session: BackupSession,
        first: FirstScan,
        pause: Pause,
        *,
        written: Collection[str],
        running: Collection[str],
    ) -> None:
        self._session = session
        self._first = first
        self._pause = pause
        self._written = written
        self._running = running
        self._reading = ResticReading()
        self._ahead: dict[SavedTree, ChangeCopy] = {}  # begun during the first pass
        self._copies: list[ChangeCopy] = []  # finished, and not read yet
        self.parts: set[str] = set()

    def save(self, groups: Sequence[SavedGroup], parent: str) -> None:
        """Save all trees; `parent` is the first snapshot of the last backup, or "".

        Removes the trees that weren't saved from their groups.
        """
        trees = [tree for group in groups for tree in group.trees]
        options = ["--tag=sampan=files", *([f"--parent={parent}"] if parent else [])]
        skipped = self._choose_skipped(trees)
        # A first backup takes long, and may need the disk space for its repository.
        with self._copy_ahead(skipped if parent else {}):
            self._reading = self._read(trees, options, skipped=skipped)
        for group in groups:
            due = [tree for tree in group.trees if tree.snapshot and self._is_due(tree)]
            try:
                if due:
                    self._save_moment(group, due)
            except (SampanError, OSError) as error:
                for tree in due:
                    tree.flaw = explain(error)
        self._read_copies()
        for group in groups:
            group.trees = [tree for tree in group.trees if tree.entries and tree.snapshot]

    def _choose_skipped(self, trees: list[SavedTree]) -> dict[str, SavedTree]:
        """Map the large files that will change again to their trees, as far as their copies fit."""
        work = self._session.work
        spare_bytes = measure_spare(work) // 2  # the rest is for unforeseen changes
        skipped: dict[str, SavedTree] = {}
        for tree in trees:
            busy = self._first.select_busy(tree, _LARGE_BYTES) if tree.path in self._running else {}
            busy.pop(tree.path, None)
            needed_bytes = 0 if not busy or is_cloned(tree, work) else sum(busy.values())
            if needed_bytes <= max(spare_bytes, 0):
                spare_bytes -= needed_bytes
                skipped |= dict.fromkeys(busy, tree)
        return dict(list(skipped.items())[:_MOST_SKIPPED])

    @contextmanager
    def _copy_ahead(self, files: Mapping[str, SavedTree]) -> Iterator[None]:
        """Copy files in a thread during the block, and wait for the rest unless the block fails."""
        has_failed = threading.Event()

        def watch() -> None:
            if has_failed.is_set():
                raise Cancelled("the backup has failed")

        self._ahead = {tree: self._take_copy(tree) for tree in set(files.values())}
        with ThreadPoolExecutor(1) as pool:
            for path, tree in files.items():
                pool.submit(self._ahead[tree].copy_ahead, path, watch)
            try:
                yield
            except BaseException:
                has_failed.set()
                raise

    def _take_copy(self, tree: SavedTree) -> ChangeCopy:
        """Remove and return the tree's pre-copy, or else create a new copy."""
        if tree in self._ahead:
            return self._ahead.pop(tree)
        name = hash_text(tree.title + tree.engine_file)
        return ChangeCopy(tree, self._session.work / "changes" / name, self._first)

    def _is_due(self, tree: SavedTree) -> bool:
        """Return whether the tree may differ from the first pass. May rescan and update it."""
        is_short = not tree.flaw and self._reading.entries[tree.stored] != tree.entries
        return tree.path in self._written or is_short or rescan(tree)

    def _save_moment(self, group: SavedGroup, trees: list[SavedTree]) -> None:
        """Capture a consistent state of the trees.

        If copies of the changes don't fit on disk, restic reads the trees during the pause.
        """
        try:
            self._copy_changes(group, trees)
        except NoRoomForFiles as error:
            if self._copies or self._ahead:  # free the space of the other groups' copies
                while self._ahead:
                    remove_folder(self._ahead.popitem()[1].folder)
                self._read_copies()
                self._save_moment(group, trees)
                return
            send(warning=f"Warning: {group.name} is read during its pause: {error.message}")
            with self._pause(group) as pause:
                self._read_again(trees, pause)

    def _copy_changes(self, group: SavedGroup, trees: list[SavedTree]) -> None:
        """Copy the changes, with a final pass in a pause.

        A failed pause sets each tree's `flaw`.
        """
        copies = [self._take_copy(tree) for tree in trees]
        try:
            for copy in copies:
                copy.update(self._reading, is_rough=True)
            flaw = self._update_in_pause(group, copies)
            for copy in copies:
                if flaw:
                    copy.update(self._reading)
                copy.finish(flaw)
        except BaseException:
            for copy in copies:
                remove_folder(copy.folder)
            raise
        self._copies += [copy for copy in copies if copy.entries]

    def _update_in_pause(self, group: SavedGroup, copies: list[ChangeCopy]) -> str:
        """Update the copies in a pause; return why they are inconsistent, or "".

        Raises NoRoomForFiles.
        """
        try:
            with self._pause(group) as pause:
                for copy in copies:
                    copy.update(self._reading, pause.watch)
        except NoRoomForFiles:
            raise
        except SampanError as error:
            return explain(error)
        return ""

    def _read_copies(self) -> None:
        """Back up the finished copies and remove them. A failure sets each tree's `flaw`."""
        copies = self._copies
        self._copies = []
        if not copies:
            return
        paths = [str(copy.folder) for copy in copies]
        try:
            options = ["--tag=sampan=changes", "--force"]  # the copies have no parent snapshot
            reading = self._session.restic.save_paths(paths, [], options, self._session.steps.show)
        except SampanError as error:
            for copy in copies:
                copy.tree.flaw = explain(error)
            return
        finally:
            for copy in copies:
                remove_folder(copy.folder)
        self.parts.add(reading.snapshot)
        for copy, path in zip(copies, paths, strict=True):
            tree = copy.tree
            tree.snapshot += f"+{reading.snapshot}"
            tree.changes = SavedChanges(tree.stored, path)
            tree.flaw = tree.flaw or reading.errors.get(path, "")
            if missing := copy.entries - reading.entries[path]:
                _note_short(tree, tree.entries - missing)

    def _read_again(self, trees: list[SavedTree], pause: WriterPause) -> None:
        """Back up the trees directly while their writers are paused."""
        for tree in trees:
            rescan(tree, pause.watch)
        options = ["--tag=sampan=moment", f"--parent={self._reading.snapshot}"]
        reading = self._read(trees, options, pause=pause)
        for tree in trees:
            saved = reading.entries[tree.stored]
            # Else a host process writes.
            if saved != tree.entries and not rescan(tree, pause.watch):
                _note_short(tree, saved)
            tree.entries = saved

    def _read(
        self,
        trees: list[SavedTree],
        options: list[str],
        skipped: Collection[str] = (),
        pause: WriterPause | None = None,
    ) -> ResticReading:
        """Back up the trees directly, and set each tree's `snapshot` and `flaw`."""
        trees = [tree for tree in trees if tree.entries and os.path.lexists(tree.stored)]
        if not trees:
            return ResticReading()
        patterns = list(map(escape_path, skipped))
        for tree in trees:
            patterns += map(escape_path, tree.list_excluded(tree.stored))
            patterns += [escape_path(tree.stored, then=pattern) for pattern in tree.patterns]
        total_bytes = sum(tree.size_bytes for tree in trees)
        reading = self._session.restic.save_paths(
            [tree.stored for tree in trees],
            patterns,
            options,
            partial(self._session.steps.show, total_bytes=total_bytes),
            watch=pause.watch if pause else lambda: None,
            patience_s=_PATIENCE_S if pause and pause.has_writers else None,
        )
        self.parts.add(reading.snapshot)
        for tree in trees:
            tree.snapshot = reading.snapshot
            tree.flaw = reading.errors.get(tree.stored, "")
        return reading


def _note_short(tree: SavedTree, saved: int) -> None:
    """Set the tree's entry count to `saved`, and its `flaw` if it has none yet."""
    tree.flaw = tree.flaw or f"restic has saved {saved} of its {tree.entries} files and directories"
    tree.entries = saved


def hash_text(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
