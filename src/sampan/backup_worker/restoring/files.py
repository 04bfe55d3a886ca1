"""Restore the files of volumes and of the host: whole trees, or one file or directory of a tree."""

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.backup_worker import install, sqlite_logs
from sampan.backup_worker.layers import list_files
from sampan.backup_worker.model import BackupIndex, SavedTree, select_outermost
from sampan.backup_worker.output import send
from sampan.backup_worker.parents import (
    create_parents,
    record_parents,
    resolve_saved_path,
    resolve_user_path,
)
from sampan.backup_worker.restoring.progress import RestoreProgress, make_item_name
from sampan.backup_worker.restoring.restored_paths import RestoredPaths
from sampan.backup_worker.scanning import scan_tree
from sampan.backup_worker.session import BackupSession, fetch_engine_data, format_error
from sampan.backup_worker.staging import NotInBackup, fetch_trees
from sampan.backup_worker.stale_mounts import list_stale_mounts
from sampan.backup_worker.targets import SavedTarget, find_target
from sampan.client.errors import EngineError
from sampan.engine.backups.model import BackupRequest
from sampan.engine.backups.restore_record import RestoreItem
from sampan.engine.backups.sources import (
    explain_emptied,
    find_bound_directory,
    is_within,
    list_mounted,
)
from sampan.engine.definitions.model import EngineDefinitions
from sampan.errors import Conflict, SampanError
from sampan.linux.mountinfo import find_mount
from sampan.volumes.model import LocalVolume
from sampan.volumes.snapshots import DATA_DIRECTORY, VolumeSnapshots, make_replaced_name
from sampan.wire import codec
from sampan.wire.volumes import VolumeCreate, VolumeView

_HTTP_CONFLICT = 409


class FileRestorer:
    """Restores trees. `has_data_by_path` says whether each saved path now has its data."""

    def __init__(
        self,
        session: BackupSession,
        index: BackupIndex,
        request: BackupRequest,
        progress: RestoreProgress,
    ) -> None:
        self._session = session
        self._index = index
        self._request = request
        self._progress = progress
        self._data_root = Path(fetch_engine_data(session.client).data_root)
        self._claimed: set[str] = set()
        self.has_data_by_path: dict[str, bool] = {}

    def plan_trees(self, trees: Sequence[SavedTree]) -> list[RestoreItem]:
        """Return the volumes and host paths that `restore_trees` will write.

        Omits engine files and finished trees. A tree that is kept or fails is replaced by its
        nested trees.
        """
        items = []
        for tree in trees:
            with suppress(SampanError, OSError):  # `restore_trees` reports the failure
                if tree.engine_file or self._is_done(tree):
                    continue
                if self._should_restore(tree):
                    items.append(self._plan_tree(tree))
                    continue
            items += self.plan_trees(select_outermost(list(map(tree.narrow, tree.nested))))
        return items

    def _plan_tree(self, tree: SavedTree) -> RestoreItem:
        """Return the tree's plan item; an unused volume is reserved, unless `replace` is set."""
        is_empty_volume = bool(tree.volume) and not self._request.replace
        is_reserved = is_empty_volume and not self._is_in_use(self._locate(tree))
        return RestoreItem(make_item_name(tree), is_reserved)

    def _is_done(self, tree: SavedTree) -> bool:
        """Return whether an earlier attempt of this restore has put the tree in place."""
        return self._progress.is_done(make_item_name(tree), self._locate(tree))

    def restore_trees(self, trees: Sequence[SavedTree]) -> None:
        """Restore the trees that have no data here, or all trees with `replace`.

        Prints "Restored" or "Kept" for each. If a tree is kept or fails, its nested trees are
        tried. Updates `has_data_by_path`, and records failures as session problems under the tree's
        title.
        """
        session = self._session
        pending = []
        done = []
        with ExitStack() as claims:
            for tree in trees:
                with session.record_errors(tree.title):
                    if self._is_done(tree):
                        self._finish(tree, self._locate(tree))
                        done.append(tree)
                    elif self._should_restore(tree):
                        claims.enter_context(self.claim_paths([self._locate(tree)]))
                        pending.append(tree)
                    else:
                        send(text=f"Kept {tree.title}: it exists")
            with session.record_errors(*(tree.title for tree in pending)):
                staged_paths = self._fetch([(tree, self._locate(tree)) for tree in pending])
                for tree, staged in zip(pending, staged_paths, strict=True):
                    with session.record_errors(tree.title):
                        self._install(tree, staged)
        inner: list[SavedTree] = []
        for tree in trees:
            has_failed = tree.title in session.problems
            self.has_data_by_path[tree.path] = not (tree.error or has_failed)
            if has_failed or tree not in pending + done:
                inner += map(tree.narrow, tree.nested)
        if inner:
            self.restore_trees(select_outermost(inner))

    def list_pending_targets(self) -> list[Path]:
        """Return the target paths of the trees not yet restored. Raises as `_locate` does."""
        return [self._locate(tree) for tree in self._index.trees if not self._is_done(tree)]

    @contextmanager
    def claim_paths(self, targets: Sequence[Path]) -> Iterator[None]:
        """Hold exclusive access to the existing paths, so that no container can use them.

        Raises Conflict if one is in use. Adding what is missing replaces nothing, so it may happen
        while containers run.
        """
        paths = [str(target) for target in targets if os.path.lexists(target)]
        paths = [path for path in paths if not is_within(path, self._claimed)]
        if not paths:
            yield
            return
        try:
            response = self._session.client.post_raw("/backups/alone", body=paths)
        except EngineError as error:
            hint = "stop them first, or restore a copy with --as NAME"
            raise Conflict(
                format_error(error), hint=hint if error.status == _HTTP_CONFLICT else ""
            ) from error
        chunks = response.iter_chunks()  # keep a reference: dropping it closes the request
        with closing(response):
            next(chunks)
            self._claimed.update(paths)
            try:
                yield
            finally:
                self._claimed.difference_update(paths)

    def _should_restore(self, tree: SavedTree) -> bool:
        """Return whether the tree's target is missing, may be replaced or isn't worth keeping.

        Raises Conflict as `_should_keep` does.
        """
        target = self._locate(tree)
        if not target.exists() or self._can_replace(tree, target):
            return True
        return not self._should_keep(tree, target)

    def _can_replace(self, tree: SavedTree, target: Path) -> bool:
        """Return whether `replace` is set, the target is partly installed, or it is reserved."""
        is_unfinished = os.path.lexists(target / install.UNFINISHED_MARKER)
        return (
            self._request.replace
            or is_unfinished
            or self._progress.is_reserved(make_item_name(tree))
        )

    def _should_keep(self, tree: SavedTree, target: Path) -> bool:
        """Return whether the existing target is kept instead of restored.

        A target with data is kept. One without data is kept only if it has the saved counts, awaits
        no restore and isn't an unused empty directory. Raises Conflict if it has data but awaits a
        restore, or is a directory with under half of the saved data.
        """
        scan = scan_tree(
            str(target), tree.get_exclusions(target, install.list_internal_entries(target))
        )
        if self._progress.is_pending(make_item_name(tree)):
            if scan.has_data:
                raise Conflict("it has other data, and hasn't been restored yet: use --replace")
            return False
        if scan.has_data:
            has_under_half = (
                2 * scan.entries < tree.entries or 2 * scan.size_bytes < tree.size_bytes
            )
            if has_under_half and target.is_dir() and not tree.engine_file:
                raise Conflict("it has less than half of the backup's data: use --replace")
            return True
        if scan.entries == 1 and target.is_dir() and not self._is_in_use(target):
            return False  # an empty directory gets its owner and mode
        return (scan.entries, scan.size_bytes) == self._measure(tree)

    def _measure(self, tree: SavedTree) -> tuple[int, int]:
        """Return a saved tree's entries and bytes; restic counts them for a version 1 index."""
        if self._index.version > 1:
            return tree.entries, tree.size_bytes
        files = list_files(self._session.restic, tree, is_recursive=True)
        counted = [file for file in files if file.type in {"file", "dir"}]
        return len(counted), sum(file.size for file in counted)

    def _locate(self, tree: SavedTree) -> Path:
        """Return the tree's path on this host, with symlinks resolved.

        Raises Conflict for a volume that mounts another disk, and UnsafeSymlink.
        """
        if tree.engine_file:
            return (self._data_root / tree.engine_file).resolve()
        if not tree.volume:
            return resolve_saved_path(tree.path)
        volume_info = self._session.client.find(f"/volumes/{tree.volume}")
        volume = codec.convert(volume_info or {}, VolumeView)
        if find_bound_directory(volume.Options) != "":
            raise Conflict(f"volume {tree.volume} is a mount of another disk", hint="use --as NAME")
        return Path(
            volume.Mountpoint or self._data_root / "volumes" / tree.volume / DATA_DIRECTORY
        ).resolve()

    def _is_in_use(self, target: Path) -> bool:
        return bool(self._session.client.get("/backups/users", [("path", str(target))]))

    def _fetch(self, targets: Sequence[tuple[SavedTree, Path]]) -> list[Path]:
        """Fetch the trees to where no container can change them, and return their paths.

        Warns about trees that were incomplete or emptied, or whose disk isn't mounted.
        """
        for tree, target in targets:
            self._warn_if_incomplete(tree)
            disk = Path(tree.disk or "/")
            if target.is_relative_to(disk) and find_mount(disk).mount_point != str(disk.resolve()):
                send(warning=f"Warning: {tree.title} was on a disk at {disk}, which isn't mounted")
        engine = fetch_engine_data(self._session.client)
        writable = [
            source
            for source in list_mounted(engine, engine.users, writable_only=True)
            # A claim blocks its writers.
            if not any(is_within(path, [source]) for path in self._claimed)
        ]
        return fetch_trees(self._session, targets, writable)

    def _fetch_single(self, saved: SavedTree, target: Path) -> Path:
        """Fetch a single file or directory for `target`, and return its staged path.

        For an SQLite database, raises Conflict if the target has a log, and records a problem if
        the backup has one.
        """
        [staged] = self._fetch([(saved, target)])
        if sqlite_logs.is_database(staged):
            sqlite_logs.check_no_log(target)
            self._record_saved_log_problem(saved, staged, target)
        return staged

    def _record_saved_log_problem(self, saved: SavedTree, file: Path, target: Path) -> None:
        """Record a problem if the `file` for `target` is an SQLite database with a saved log."""
        session = self._session
        if not sqlite_logs.is_database(file):
            return
        if suffix := sqlite_logs.find_saved_log_suffix(session.restic, self._index, saved.path):
            session.problems[self._request.target] = (
                f"a part of this SQLite database is in {saved.path}{suffix}: "
                f"before you open it, restore that too, as {target}{suffix}"
            )

    def _warn_if_incomplete(self, tree: SavedTree) -> None:
        """Warn if the tree wasn't saved completely, or it or a nested source had been emptied."""
        outer = self._index.find_tree(tree.path) or tree
        if tree.error:
            send(warning=f"Warning: {outer.title} wasn't saved completely: {tree.error}")
        for part in (outer, *outer.nested):
            name = part.volume or part.path
            if name in self._index.emptied and (part is outer or tree.contains(part.path)):
                send(warning=f"Warning: {explain_emptied(name, self._index.emptied[name])}")

    def _prepare(self, tree: SavedTree, staged: Path) -> Path:
        """Create a fetched tree's volume and parent directories, and return its target path.

        For a version 1 index, first records the parents' attributes from `staged` in the index.
        """
        target = self._locate(tree)
        index = self._index
        if tree.volume:
            saved_volumes = [
                volume for volume in index.definitions.Volumes if volume.Name == tree.volume
            ]
            volumes = saved_volumes or [VolumeCreate(Name=tree.volume)]
            self._session.create_objects(EngineDefinitions(Volumes=volumes))
        elif index.version == 1:  # restic has restored the parents, unless the tree was cloned
            root = staged.parents[tree.stored.count("/") - 1]
            record_parents(index.parents, str(target.parent), root)
        create_parents(index.parents, str(target.parent))
        return target

    def _install(self, tree: SavedTree, staged: Path) -> None:
        """Move a fetched tree into place, keep the replaced content, and mark the tree done.

        Excluded files are carried over. A volume's previous content becomes a volume snapshot if
        possible. Raises Conflict if the target is in use or may not be replaced.
        """
        is_replaced = is_within(str(self._locate(tree)), self._claimed)
        is_replaced = is_replaced or self._progress.is_reserved(make_item_name(tree))
        target = self._prepare(tree, staged)
        # A new volume has its directory now.
        with self.claim_paths([target] if tree.volume else []):
            has_content = tree.volume and not install.is_empty_directory(target)
            if has_content and not is_replaced:
                raise install.make_overwrite_error(tree.title)
            if not tree.engine_file:
                self._progress.mark_staged(make_item_name(tree), staged)
            work_dir = self._session.work
            if has_content and target.name == DATA_DIRECTORY and not target.is_mount():
                install.preserve_excluded(tree, self._swap_volume(tree, staged, target), target)
            elif replaced := install.install_tree(
                work_dir, staged, target, replace=is_replaced or bool(tree.volume)
            ):
                install.preserve_excluded(tree, replaced, target)
                self._hide_and_report_replaced(replaced)
        self._finish(tree, target)

    def _finish(self, tree: SavedTree, target: Path) -> None:
        """Mark a tree as restored and report it; record problems for stale mounts of it."""
        if not tree.engine_file:
            self._progress.mark_done(tree, target)
        is_copy = tree.engine_file and str(target) != tree.path
        send(text=f"Restored {tree.title} as {target}" if is_copy else f"Restored {tree.title}")
        self._record_stale_mounts(target)

    def _record_stale_mounts(self, target: Path) -> None:
        """Record a problem for each running container that still mounts the replaced data."""
        for stale in list_stale_mounts(fetch_engine_data(self._session.client), [str(target)]):
            self._session.problems[f"container {stale.container}"] = f"{stale.reason}: restart it"

    def _hide_and_report_replaced(self, replaced: Path) -> None:
        """Move replaced content out of containers' reach if possible, and report its location."""
        replaced = install.hide_replaced(self._session, replaced, self._list_mounted())
        send(text=f"Kept its previous content as {replaced}")

    def _list_mounted(self, *, is_written: bool = False) -> list[str]:
        """Return the paths mounted here or in the backup; with `is_written`, only writable ones."""
        engine = fetch_engine_data(self._session.client)
        paths = list_mounted(engine, engine.users, writable_only=is_written)
        for container in self._index.definitions.Containers:
            mounts = [mount for mount in container.Mounts if mount.RW or not is_written]
            trees = [self._index.find_tree(mount.Source) for mount in mounts if mount.Source]
            paths += [tree.path for tree in trees if tree]
        return paths

    def _swap_volume(self, tree: SavedTree, staged: Path, target: Path) -> Path:
        """Swap fetched files into a volume, and keep the previous data as a volume snapshot.

        Prints the snapshot's name, and returns the path of its data.
        """
        snapshots = VolumeSnapshots(LocalVolume(tree.volume, "local", target, 0))
        name = make_replaced_name()
        draft = staged.with_name(name)
        draft.mkdir(0o700)
        staged.rename(draft / DATA_DIRECTORY)
        snapshots.add(name, draft)
        directory = snapshots.get(name).directory
        snapshots.exchange(directory)
        send(text=f"Kept the previous content of {tree.title} as its snapshot {name}")
        return directory / DATA_DIRECTORY

    def restore_target(self) -> None:
        """Restore the requested volume, file or directory.

        The request's `rename` is another volume's name, or a host path if it starts with "/".
        Raises NotFound and Conflict.
        """
        request = self._request
        saved = find_target(self._session.restic, self._index, request.target)
        tree = replace(saved.tree, volume=request.rename) if request.rename else saved.tree
        try:
            if request.rename.startswith("/"):
                self._restore_to_path(saved)
            elif saved.parts:
                self._restore_part(tree, saved)
            else:
                self._restore_tree(tree, saved.tree, request.rename or request.target)
        except NotInBackup:
            raise NotInBackup(request.target) from None

    def _restore_tree(self, tree: SavedTree, saved: SavedTree, name: str) -> None:
        """Restore the `saved` tree to the location of `tree`; `name` is used in errors.

        If an earlier attempt restored it, only reports it. Raises Conflict if the target is in use,
        or has data that may not be replaced.
        """
        target = self._locate(tree)
        if self._is_done(tree):
            self._record_saved_log_problem(saved, target, target)
            self._finish(tree, target)
        else:
            has_data = os.path.lexists(target) and scan_tree(str(target)).has_data
            if has_data and not self._can_replace(tree, target):
                raise install.make_overwrite_error(name)
            with self.claim_paths([target]):
                self._progress.plan([self._plan_tree(tree)])
                self._install(tree, self._fetch_single(saved, target))

    def _restore_to_path(self, saved: SavedTarget) -> None:
        """Restore to the path of `--as`, or into it if it is a directory, as `cp` does.

        A saved directory's content goes straight into an empty directory, or into a copy of it from
        an earlier restore. Raises Conflict if `--replace` could mean either path.
        """
        part = saved.narrow()
        name = saved.parts[-1] if saved.parts else part.volume or Path(part.path).name
        requested = resolve_user_path(self._request.rename, self._list_mounted(is_written=True))
        has_slash = self._request.rename.endswith("/")
        copies = RestoredPaths(self._data_root)
        if self._progress.resumed:  # the earlier attempt may have created or filled the directory
            [target] = map(Path, self._progress.resumed)
        elif not requested.is_dir():
            target = requested / name if has_slash else requested
        elif not self._is_saved_directory(part):
            target = requested / name
        elif self._is_effectively_empty(requested) or copies.is_copy(requested, part.path):
            target = requested
        else:
            target = requested / name
            if self._request.replace and not has_slash and not os.path.lexists(target):
                raise Conflict(
                    f"{requested} has other content: --replace could mean {requested} or {target}",
                    hint=f"to replace {requested}, move it away first; "
                    f"for {target}, use --as {requested}/",
                )
        tree = replace(part, path=str(target), volume="", engine_file="")
        self._restore_tree(tree, part, str(target))
        if target == requested and target.is_dir():
            copies.add(target, part.path)

    def _is_effectively_empty(self, directory: Path) -> bool:
        """Return whether the path is a directory with only internal entries, like `lost+found`."""
        internal = install.list_internal_entries(directory)
        return directory.is_dir() and all(str(entry) in internal for entry in directory.iterdir())

    def _is_saved_directory(self, tree: SavedTree) -> bool:
        files = list_files(self._session.restic, tree)
        return any(not file.path and file.type == "dir" for file in files)

    def _restore_part(self, tree: SavedTree, saved: SavedTarget) -> None:
        """Restore a file or directory in `tree`, together with its missing parent directories.

        Marks it done, reports it, and records problems for stale mounts. Warns if the `--as` volume
        name looks like a file name.
        """
        request = self._request
        *directories, name = saved.parts
        target = resolve_saved_path(str(self._locate(tree).joinpath(*directories))) / name
        top = target
        if self._progress.is_done(make_item_name(tree, saved.parts), target):
            self._record_saved_log_problem(saved.narrow(), target, target)
        else:
            top = self._install_part(tree, saved, target)
        self._progress.mark_done(tree, target, saved.parts)
        send(text=f"Restored {'/'.join(saved.parts)} in {tree.title}")
        self._record_stale_mounts(top)
        if request.rename and "." in request.rename:
            send(warning=f"To get a file instead of a volume, write --as ./{request.rename}")

    def _install_part(self, tree: SavedTree, saved: SavedTarget, target: Path) -> Path:
        """Fetch a file or directory and move it to `target`; return the topmost new path.

        Keeps the replaced content, and carries over its excluded files. Raises Conflict if the
        target is in use, or exists without `replace`.
        """
        request = self._request
        name = make_item_name(tree, saved.parts)
        if os.path.lexists(target) and not request.replace:
            raise install.make_overwrite_error(request.rename or request.target)
        with self.claim_paths([target]):
            is_replaced = is_within(str(target), self._claimed)
            self._progress.plan([RestoreItem(name)])
            staged = self._fetch_single(saved.narrow(), target)
            fetched = staged.parents[len(saved.parts) - 1]
            root = self._prepare(tree, fetched)
            parts = install.shorten_to_missing(root, saved.parts)
            source = fetched.joinpath(*parts)
            self._progress.mark_staged(name, staged)
            work_dir = self._session.work
            if replaced := install.install_tree(
                work_dir, source, root.joinpath(*parts), replace=is_replaced
            ):
                install.preserve_excluded(
                    tree, replaced, root.joinpath(*parts), "/".join(["", *parts])
                )
                self._hide_and_report_replaced(replaced)
        return root.joinpath(*parts)
