"""Copy selected files into a root file system, following COPY's rules for the destination.

- A directory's contents are copied into the destination, which becomes a directory.
- A file is copied into the destination if that ends in "/" or is a directory. Otherwise it
  becomes the destination, which is an error if there are several sources.
- ADD unpacks a local archive, which is detected by its content, into the destination.
- Missing parents are created with mode 0755 and the files' owner, as in the classic builder.

Symlinks in the destination path, including the last component, are resolved within the root. A
symlink inside the destination is replaced by a copied file of the same name. Names in --chown are
looked up in the root's passwd and group files.
"""

import os
import stat
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct

from sampan.builder.files.modes import ModeChange
from sampan.builder.files.new_directories import (
    CopyFailed,
    CopyTransform,
    NewDirectories,
    NewDirectory,
)
from sampan.builder.files.owner import resolve_owner
from sampan.builder.files.selection import SelectedSource
from sampan.builder.files.trees import ChunkStreamReader, FileTree
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_all
from sampan.lib.tar.reader import BLOCK, CorruptTar, TarEntry, TarKind, TarReader
from sampan.linux.beneath import make_dirs_beneath, resolve_beneath
from sampan.store.trees.apply import extract_archive
from sampan.store.trees.decompress import Compression, CorruptCompression, open_decompressed
from sampan.store.trees.extractor import BadEntry, DirectoryInTheWay, Extractor


class DestinationNotDirectory(InvalidArgument):
    """Several sources for one file; BuildKit would let the last one win."""

    def __init__(self, keyword: str) -> None:
        super().__init__(
            f"When using {keyword} with more than one source file, "
            "the destination must be a directory and end with a /"
        )


class CopyRules(Struct, frozen=True, kw_only=True):
    """The options of one copy. `keep_owner` is set for --from; `downloads` names remote files.

    `unpack=None` applies ADD's default: unpack local archives, but not downloads. With
    `always_replace`, files and directories may replace each other. `mtime_ns` overrides all file
    times, and `parent_mode` applies to newly created parent directories.
    """

    keyword: str
    destination: str
    chown: str
    chmod: ModeChange | None
    keep_owner: bool
    unpack: bool | None
    downloads: frozenset[str] = frozenset()
    always_replace: bool = False
    mtime_ns: int | None = None
    parent_mode: int = 0o755

    def should_unpack(self, name: str) -> bool:
        """Return whether an archive of that name is to be unpacked."""
        return name not in self.downloads if self.unpack is None else self.unpack

    def compute_mode(self, entry: TarEntry) -> int:
        """Return the mode that a copied entry gets, with `--chmod` applied except to symlinks."""
        if self.chmod is None or entry.kind is TarKind.SYMLINK:
            return entry.mode
        return self.chmod(entry.mode, entry.kind is TarKind.DIRECTORY)


def copy_selected(
    root: Path,
    selected: Sequence[SelectedSource],
    rules: CopyRules,
    deferred: NewDirectories | None = None,
) -> None:
    """Copy the selected entries into `root`; new directories may be added to `deferred` unfilled.

    `deferred` applies only to a single unfiltered source without `--parents`. Raises CopyFailed,
    DestinationNotDirectory, InvalidArgument for bad archives and owners, and OSError.
    """
    owner = resolve_owner(root, rules.chown) if rules.chown else None
    if len(selected) > 1 or any(
        selection.parents or selection.is_filtered for selection in selected
    ):
        deferred = None  # sources may share a directory, and filters may omit directories
    try:
        for selection in selected:
            _copy_source(root, selection, rules, owner, deferred, is_only_source=len(selected) == 1)
    except (BadEntry, DirectoryInTheWay) as error:
        raise CopyFailed(error.message) from error
    except NotADirectoryError as error:
        raise CopyFailed(f"{rules.destination}: not a directory") from error


def materialize(tree: FileTree, path: str, target: Path) -> Path:
    """Copy the file or directory at `path` to `target`, with owners and modes; return `target`."""
    entry = tree.find(path)
    assert entry is not None
    selection = SelectedSource(tree, path, "", entry)
    if selection.is_directory:
        target.mkdir(exist_ok=True)
        target.chmod(entry.mode)
    root, base = (target, "") if selection.is_directory else (target.parent, target.name)
    with Extractor(root, layer=False) as extractor:
        for name, child_entry in selection.entries():
            target_entry = msgspec.structs.replace(child_entry, name=name or base)
            extractor.add(target_entry, _TreeFileReader(tree, child_entry))
        extractor.finish()
    return target


def _copy_source(
    root: Path,
    selection: SelectedSource,
    rules: CopyRules,
    owner: tuple[int, int] | None,
    deferred: NewDirectories | None,
    *,
    is_only_source: bool,
) -> None:
    """Copy or unpack one COPY or ADD source to its destination below `root`.

    A new destination directory for a directory source gets `--chmod` too, and is left unfilled if
    `deferred` is given. Raises DestinationNotDirectory if one of several files would become the
    destination itself.
    """
    into_directory = rules.destination.endswith("/")
    transform = partial(_adapt_entry, rules=rules, owner=owner)
    if selection.is_merged:
        is_new = not resolve_beneath(root, rules.destination).exists()
        directory = _ensure_destination(root, rules, owner)
        if is_new and rules.chmod is not None and not selection.parents:
            directory.chmod(rules.chmod(stat.S_IMODE(directory.stat().st_mode), True))
        if is_new and deferred is not None:
            deferred.add(
                str(directory.relative_to(root)),
                NewDirectory(selection.tree, selection.path, transform),
            )
        else:
            _copy_entries(
                root, directory, selection, transform, deferred, always_replace=rules.always_replace
            )
        return
    if rules.should_unpack(selection.name) and _is_archive(selection):
        directory = _ensure_destination(root, rules, owner)
        source = ChunkStreamReader(selection.tree.data(selection.entry))
        into = "/" + str(directory.relative_to(root))
        extract_archive(source, root, into=into, owner=owner, keep_directories=True)
        return
    target = resolve_beneath(root, rules.destination)
    if into_directory or target.is_dir():
        target = _ensure_destination(root, rules, owner) / selection.name
    elif not is_only_source:
        raise DestinationNotDirectory(rules.keyword)
    _make_parents(root, target.parent, rules, owner)
    _copy_entries(root, target, selection, transform, always_replace=rules.always_replace)


def _ensure_destination(root: Path, rules: CopyRules, owner: tuple[int, int] | None) -> Path:
    """Create a copy's destination directory below `root` if missing, and return it."""
    directory = resolve_beneath(root, rules.destination)
    _make_parents(root, directory, rules, owner)
    return directory


def _make_parents(
    root: Path, directory: Path, rules: CopyRules, owner: tuple[int, int] | None
) -> None:
    """Create `directory` and its missing parents below `root`, with `rules.parent_mode`.

    They belong to `owner`, or else to root.
    """
    path = "/" + str(directory.relative_to(root))
    make_dirs_beneath(root, path, mode=rules.parent_mode, owner=owner or (0, 0))


def _copy_entries(
    root: Path,
    target: Path,
    selection: SelectedSource,
    transform: CopyTransform,
    deferred: NewDirectories | None = None,
    *,
    always_replace: bool,
) -> None:
    """Copy the entries of one source to `target`, and keep its hard links.

    With `deferred`, new subdirectories are created empty and added to it. Only with
    `always_replace` may a file replace a directory.
    """
    base = target.relative_to(root).parts
    first_paths = {} if deferred is None else deferred.first_paths
    skipped: set[str] = set()
    with Extractor(root, layer=False, keep_directories=not always_replace) as extractor:
        for name, entry in selection.entries(skipped):
            path = "/".join((*base, name)) if name else "/".join(base)
            target_entry = transform(entry, path)
            if (
                deferred is not None
                and entry.kind is TarKind.DIRECTORY
                and _is_new_path(root, path)
            ):
                deferred.add(path, NewDirectory(selection.tree, entry.name, transform))
                skipped.add(entry.name)
            inode = selection.tree.inode(entry) if entry.kind is TarKind.REGULAR else None
            first = path if inode is None else first_paths.setdefault(inode, path)
            if first != path:
                target_entry = msgspec.structs.replace(
                    target_entry, kind=TarKind.HARD_LINK, link=first
                )
            extractor.add(target_entry, _TreeFileReader(selection.tree, entry))
        extractor.finish()


def _is_new_path(root: Path, path: str) -> bool:
    """Return whether the path does not exist and traverses no symlink."""
    return resolve_beneath(root, path) == root / path and not os.path.lexists(root / path)


def _adapt_entry(
    entry: TarEntry, path: str, *, rules: CopyRules, owner: tuple[int, int] | None
) -> TarEntry:
    """Return the entry with the path, owner, mode and time that it gets in the image.

    The owner is `owner`, else the entry's own with `keep_owner`, else root.
    """
    uid, gid = owner or ((entry.uid, entry.gid) if rules.keep_owner else (0, 0))
    mtime_ns = entry.mtime_ns if rules.mtime_ns is None else rules.mtime_ns
    return msgspec.structs.replace(
        entry, name=path, uid=uid, gid=gid, mode=rules.compute_mode(entry), mtime_ns=mtime_ns
    )


class _TreeFileReader(TarReader):
    """Gives the extractor a member's data from a file of a tree."""

    def __init__(self, tree: FileTree, entry: TarEntry) -> None:
        self._tree = tree
        self._member = entry

    def copy_to(self, descriptor: int) -> None:
        """Write the member's content to the file descriptor."""
        for chunk in self._tree.data(self._member):
            write_all(descriptor, chunk)


def _is_archive(selection: SelectedSource) -> bool:
    """Return whether the file's content is a tar with a member, plain or compressed."""
    if selection.entry.kind is not TarKind.REGULAR or selection.entry.size_bytes == 0:
        return False
    source = ChunkStreamReader(selection.tree.data(selection.entry))
    try:
        compression, plain = open_decompressed(source)
        if compression is Compression.PLAIN and selection.entry.size_bytes < BLOCK:
            return False
        return next(iter(TarReader(plain)), None) is not None
    except (CorruptTar, CorruptCompression):
        return False
