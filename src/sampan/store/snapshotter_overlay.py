"""The overlay snapshotter: one directory a layer, joined by the kernel's overlayfs.

    <root>/<name>/fs     the layer's files: whiteouts are character devices 0/0
    <root>/<name>/work   overlay's scratch directory; active snapshots only
    <root>/empty         lowest layer of snapshots that have nothing below

Names are short random words: they make up the options of a mount. The database says which
directory belongs to which snapshot and who is its parent; a directory that no row names is garbage
and goes at start. A row is committed only after the directory's file system was synced (syncfs),
so neither `kill -9` nor a power cut leaves a layer that looks whole and isn't. Active snapshots
aren't synced: they hold what a container writes, at its own risk. One whose directory a power cut
took is made anew at start, empty. A volatile mount goes further, see Documentation/filesystems/
overlayfs.rst: the kernel marks the scratch directory, and refuses to mount it again as long as the
mark is there. It means "there may have been a crash"; who mounts again knows better.

Layers are independent of each other on disk because overlay's index, metacopy and redirect_dir
features are off: with them a layer would refer to inodes or paths of the one below.
"""

import logging
import os
import secrets
import sqlite3
import stat
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from sampan.lib import gotime
from sampan.lib.log import fields
from sampan.linux.idmap import IdMap
from sampan.linux.mounts import Mount, overlay
from sampan.linux.sync import syncfs
from sampan.oci.digest import ChainId
from sampan.store.metadata import Database
from sampan.store.overlay_trial import UnfitFolder, end_trial, try_overlay
from sampan.store.removal import remove_tree
from sampan.store.snapshots import (
    ShiftedView,
    Snapshot,
    SnapshotExists,
    SnapshotHasChildren,
    SnapshotKey,
    SnapshotNotFound,
    Stage,
    StagedLayer,
    Usage,
    check_depth,
)

log = logging.getLogger(__name__)

OPTIONS = ("index=off", "metacopy=off", "redirect_dir=off")
_EMPTY = "empty"
_DEAD = "dead-"
_MARK = "work/incompat/volatile"
_CHAIN = (
    "WITH RECURSIVE chain(depth, key) AS (SELECT 0, ?1 UNION ALL"
    " SELECT depth + 1, snapshots.parent FROM chain JOIN snapshots USING (key)"
    " WHERE snapshots.parent IS NOT NULL)"
    " SELECT snapshots.* FROM chain JOIN snapshots USING (key) ORDER BY depth"
)


class OverlaySnapshotter:
    """See snapshots.Snapshotter. Owner of `root` and of the table `snapshots`."""

    def __init__(self, root: Path, database: Database) -> None:
        self._root = root
        self._database = database
        root.mkdir(parents=True, exist_ok=True, mode=0o700)
        (root / _EMPTY).mkdir(exist_ok=True, mode=0o755)
        self._stages: set[str] = set()
        self._unfit: UnfitFolder | None = None
        self._view: ShiftedView | None = None

    @property
    def root(self) -> Path:
        return self._root

    def show(self, view: ShiftedView | None) -> None:
        """From now on mounts can be `shifted`. Raises UnfitFolder where overlay can't use it."""
        if view is not None:
            try_overlay(self._root, OPTIONS, seen_at=view.root, owner=view.ids.root)
        self._view = view

    @property
    def shifted_ids(self) -> IdMap | None:
        return self._view.ids if self._view else None

    def check(self) -> None:
        """At start: see whether layers can be here at all. Whoever wants to add one is told."""
        with self._database.reading() as cursor:
            if cursor.execute("SELECT 1 FROM snapshots LIMIT 1").fetchone():
                return
        try:
            try_overlay(self._root, OPTIONS)
        except UnfitFolder as refusal:
            log.warning(fields("snapshots.unfit", reason=refusal.message, hint=refusal.hint))
            self._unfit = refusal

    def clean(self) -> None:
        """At start, before anything else: directories are what the rows name, no more, no less."""
        with self._database.reading() as cursor:
            rows: list[Row] = cursor.execute("SELECT * FROM snapshots").fetchall()
        known = {row[3] for row in rows} | {_EMPTY} | self._stages
        for name in set(os.listdir(self._root)) - known:  # noqa: PTH208 - thousands, too
            end_trial(self._root / name)
            remove_tree(self._root / name)
        for key, parent, committed, directory, *_ in rows:
            if not committed and not os.path.isdir(f"{self._root}/{directory}/work"):  # noqa: PTH112 - thousands
                log.warning(fields("snapshot.remade", key=key))
                with suppress(OSError):  # a full disk: this one can't be mounted, all others can
                    self._remake(directory, parent)

    def _remake(self, directory: str, parent: str | None) -> None:
        """`work` is made last: where it is, all is."""
        path = self._fs(directory)
        path.mkdir(parents=True, exist_ok=True)
        path.chmod(0o755)
        if parent is not None:
            _copy_root_attributes(self.upper(parent), path)
        (self._root / directory / "work").mkdir(mode=0o700)

    # --- layers -----------------------------------------------------------------------------

    def stage(self) -> Stage:
        if self._unfit:
            raise self._unfit
        name = secrets.token_hex(4)
        self._stages.add(name)
        path = self._root / name / "fs"
        path.mkdir(parents=True)
        path.chmod(0o755)
        return Stage(SnapshotKey(name), path)

    def drop_stage(self, stage: Stage) -> None:
        if stage.key in self._stages:
            self._stages.discard(stage.key)
            self._discard(stage.key)

    def commit_stage(
        self, stage: Stage, name: ChainId, parent: ChainId | None, usage: Usage | None = None
    ) -> None:
        self.commit_stages([StagedLayer(stage, name, parent, usage)])

    def commit_stages(self, layers: Sequence[StagedLayer]) -> None:
        if not layers:
            return
        used = [layer.usage or measure(layer.stage.path) for layer in layers]
        self._sync()
        unused = []
        with self._database.transaction() as cursor:
            for layer, usage in zip(layers, used, strict=True):
                if _row(cursor, layer.name) is not None:
                    unused.append(layer.stage)
                    continue
                if layer.parent is not None and _row(cursor, layer.parent) is None:
                    raise SnapshotNotFound(layer.parent)
                _insert(cursor, layer.name, layer.parent, layer.stage.key, committed=usage)
        for stage in unused:
            self.drop_stage(stage)
        self._stages.difference_update(layer.stage.key for layer in layers)

    def prepare(self, key: SnapshotKey, parent: ChainId | None) -> None:
        self.prepare_all({key: parent})

    def prepare_all(self, parents: Mapping[SnapshotKey, ChainId | None]) -> None:
        models = {parent: self.upper(parent) for parent in {*parents.values()} if parent}
        stages: dict[SnapshotKey, Stage] = {}
        try:
            for key, parent in parents.items():
                stage = stages[key] = self.stage()
                if parent is not None:
                    _copy_root_attributes(models[parent], stage.path)
                (self._root / stage.key / "work").mkdir(mode=0o700)
            # nobody misses it after a power cut: whoever names it in a record commits that later
            with self._database.transaction(durable=False) as cursor:
                for key, parent in parents.items():
                    _insert_active(cursor, key, parent, stages[key])
        except BaseException:
            for stage in stages.values():
                self.drop_stage(stage)
            raise
        self._stages.difference_update(stage.key for stage in stages.values())

    def commit(self, key: SnapshotKey, name: ChainId) -> None:
        """The snapshot must not be mounted, and nothing may write to it any more."""
        directory = self._directory(key)
        with suppress(FileNotFoundError):  # when done again after a crash in between
            remove_tree(self._root / directory / "work")
        usage = measure(self._root / directory / "fs")
        self._sync()
        with self._database.transaction() as cursor:
            exists = _row(cursor, name) is not None
            if exists:
                cursor.execute("DELETE FROM snapshots WHERE key = ?", (key,))
            else:
                cursor.execute(
                    "UPDATE snapshots SET key = ?, committed = 1, size_bytes = ?, inodes = ?,"
                    " created_ns = ? WHERE key = ?",
                    (name, usage.size_bytes, usage.inodes, gotime.now_ns(), key),
                )
        if exists:
            self._discard(directory)

    def remove(self, key: str) -> None:
        with self._database.reading() as cursor:
            row = _row(cursor, key)
        if row is None:
            return
        statement = "DELETE FROM snapshots WHERE key = ? AND directory = ?"  # it may be a new one
        try:
            # an active one that a power cut brings back is empty, and removed again at the start
            with self._database.transaction(durable=bool(row[2])) as cursor:
                cursor.execute(statement, (key, row[3]))
        except sqlite3.IntegrityError as error:
            raise SnapshotHasChildren(key) from error
        self._discard(row[3])

    def unlink(self, keys: Iterable[str]) -> dict[str, Path]:
        directories: dict[str, str] = {}
        with self._database.transaction() as cursor:
            for key in keys:
                row = _row(cursor, key)
                if row is not None:
                    with suppress(sqlite3.IntegrityError):
                        cursor.execute("DELETE FROM snapshots WHERE key = ?", (key,))
                        directories[key] = row[3]
        aside = {key: self._set_aside(directory) for key, directory in directories.items()}
        return {key: path for key, path in aside.items() if path is not None}

    # --- looking ----------------------------------------------------------------------------

    def mounts(self, key: str, *, volatile: bool = False, shifted: bool = False) -> list[Mount]:
        chain = self._chain(key)
        check_depth(len(chain))
        _, _, committed, directory, *_ = chain[0]
        view = self._view if shifted else None
        root, owner = (view.root, view.ids.root) if view else (self._root, None)
        lowers = [root / row[3] / "fs" for row in chain]
        if committed:
            # overlay without an upper directory wants two lower ones
            return [overlay([*lowers, root / _EMPTY], options=(*OPTIONS, "ro"), owner=owner)]
        below = lowers[1:] or [root / _EMPTY]
        with suppress(FileNotFoundError):
            remove_tree(self._root / directory / "work" / _MARK)
        options = (*OPTIONS, "volatile") if volatile else OPTIONS
        work = root / directory / "work"
        return [overlay(below, upper=lowers[0], work=work, options=options, owner=owner)]

    def upper(self, key: str) -> Path:
        return self._fs(self._directory(key))

    def lowers(self, key: str) -> list[Path]:
        return [self._fs(row[3]) for row in self._chain(key)[1:]]

    def exists(self, key: str) -> bool:
        with self._database.reading() as cursor:
            return _row(cursor, key) is not None

    def get(self, key: str) -> Snapshot:
        with self._database.reading() as cursor:
            row = _row(cursor, key)
        if row is None:
            raise SnapshotNotFound(key)
        return _snapshot(row)

    def parent(self, key: str) -> SnapshotKey | None:
        return self.get(key).parent

    def usage(self, key: str) -> Usage:
        """Recorded for committed snapshots, measured for active ones."""
        found = self.get(key)
        return found.usage if found.committed else measure(self.upper(key))

    def chain_usage(self, key: str) -> Usage:
        """Of a committed snapshot with all below it."""
        rows = self._chain(key)
        return Usage(sum(row[4] for row in rows), sum(row[5] for row in rows))

    def walk(self) -> Iterator[Snapshot]:
        with self._database.reading() as cursor:
            rows = cursor.execute("SELECT * FROM snapshots ORDER BY created_ns").fetchall()
        yield from map(_snapshot, rows)

    # --- inside -----------------------------------------------------------------------------

    def _fs(self, directory: str) -> Path:
        return self._root / directory / "fs"

    def _directory(self, key: str) -> str:
        with self._database.reading() as cursor:
            row = _row(cursor, key)
        if row is None:
            raise SnapshotNotFound(key)
        return row[3]

    def _chain(self, key: str) -> "list[Row]":
        """The snapshot and what is below it, uppermost first."""
        with self._database.reading() as cursor:
            found: list[Row] = cursor.execute(_CHAIN, (key,)).fetchall()
        missing = found[-1][1] if found else key
        if missing is not None:
            raise SnapshotNotFound(missing)
        return found

    def _discard(self, directory: str) -> None:
        doomed = self._set_aside(directory)
        if doomed is not None:
            with suppress(OSError):
                remove_tree(doomed)

    def _set_aside(self, directory: str) -> Path | None:
        """Out of sight at once; what can't be removed afterwards goes at the next start."""
        doomed = self._root / (_DEAD + secrets.token_hex(4))
        with suppress(FileNotFoundError):
            (self._root / directory).rename(doomed)
            return doomed
        return None

    def _sync(self) -> None:
        descriptor = os.open(self._root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            syncfs(descriptor)
        finally:
            os.close(descriptor)


# key, parent, committed, directory, size_bytes, inodes, created_ns
Row = tuple[str, str | None, int, str, int, int, int]


def _row(cursor: sqlite3.Cursor, key: str) -> Row | None:
    row: Row | None = cursor.execute("SELECT * FROM snapshots WHERE key = ?", (key,)).fetchone()
    return row


def _insert(
    cursor: sqlite3.Cursor,
    key: str,
    parent: str | None,
    directory: str,
    *,
    committed: Usage | None = None,
) -> None:
    usage = committed or Usage(0, 0)
    cursor.execute(
        "INSERT INTO snapshots VALUES (?, ?, ?, ?, ?, ?, ?)",
        (
            key,
            parent,
            committed is not None,
            directory,
            usage.size_bytes,
            usage.inodes,
            gotime.now_ns(),
        ),
    )


def _insert_active(
    cursor: sqlite3.Cursor, key: SnapshotKey, parent: ChainId | None, stage: Stage
) -> None:
    if _row(cursor, key) is not None:
        raise SnapshotExists(key)
    if parent is not None and _row(cursor, parent) is None:
        raise SnapshotNotFound(parent)
    _insert(cursor, key, parent, stage.key)


def _snapshot(row: Row) -> Snapshot:
    key, parent, committed, _, size_bytes, inodes, created_ns = row
    return Snapshot(
        SnapshotKey(key),
        None if parent is None else SnapshotKey(parent),
        bool(committed),
        created_ns,
        Usage(size_bytes, inodes),
    )


def _copy_root_attributes(source: Path, target: Path) -> None:
    """The uppermost layer's root directory is the one that a container sees as "/"."""
    found = source.stat()
    os.chown(target, found.st_uid, found.st_gid)
    target.chmod(stat.S_IMODE(found.st_mode))


def measure(path: Path) -> Usage:
    """Walk a layer. What vanishes meanwhile, or is nested beyond PATH_MAX, doesn't count."""
    total = count = 0
    seen: set[int] = set()
    pending = [os.fspath(path)]
    while pending:
        with suppress(OSError), os.scandir(pending.pop()) as entries:
            for entry in entries:
                with suppress(OSError):
                    found = entry.stat(follow_symlinks=False)
                    count += 1
                    if stat.S_ISDIR(found.st_mode):
                        pending.append(entry.path)
                    elif found.st_nlink == 1 or found.st_ino not in seen:
                        seen.add(found.st_ino)
                        total += found.st_size if stat.S_ISREG(found.st_mode) else 0
    return Usage(total, count)
