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

from sampan.backup_worker.model import SavedChanges, SavedGroup, SavedTree
from sampan.backup_worker.output import send
from sampan.backup_worker.restic import ResticBackupResult, escape_path
from sampan.backup_worker.saving.changes import ChangeCopy, DiskReserve, FirstScan, can_reflink
from sampan.backup_worker.saving.pausing import WriterPause
from sampan.backup_worker.scanning import rescan
from sampan.backup_worker.session import BackupSession, format_error
from sampan.backup_worker.staging import InsufficientDiskSpace
from sampan.errors import Cancelled, SampanError
from sampan.volumes.directories import remove_directory

_LARGE_FILE_BYTES = 1 << 24  # a busy file of this size is read only once: from its copy
_MAX_SKIPPED_FILES = 200  # each is a command-line argument of restic
_STALL_TIMEOUT_S = 10.0  # for a restic that makes no progress in a pause

PauseFactory = Callable[[SavedGroup], AbstractContextManager[WriterPause]]


class TreeReader:
    """Saves trees and records their snapshots, sizes and errors.

    `snapshot_ids` are the new snapshots. `written` has the paths of the trees that containers can
    write to, and `running` those that have a running writer.
    """

    def __init__(
        self,
        session: BackupSession,
        first_scan: FirstScan,
        pause: PauseFactory,
        *,
        written: Collection[str],
        running: Collection[str],
    ) -> None:
        self._session = session
        self._first_scan = first_scan
        self._pause = pause
        self._written = written
        self._running = running
        self._reserve = DiskReserve(session.work)
        self._first_pass = ResticBackupResult()
        self._precopies: dict[SavedTree, ChangeCopy] = {}  # begun during the first pass
        self._copies: list[ChangeCopy] = []  # finished, and not read yet
        self.snapshot_ids: set[str] = set()

    def save(self, groups: Sequence[SavedGroup], parent: str) -> None:
        """Save all trees; `parent` is the first snapshot of the last backup, or "".

        A failure after the first pass sets the affected trees' `error` instead of raising. Removes
        the trees that weren't saved from their groups.
        """
        trees = [tree for group in groups for tree in group.trees]
        options = ["--tag=sampan=files", *([f"--parent={parent}"] if parent else [])]
        skipped = self._choose_skipped(trees)
        # A first backup takes long, and may need the disk space for its repository.
        with self._precopy(skipped if parent else {}):
            self._first_pass = self._save_directly(trees, options, skipped=skipped)
        for group in groups:
            changed = [
                tree for tree in group.trees if tree.snapshot and self._needs_second_pass(tree)
            ]
            try:
                if changed:
                    self._capture_consistent_state(group, changed)
            except (SampanError, OSError) as error:
                for tree in changed:
                    tree.error = format_error(error)
        self._save_copies()
        for group in groups:
            group.trees = [tree for tree in group.trees if tree.entries and tree.snapshot]

    def _choose_skipped(self, trees: list[SavedTree]) -> dict[str, SavedTree]:
        """Map the large files that will change again to their trees, as far as their copies fit.

        Only trees with a running writer count. Copies may take half of the spare disk space, and at
        most `_MAX_SKIPPED_FILES` are returned.
        """
        work_dir = self._session.work
        spare_bytes = self._reserve.measure_spare_bytes() // 2  # the rest is for unforeseen changes
        skipped: dict[str, SavedTree] = {}
        for tree in trees:
            busy = (
                self._first_scan.select_busy(tree, _LARGE_FILE_BYTES)
                if tree.path in self._running
                else {}
            )
            busy.pop(tree.path, None)
            needed_bytes = 0 if not busy or can_reflink(tree, work_dir) else sum(busy.values())
            if needed_bytes <= max(spare_bytes, 0):
                spare_bytes -= needed_bytes
                skipped |= dict.fromkeys(busy, tree)
        return dict(list(skipped.items())[:_MAX_SKIPPED_FILES])

    @contextmanager
    def _precopy(self, files: Mapping[str, SavedTree]) -> Iterator[None]:
        """Copy files in a thread during the block, and wait for the rest unless the block fails."""
        has_failed = threading.Event()

        def check_abort() -> None:
            if has_failed.is_set():
                raise Cancelled("the backup has failed")

        self._precopies = {tree: self._take_copy(tree) for tree in set(files.values())}
        with ThreadPoolExecutor(1) as pool:
            for path, tree in files.items():
                pool.submit(self._precopies[tree].precopy, path, check_abort)
            try:
                yield
            except BaseException:
                has_failed.set()
                raise

    def _take_copy(self, tree: SavedTree) -> ChangeCopy:
        """Remove and return the tree's pre-copy, or else create a new copy."""
        if tree in self._precopies:
            return self._precopies.pop(tree)
        name = hash_text(tree.title + tree.engine_file)
        return ChangeCopy(
            tree, self._session.work / "changes" / name, self._first_scan, self._reserve
        )

    def _needs_second_pass(self, tree: SavedTree) -> bool:
        """Return whether the tree may differ from the first pass.

        True if a container can write to it or restic missed entries; otherwise a rescan, which
        updates the tree, decides.
        """
        has_missing_entries = (
            not tree.error and self._first_pass.entries[tree.stored] != tree.entries
        )
        return tree.path in self._written or has_missing_entries or rescan(tree)

    def _capture_consistent_state(self, group: SavedGroup, trees: list[SavedTree]) -> None:
        """Capture a consistent state of the trees by copying their changes.

        If the copies don't fit on disk, frees the space of the other groups' copies and retries. If
        they still don't fit, warns, and restic reads the trees during the pause.
        """
        try:
            self._copy_changes(group, trees)
        except InsufficientDiskSpace as error:
            if self._copies or self._precopies:  # free the space of the other groups' copies
                while self._precopies:
                    remove_directory(self._precopies.popitem()[1].directory)
                self._save_copies()
                self._capture_consistent_state(group, trees)
                return
            send(warning=f"Warning: {group.name} is read during its pause: {error.message}")
            with self._pause(group) as pause:
                self._save_during_pause(trees, pause)

    def _copy_changes(self, group: SavedGroup, trees: list[SavedTree]) -> None:
        """Copy the changes, with a final pass in a pause, and queue the copies for `_save_copies`.

        A failed pause sets each tree's `error`. Any exception, such as InsufficientDiskSpace,
        removes the copies.
        """
        copies = [self._take_copy(tree) for tree in trees]
        try:
            for copy in copies:
                copy.update(self._first_pass, skip_recent=True)
            failure = self._update_in_pause(group, copies)
            for copy in copies:
                if failure:
                    copy.update(self._first_pass)
                copy.finish(failure)
        except BaseException:
            for copy in copies:
                remove_directory(copy.directory)
            raise
        self._copies += [copy for copy in copies if copy.entries]

    def _update_in_pause(self, group: SavedGroup, copies: list[ChangeCopy]) -> str:
        """Update the copies in a pause; return why they are inconsistent, or "".

        Raises InsufficientDiskSpace.
        """
        try:
            with self._pause(group) as pause:
                for copy in copies:
                    copy.update(self._first_pass, pause.check_deadline)
        except InsufficientDiskSpace:
            raise
        except SampanError as error:
            return format_error(error)
        return ""

    def _save_copies(self) -> None:
        """Back up the finished copies as one snapshot, and remove them.

        Adds the snapshot to `snapshot_ids` and to each tree's `snapshot` and `changes`. A failure
        sets each tree's `error`.
        """
        copies = self._copies
        self._copies = []
        if not copies:
            return
        paths = [str(copy.directory) for copy in copies]
        try:
            options = ["--tag=sampan=changes", "--force"]  # the copies have no parent snapshot
            result = self._session.restic.save_paths(
                paths, [], options, self._session.steps.report_progress
            )
        except SampanError as error:
            for copy in copies:
                copy.tree.error = format_error(error)
            return
        finally:
            for copy in copies:
                remove_directory(copy.directory)
        self.snapshot_ids.add(result.snapshot)
        for copy, path in zip(copies, paths, strict=True):
            tree = copy.tree
            tree.snapshot += f"+{result.snapshot}"
            tree.changes = SavedChanges(tree.stored, path)
            tree.error = tree.error or result.errors.get(path, "")
            if missing := copy.entries - result.entries[path]:
                _record_missing_entries(tree, tree.entries - missing)

    def _save_during_pause(self, trees: list[SavedTree], pause: WriterPause) -> None:
        """Rescan the trees and back them up directly, while their writers are paused.

        Sets each tree's `entries` to the saved count, and its `error` if restic missed entries.
        """
        for tree in trees:
            rescan(tree, pause.check_deadline)
        options = ["--tag=sampan=moment", f"--parent={self._first_pass.snapshot}"]
        result = self._save_directly(trees, options, pause=pause)
        for tree in trees:
            saved = result.entries[tree.stored]
            # If the tree has changed again, a host process is writing to it, and restic missed
            # nothing.
            if saved != tree.entries and not rescan(tree, pause.check_deadline):
                _record_missing_entries(tree, saved)
            tree.entries = saved

    def _save_directly(
        self,
        trees: list[SavedTree],
        options: list[str],
        skipped: Collection[str] = (),
        pause: WriterPause | None = None,
    ) -> ResticBackupResult:
        """Back up the trees without the `skipped` paths; set each one's `snapshot` and `error`.

        Omits trees that don't exist; if none is left, returns an empty result. Adds the snapshot to
        `snapshot_ids`. Raises Unavailable if restic fails, or stalls in or outlasts the `pause`.
        """
        trees = [tree for tree in trees if tree.entries and os.path.lexists(tree.stored)]
        if not trees:
            return ResticBackupResult()
        patterns = list(map(escape_path, skipped))
        for tree in trees:
            patterns += map(escape_path, tree.list_excluded(tree.stored))
            patterns += [escape_path(tree.stored, subpattern=pattern) for pattern in tree.patterns]
        total_bytes = sum(tree.size_bytes for tree in trees)
        result = self._session.restic.save_paths(
            [tree.stored for tree in trees],
            patterns,
            options,
            partial(self._session.steps.report_progress, total_bytes=total_bytes),
            check_abort=pause.check_deadline if pause else lambda: None,
            stall_timeout_s=_STALL_TIMEOUT_S if pause and pause.has_writers else None,
        )
        self.snapshot_ids.add(result.snapshot)
        for tree in trees:
            tree.snapshot = result.snapshot
            tree.error = result.errors.get(tree.stored, "")
        return result


def _record_missing_entries(tree: SavedTree, saved: int) -> None:
    """Set the tree's entry count to `saved`, and its `error` if it has none yet."""
    tree.error = (
        tree.error or f"restic has saved {saved} of its {tree.entries} files and directories"
    )
    tree.entries = saved


def hash_text(text: str) -> str:
    """Return the first 16 hex digits of the text's SHA-256 hash."""
    return hashlib.sha256(text.encode()).hexdigest()[:16]
