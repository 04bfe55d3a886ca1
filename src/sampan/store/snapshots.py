"""Snapshots: the layers of images (committed) and of containers and build steps (active).

    stage ---commit_stages---> committed (named by chain id, immutable, may have children)
    prepare -> active ---commit---> committed

    <root>/<name>/fs     the layer's files: whiteouts are character devices 0/0
    <root>/<name>/work   overlay's scratch directory; active snapshots only
    <root>/empty         lowest layer of snapshots that have nothing below

Directory names are short and random, because they appear in mount options. The database maps
snapshots to directories, and startup deletes any directory without a row. A layer's row is
committed after syncfs, so a crash cannot leave an incomplete layer that looks valid. Active
snapshots are not synced; one lost in a power failure is recreated empty at startup. After a
volatile mount, the kernel rejects the work directory until its marker is removed (overlayfs.rst).

Layers are independent on disk, because overlay's index, metacopy and redirect_dir are off.
Unreferenced committed snapshots are garbage (gc.py); active snapshots belong to their creator.
"""

import logging
import os
import secrets
import sqlite3
import stat
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.errors import Conflict
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.linux.idmap import IdMap
from sampan.linux.mounts import KernelMount, describe_overlay
from sampan.linux.privileges import read_privileges
from sampan.linux.sync import BackgroundSync, sync_file_system
from sampan.oci.digest import ChainId
from sampan.store.metadata import Database
from sampan.store.overlay_probe import OverlayUnsupported, probe_overlay, unmount_stale_probe
from sampan.store.removal import remove_tree
from sampan.store.snapshot_rows import (
    Row,
    Snapshot,
    SnapshotExists,
    SnapshotKey,
    SnapshotNotFound,
    SnapshotRows,
    Usage,
    find_row,
    insert_active,
    insert_row,
    measure_usage,
)

__all__ = ["Snapshot", "SnapshotExists", "SnapshotKey", "SnapshotNotFound", "Usage"]

MAX_LAYERS = 500  # OVL_MAX_STACK of fs/overlayfs/params.h
log = logging.getLogger(__name__)

OVERLAY_OPTIONS = read_privileges().overlay_options
_SYNC_EVERY_BYTES = 200 << 20  # for smaller images it costs more than it saves
_EMPTY_DIR = "empty"
_DELETED_PREFIX = "dead-"
_VOLATILE_MARKER = "work/incompat/volatile"


class LayerStage(Struct, frozen=True):
    """A staging directory to extract a layer into; it is not a snapshot yet."""

    key: SnapshotKey
    path: Path


class StagedLayer(Struct, frozen=True):
    """A filled stage with its chain ID and parent. A known `usage` avoids a tree walk."""

    stage: LayerStage
    name: ChainId
    parent: ChainId | None
    usage: Usage | None = None


class ShiftedView(Struct, frozen=True):
    """A second mount of all snapshots, with the owners of a user namespace."""

    root: Path
    ids: IdMap


def check_depth(layers: int) -> None:
    """Raise Conflict for a stack that the kernel can't mount."""
    if layers > MAX_LAYERS:
        raise Conflict("max depth exceeded", hint=f"the kernel mounts {MAX_LAYERS} layers at most")


class Snapshotter(SnapshotRows):
    """Owns `root` and the table `snapshots`. Thread-safe; methods block on the disk."""

    def __init__(self, root: Path, database: Database) -> None:
        super().__init__(root, database)
        root.mkdir(parents=True, exist_ok=True, mode=0o700)
        (root / _EMPTY_DIR).mkdir(exist_ok=True, mode=0o755)
        self._stages: set[str] = set()
        self._overlay_error: OverlayUnsupported | None = None
        self._view: ShiftedView | None = None
        self.early_sync = BackgroundSync(root, _SYNC_EVERY_BYTES)  # shortens the sync of a commit

    def set_shifted_view(self, view: ShiftedView | None) -> None:
        """Use `view` for shifted mounts. Raises OverlayUnsupported if overlay can't use it."""
        if view is not None:
            probe_overlay(self._root, OVERLAY_OPTIONS, shifted_root=view.root, owner=view.ids.root)
        self._view = view

    @property
    def shifted_ids(self) -> IdMap | None:
        """Return the user namespace's id map by which layers are shifted, or None."""
        return self._view.ids if self._view else None

    def check_overlay(self) -> None:
        """Probe overlay support if the store is empty.

        A failure is logged, and raised by later calls of `create_stage`.
        """
        if self._database.query("SELECT 1 FROM snapshots LIMIT 1"):
            return
        try:
            probe_overlay(self._root, OVERLAY_OPTIONS)
        except OverlayUnsupported as error:
            log.warning(fields("snapshots.unfit", reason=error.message, hint=error.hint))
            self._overlay_error = error

    def recover(self) -> None:
        """At startup, delete orphaned directories and recreate lost active snapshots, empty.

        Each recreation logs a warning, and its failure is ignored.
        """
        rows: list[Row] = self._database.query("SELECT * FROM snapshots")
        in_use = {row[3] for row in rows} | {_EMPTY_DIR} | self._stages
        for name in set(os.listdir(self._root)) - in_use:  # noqa: PTH208 - faster for thousands
            unmount_stale_probe(self._root / name)
            remove_tree(self._root / name)
        for key, parent, committed, directory, *_ in rows:
            if not committed and not os.path.isdir(f"{self._root}/{directory}/work"):  # noqa: PTH112 - thousands
                log.warning(fields("snapshot.remade", key=key))
                with suppress(OSError):  # on a full disk, only this snapshot is unmountable
                    self._recreate_active(directory, parent)

    def _recreate_active(self, directory: str, parent: str | None) -> None:
        """Recreate an active snapshot's directories; `work` comes last and marks completion."""
        path = self._locate_files(directory)
        path.mkdir(parents=True, exist_ok=True)
        path.chmod(0o755)
        if parent is not None:
            _copy_root_attributes(self.get_upper_dir(parent), path)
        (self._root / directory / "work").mkdir(mode=0o700)

    # --- layers -----------------------------------------------------------------------------

    def create_stage(self) -> LayerStage:
        """Create an empty staging directory for a layer.

        Raises OverlayUnsupported if `check_overlay` failed.
        """
        if self._overlay_error:
            raise self._overlay_error
        name = secrets.token_hex(4)
        self._stages.add(name)
        path = self._root / name / "fs"
        path.mkdir(parents=True)
        path.chmod(0o755)
        return LayerStage(SnapshotKey(name), path)

    def drop_stage(self, stage: LayerStage) -> None:
        """Delete a stage; do nothing if it was already committed or dropped."""
        if stage.key in self._stages:
            self._stages.discard(stage.key)
            self._delete_directory(stage.key)

    def commit_stage(
        self, stage: LayerStage, name: ChainId, parent: ChainId | None, usage: Usage | None = None
    ) -> None:
        """Turn one stage into the layer `name`, durably; drop the stage if that layer exists.

        Raises SnapshotNotFound for a missing parent.
        """
        self.commit_stages([StagedLayer(stage, name, parent, usage)])

    def commit_stages(self, layers: Sequence[StagedLayer]) -> None:
        """Turn stages into layers, all or none, durably; drop those whose layer exists.

        Parents must precede their children. Raises SnapshotNotFound for a missing parent.
        """
        if not layers:
            return
        usages = [layer.usage or measure_usage(layer.stage.path) for layer in layers]
        # Sync the files before the rows, so that a committed layer is always complete.
        self._sync()
        duplicates = []
        with self._database.transaction() as cursor:
            for layer, usage in zip(layers, usages, strict=True):
                if find_row(cursor, layer.name) is not None:
                    duplicates.append(layer.stage)
                    continue
                if layer.parent is not None and find_row(cursor, layer.parent) is None:
                    raise SnapshotNotFound(layer.parent)
                insert_row(cursor, layer.name, layer.parent, layer.stage.key, committed_usage=usage)
        for stage in duplicates:
            self.drop_stage(stage)
        self._stages.difference_update(layer.stage.key for layer in layers)

    def prepare(self, key: SnapshotKey, parent: ChainId | None) -> None:
        """Create the writable snapshot `key` on top of the layers `parent`; see `prepare_all`."""
        self.prepare_all({key: parent})

    def prepare_all(self, parents: Mapping[SnapshotKey, ChainId | None]) -> None:
        """Make active snapshots, all or none, without a sync.

        Each root directory gets the owner and mode of its parent's. Raises SnapshotExists,
        SnapshotNotFound, OverlayUnsupported.
        """
        parent_dirs = {
            parent: self.get_upper_dir(parent) for parent in {*parents.values()} if parent
        }
        stages: dict[SnapshotKey, LayerStage] = {}
        try:
            for key, parent in parents.items():
                stage = stages[key] = self.create_stage()
                if parent is not None:
                    _copy_root_attributes(parent_dirs[parent], stage.path)
                (self._root / stage.key / "work").mkdir(mode=0o700)
            # No sync is needed: the later commit of the record that uses the snapshot covers it.
            with self._database.transaction(durable=False) as cursor:
                for key, parent in parents.items():
                    insert_active(cursor, key, parent, stages[key].key)
        except BaseException:
            for stage in stages.values():
                self.drop_stage(stage)
            raise
        self._stages.difference_update(stage.key for stage in stages.values())

    def commit(self, key: SnapshotKey, name: ChainId, usage: Usage | None = None) -> None:
        """Turn an unmounted active snapshot into a layer; delete it if `name` exists already.

        Syncs the file system first, and measures the layer unless `usage` is given. Raises
        SnapshotNotFound.
        """
        directory = self._get_directory(key)
        with suppress(FileNotFoundError):  # already removed if this is a retry after a crash
            remove_tree(self._root / directory / "work")
        usage = usage or measure_usage(self._root / directory / "fs")
        self._sync()
        with self._database.transaction() as cursor:
            exists = find_row(cursor, name) is not None
            if exists:
                cursor.execute("DELETE FROM snapshots WHERE key = ?", (key,))
            else:
                cursor.execute(
                    "UPDATE snapshots SET key = ?, committed = 1, size_bytes = ?, inodes = ?,"
                    " created_ns = ? WHERE key = ?",
                    (name, usage.size_bytes, usage.inodes, gotime.now_ns(), key),
                )
        if exists:
            self._delete_directory(directory)

    def remove(self, key: str) -> None:
        """Delete a snapshot and its files. Idempotent. Raises Conflict if it has children."""
        row = self._find_row(key)
        if row is None:
            return
        statement = "DELETE FROM snapshots WHERE key = ? AND directory = ?"  # key may be reused
        try:
            # An active snapshot whose row reappears after a power failure is removed at startup.
            with self._database.transaction(durable=bool(row[2])) as cursor:
                cursor.execute(statement, (key, row[3]))
        except sqlite3.IntegrityError as error:
            raise Conflict(f"snapshot {key} has dependent snapshots") from error
        # Delete the files last: startup removes a directory that has no row.
        self._delete_directory(row[3])

    def unlink(self, keys: Iterable[str]) -> dict[str, Path]:
        """Delete the rows of childless snapshots; return their renamed directories, by key.

        The caller deletes the directories. Unknown keys and snapshots with children are skipped, so
        pass children first.
        """
        directories: dict[str, str] = {}
        with self._database.transaction() as cursor:
            for key in keys:
                row = find_row(cursor, key)
                if row is not None:
                    with suppress(sqlite3.IntegrityError):
                        cursor.execute("DELETE FROM snapshots WHERE key = ?", (key,))
                        directories[key] = row[3]
                        self._allocated_bytes.pop(key, None)
        renamed = {
            key: self._rename_for_deletion(directory) for key, directory in directories.items()
        }
        return {key: path for key, path in renamed.items() if path is not None}

    # --- mounting ---------------------------------------------------------------------------

    def mounts(
        self, key: str, *, volatile: bool = False, shifted: bool = False
    ) -> list[KernelMount]:
        """Return the mounts of a snapshot, read-only if it is committed.

        Removes the marker of an earlier volatile mount, so use the result immediately and only
        once. `volatile` disables syncs, and `shifted` uses the ID-mapped `ShiftedView`. Raises
        SnapshotNotFound, and Conflict if there are too many layers.
        """
        chain = self._read_chain(key)
        check_depth(len(chain))
        _, _, committed, directory, *_ = chain[0]
        view = self._view if shifted else None
        root, owner = (view.root, view.ids.root) if view else (self._root, None)
        lowers = [root / row[3] / "fs" for row in chain]
        if committed:
            # overlay without an upper directory requires two lower directories
            return [
                describe_overlay(
                    [*lowers, root / _EMPTY_DIR], options=(*OVERLAY_OPTIONS, "ro"), owner=owner
                )
            ]
        lower_dirs = lowers[1:] or [root / _EMPTY_DIR]
        with suppress(FileNotFoundError):
            remove_tree(self._root / directory / "work" / _VOLATILE_MARKER)
        options = (*OVERLAY_OPTIONS, "volatile") if volatile else OVERLAY_OPTIONS
        work = root / directory / "work"
        return [
            describe_overlay(lower_dirs, upper=lowers[0], work=work, options=options, owner=owner)
        ]

    # --- internals --------------------------------------------------------------------------

    def _delete_directory(self, directory: str) -> None:
        """Move a snapshot's directory aside and delete it, ignoring errors of the deletion."""
        renamed = self._rename_for_deletion(directory)
        if renamed is not None:
            with suppress(OSError):
                remove_tree(renamed)

    def _rename_for_deletion(self, directory: str) -> Path | None:
        """Rename a directory for deletion and return its new path; None if it is missing.

        If the deletion fails, the next startup deletes the directory.
        """
        renamed = self._root / (_DELETED_PREFIX + secrets.token_hex(4))
        with suppress(FileNotFoundError):
            (self._root / directory).rename(renamed)
            return renamed
        return None

    def _sync(self) -> None:
        """Flush the file system that holds the snapshots to disk."""
        self.early_sync.wait()
        sync_file_system(self._root)


def _copy_root_attributes(source: Path, target: Path) -> None:
    """Copy a directory's owner and mode: the uppermost layer's are those of a container's "/"."""
    source_stat = source.stat()
    os.chown(target, source_stat.st_uid, source_stat.st_gid)
    target.chmod(stat.S_IMODE(source_stat.st_mode))
