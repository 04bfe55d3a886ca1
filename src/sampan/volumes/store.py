"""The volumes of one daemon.

On disk::

    <root>/<name>/_data        what containers see
    <root>/<name>/_snapshots   see snapshots.py
    <root>/.removed/<name>     a volume that is being removed, or created from a draft
    <root>/.removed/.<random>  a draft
    <root>/.trash/             see engine/trash/store.py
    documents of kind "volume" name, driver, options, labels, time of creation, owner

The directory is made before the document is committed and removed after it is gone, so a volume
that is listed always has its data. Removal renames it first, so that a crash never leaks a
removed volume's data into the next volume of that name. A pre-existing directory is adopted.

An anonymous volume made for a container has the container's ID as its `owner`, from before the
container is committed until it is removed without its volumes (`clear_owner`). So a volume whose
owner doesn't exist is left over from a crash during creation or removal: `sweep` removes it, and
nothing else.

All methods block; callers run them through `Workers`. Each volume has its own lock, because its
file server may be unresponsive and a copy may take minutes; the global lock is for documents.
"""

import logging
import os
import re
import threading
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TypedDict
from weakref import WeakValueDictionary

import msgspec

from sampan.errors import Conflict, NotFound
from sampan.lib.atomicfile import fsync_dir
from sampan.lib.go import gotime
from sampan.lib.ids import random_id
from sampan.lib.log import fields
from sampan.store.disk import measure_allocated
from sampan.store.metadata import Documents
from sampan.store.removal import remove_tree
from sampan.volumes.directories import remove_directory
from sampan.volumes.drivers import DRIVERS, NoSuchDriver, check_options
from sampan.volumes.model import ANONYMOUS_LABEL, LocalVolume, NoSuchVolume, check_name
from sampan.volumes.mounter import VolumeMounter

log = logging.getLogger(__name__)

_REPLACED_DIRECTORY = "_replaced"
_REMOVED_DIRECTORY = ".removed"  # not a valid volume name
_RANDOM_NAME = re.compile(r"[0-9a-f]{64}")


class _Document(msgspec.Struct, frozen=True, kw_only=True):
    driver: str
    created_ns: int
    options: dict[str, str]
    labels: dict[str, str]
    owner: str = ""  # the container with which the volume is removed


class VolumeSettings(TypedDict, total=False):
    driver: str
    options: Mapping[str, str] | None
    labels: Mapping[str, str] | None
    owner: str


class VolumeStore:
    """Creates, lists, renames and removes volumes. Thread-safe."""

    def __init__(self, *, documents: Documents, root: Path) -> None:
        self._documents = documents
        self._root = root
        self._lock = threading.Lock()
        self._locks: WeakValueDictionary[str, threading.Lock] = WeakValueDictionary()
        self.mounter = VolumeMounter(self._get_lock)
        root.mkdir(parents=True, exist_ok=True, mode=0o711)

    def create(
        self,
        name: str | None = None,
        *,
        driver: str = "local",
        options: Mapping[str, str] | None = None,
        labels: Mapping[str, str] | None = None,
        owner: str = "",
    ) -> tuple[LocalVolume, bool]:
        """Return the named volume, creating it if needed, and whether it is new.

        An existing volume is returned unchanged, whatever the options and labels. Without a name
        the volume is anonymous, and belongs to the container `owner`. Raises InvalidArgument for an
        invalid name or options, and NoSuchDriver.
        """
        all_labels = dict(labels or {})
        if name:
            owner = ""
        else:
            name = random_id()
            all_labels[ANONYMOUS_LABEL] = ""
        check_name(name)
        if (driver := driver or "local") not in DRIVERS:
            raise NoSuchDriver(name, driver)
        with self._get_lock(name):
            existing = self.find(name)
            if existing is not None:
                return existing, False
            check_options(name, options or {})
            document = _Document(
                driver=driver,
                created_ns=gotime.now_ns(),
                options=dict(options or {}),
                labels=all_labels,
                owner=owner,
            )
            data = self.mountpoint(name)
            data.mkdir(parents=True, exist_ok=True)
            fsync_dir(data.parent)
            fsync_dir(self._root)
            self._documents.put(name, msgspec.json.encode(document))
            return self._make_record(name, document), True

    def mountpoint(self, name: str) -> Path:
        """Return the path of a volume's data, whether the volume exists or not."""
        return self._root / name / "_data"

    def _get_lock(self, name: str) -> threading.Lock:
        with self._lock:
            return self._locks.setdefault(name, threading.Lock())

    def find(self, name: str) -> LocalVolume | None:
        document = self._find_document(name)
        return self._make_record(name, document) if document else None

    def get(self, name: str) -> LocalVolume:
        """Return the named volume. Raises NoSuchVolume."""
        volume = self.find(name)
        if volume is None:
            raise NoSuchVolume(name)
        return volume

    def list(self) -> list[LocalVolume]:
        """Return all volumes, sorted by name."""
        return [
            self._make_record(name, document) for name, document in sorted(self._read_all().items())
        ]

    def remove(self, name: str, keep_at: Path | None = None) -> bool:
        """Unmount and unregister the volume; delete its data, or move its directory to `keep_at`.

        Returns whether the directory was kept; if the move fails, the data is deleted. Raises
        NoSuchVolume.
        """
        with self._get_lock(name):
            volume = self.get(name)
            self.mounter.unmount(volume)
            retained = self._move_out(name, keep_at) if keep_at else None
            aside = retained or self._move_aside(name)
            try:
                with self._lock:
                    self._documents.remove(name)
            except BaseException:
                self._move_back(aside, name)
                raise
            if not retained:
                remove_directory(aside)
            return retained is not None

    def _move_out(self, name: str, target: Path) -> Path | None:
        """Move a volume's directory to `target`; return None if it is missing or can't be moved."""
        with suppress(OSError):
            target.parent.mkdir(exist_ok=True, mode=0o700)
            (self._root / name).rename(target)
            fsync_dir(self._root)
        return target if os.path.lexists(target) else None

    def adopt(self, volume: LocalVolume, directory: Path) -> None:
        """Commit a volume, then move `directory` into place as its directory.

        Raises Conflict if the name is taken, and InvalidArgument if it is invalid. After a crash in
        between, `sweep` completes the move of a draft, and the trash completes the move of a
        trashed volume.
        """
        check_name(volume.name)
        document = _Document(
            driver=volume.driver,
            created_ns=volume.created_ns,
            options=dict(volume.options),
            labels=dict(volume.labels),
        )
        with self._get_lock(volume.name):
            self.check_name_available(volume.name)
            # A draft: under this name `sweep` completes it.
            if directory.parent.name == _REMOVED_DIRECTORY:
                remove_directory(directory.with_name(volume.name))
                directory = directory.rename(directory.with_name(volume.name))
                fsync_dir(directory.parent)
            self._documents.put(volume.name, msgspec.json.encode(document))
            try:
                directory.rename(self._root / volume.name)
            except OSError:
                self._documents.remove(volume.name)
                raise
            fsync_dir(self._root)

    def make_scratch_path(self) -> Path:
        """Return a free path beside the drafts; the next start deletes what is put there."""
        return self._root / _REMOVED_DIRECTORY / f".{random_id()}"

    def create_draft(self) -> Path:
        """Make a directory with an empty `_data` beside the volumes; the next start deletes it."""
        draft = self.make_scratch_path()
        draft.parent.mkdir(exist_ok=True, mode=0o700)
        (draft / "_data").mkdir(parents=True)
        return draft

    def check_name_available(self, name: str) -> None:
        """Raise Conflict if a volume or an unmanaged directory already has the name."""
        if self.find(name) is not None:
            raise Conflict(f"a volume {name} exists")
        if os.path.lexists(self._root / name):
            raise Conflict(f"the directory {self._root / name} exists")

    def list_owners(self) -> dict[str, str]:
        """Map the names of anonymous volumes to the containers that own them."""
        return {
            name: document.owner for name, document in self._read_all().items() if document.owner
        }

    def _move_aside(self, name: str) -> Path:
        """Move a volume's directory to `.removed` for deletion, if possible; return where it is.

        A directory with a random name isn't moved. Never raises OSError.
        """
        directory = self._root / name
        aside = self._root / _REMOVED_DIRECTORY / name
        if _RANDOM_NAME.fullmatch(name):  # the name is never reused; `sweep` finds leftovers
            return directory
        try:
            aside.parent.mkdir(exist_ok=True, mode=0o700)
            remove_directory(aside)
            directory.rename(aside)
            fsync_dir(self._root)
        except OSError:
            return aside if aside.exists() else directory
        return aside

    def _move_back(self, aside: Path, name: str) -> None:
        """Move a volume's directory that was set aside back, unless the path is taken."""
        directory = self._root / name
        if aside != directory and not directory.exists():
            aside.rename(directory)

    def replace(self, name: str, tree: Path) -> LocalVolume:
        """Replace a volume's content with the directory `tree`, creating the volume if needed.

        `tree` must be on the same file system. The previous content is deleted. Safe to repeat
        after a crash.
        """
        volume, _ = self.create(name)
        with self._get_lock(name):
            data = volume.mountpoint
            old = self._root / name / _REPLACED_DIRECTORY
            remove_directory(old)
            if data.exists():
                data.rename(old)
            tree.rename(data)
            fsync_dir(data.parent)
        remove_directory(old)
        return volume

    def rename(self, name: str, new_name: str, *, keeps_labels: bool = True) -> None:
        """Rename a volume, which also makes an anonymous volume a named one without an owner.

        Drops all labels unless `keeps_labels`. If an interrupted rename has already moved the
        directory, only the old name is removed. Raises NoSuchVolume, and Conflict if the new name
        is taken.
        """
        with self._get_lock(new_name), self._lock:
            document = self._find_document(name)
            if document is None:
                raise NoSuchVolume(name)
            if not (self._root / name).exists():  # an interrupted rename has already moved it
                self._documents.remove(name)
                return
            self.check_name_available(new_name)
            labels = {
                key: value for key, value in document.labels.items() if key != ANONYMOUS_LABEL
            }
            renamed = msgspec.structs.replace(
                document, labels=labels if keeps_labels else {}, owner=""
            )
            self._documents.put(new_name, msgspec.json.encode(renamed))
            try:
                (self._root / name).rename(self._root / new_name)
            except OSError:
                self._documents.remove(new_name)
                raise
            fsync_dir(self._root)
            self._documents.remove(name)

    def clear_owner(self, names: Iterable[str]) -> None:
        """Let these volumes outlive their container; ignore unknown names."""
        with self._lock:
            changed = {}
            for name in names:
                document = self._find_document(name)
                if document is not None and document.owner:
                    changed[name] = msgspec.json.encode(msgspec.structs.replace(document, owner=""))
            if changed:
                self._documents.put_many(changed)

    def sweep(self, owners: Collection[str], used: Collection[str]) -> None:
        """Finish interrupted operations, and remove orphaned anonymous volumes and directories.

        A volume is orphaned if its owner isn't in `owners` and it isn't `used`. Call this at
        startup, before any volume is created.
        """
        documents = self._read_all()
        self._finish_renames(documents)
        for name, document in documents.items():
            if (owner := document.owner) and owner not in owners and name not in used:
                log.info(fields("volume.orphan_removed", volume=name, owner=owner))
                self.remove(name)
        self._finish_removals(documents)
        for path in list(self._root.iterdir()):
            if path.name not in documents and _RANDOM_NAME.fullmatch(path.name):
                remove_tree(path)

    def _finish_renames(self, documents: dict[str, _Document]) -> None:
        """Drop the document without a directory, where an interrupted rename has left two.

        The two are recognized by their creation time. Also removes the entry from `documents`.
        """
        names: defaultdict[int, set[str]] = defaultdict(set)
        for name, document in documents.items():
            names[document.created_ns].add(name)
        for pair in (same_name for same_name in names.values() if len(same_name) == 2):
            missing = [name for name in pair if not os.path.lexists(self._root / name)]
            if len(missing) == 1:
                self._documents.remove(missing[0])
                del documents[missing[0]]

    def _finish_removals(self, documents: Collection[str]) -> None:
        """Delete the directories in `.removed`, but restore those whose volume still exists."""
        with suppress(FileNotFoundError):
            for aside in list((self._root / _REMOVED_DIRECTORY).iterdir()):
                if aside.name in documents:
                    self._move_back(aside, aside.name)
                else:
                    remove_directory(aside)

    def measure_usage_bytes(self, volume: LocalVolume) -> int:
        """Return the disk space of the volume's content and snapshots, as `du` counts it.

        Returns 0 for a volume with options: it uses no space here, and its server may be
        unresponsive.
        """
        directories = () if volume.options else ("_data", "_snapshots")
        return sum(
            measure_allocated(self._root / volume.name / directory, below_only=True)
            for directory in directories
        )

    def _read_all(self) -> dict[str, _Document]:
        rows = self._documents.list_all()
        return {name: msgspec.json.decode(body, type=_Document) for name, body in rows}

    def _find_document(self, name: str) -> _Document | None:
        try:
            body = self._documents.get(name)
        except NotFound:
            return None
        return msgspec.json.decode(body, type=_Document)

    def _make_record(self, name: str, document: _Document) -> LocalVolume:
        return LocalVolume(
            name=name,
            driver=document.driver,
            mountpoint=self.mountpoint(name),
            created_ns=document.created_ns,
            options=document.options,
            labels=document.labels,
        )
