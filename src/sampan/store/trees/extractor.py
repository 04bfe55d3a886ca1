"""Extract archive members into a directory tree, never writing outside it.

All operations are relative to directory descriptors, each opened by a single component with
O_NOFOLLOW (`directories.py`). A symlink planted by the archive or by another process therefore
cannot escape. A symlinked parent directory resolves as in a chroot of the tree, and must exist.
Absolute names are relative to the target, and ".." stops there; with `reject_escapes` (`docker
cp`), a relative name that leads above it is an error. Existing files are replaced, never written
through.

With `layer=True` the tree is an overlay layer: `.wh.NAME` becomes a whiteout (character device
0/0), `.wh..wh..opq` the opaque mark. Overlay's own xattrs in archives are dropped: a layer that
could set `trusted.overlay.redirect` would choose what other layers show.

Times of directories are set at the end, because filling a directory changes them.
"""

import errno
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Self, TypeVar

from sampan.lib.tar.reader import TarEntry, TarKind, TarReader
from sampan.linux.privileges import read_privileges
from sampan.store.trees.directories import DirectoryFdCache
from sampan.store.trees.members import (
    META_PREFIX,
    OPAQUE_NAME,
    OPAQUE_XATTR,
    WHITEOUT_PREFIX,
    BadEntry,
    DirectoryInTheWay,
    EntryOutsideTarget,
    Parts,
    convert_extract_error,
    split_clean,
    split_strict,
)

__all__ = [
    "OPAQUE_XATTR",
    "BadEntry",
    "DirectoryInTheWay",
    "Extractor",
    "split_clean",
]

_OVERLAY_XATTRS = ("trusted.overlay.", "user.overlay.")
T = TypeVar("T")
# Retries when concurrent writers recreate a name; bounded against a container.
_MAX_CREATE_ATTEMPTS = 100
_NEW_FILE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


class Extractor:
    """Extracts members into one tree. Not thread-safe.

    Use as a context manager, and call `finish` after the last member.
    """

    def __init__(
        self,
        root: Path,
        *,
        layer: bool,
        into: Parts = (),
        owner: tuple[int, int] | None = None,
        keep_directories: bool = False,
        reject_escapes: bool = False,
        keep_overlay_xattrs: bool = False,
    ) -> None:
        """Open `root`. Set `keep_overlay_xattrs` to copy a tree that may contain layers."""
        self._layer = layer
        self._into = into
        self._reject_escapes = reject_escapes and bool(into)
        self._owner = owner
        self._dropped_xattr_prefixes = () if keep_overlay_xattrs else _OVERLAY_XATTRS
        self._directories = DirectoryFdCache(root, layer=layer, keep_directories=keep_directories)
        self._dir_times: dict[Parts, int] = {}
        self.size_bytes = 0
        self.inodes = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._directories.close()

    def add(self, entry: TarEntry, reader: TarReader) -> None:
        """Extract one member, replacing an existing entry; update `inodes` and `size_bytes`.

        Whiteouts are not counted. Raises InvalidArgument for a bad member, NoSpace, OSError.
        """
        self._directories.trim()
        parts = self._resolve_name(entry.name)
        try:
            if self._layer and parts and parts[-1].startswith(WHITEOUT_PREFIX):
                self._add_whiteout(parts, entry.name)
                return
            self._create(parts, entry, reader)
        except OSError as error:
            raise convert_extract_error(error, entry.name, self._choose_owner(entry)) from error
        except (OverflowError, ValueError) as error:
            raise BadEntry("open", entry.name, "a number or name is out of range") from error
        self.inodes += 1

    def link_from(self, name: str, directory: int) -> None:
        """Create `name` as a hard link to the file with its base name in `directory`.

        Creates missing parent directories, and increments `inodes`. An existing entry is not
        replaced.
        """
        self._directories.trim()
        parts = self._resolve_name(name)
        parent = self._directories.open(parts[:-1])
        os.link(
            parts[-1], parts[-1], src_dir_fd=directory, dst_dir_fd=parent, follow_symlinks=False
        )
        self.inodes += 1

    def finish(self) -> None:
        """Set the times of directories, innermost first; skip those that no longer exist."""
        for parts in sorted(self._dir_times, key=len, reverse=True):
            self._directories.trim()
            try:
                _set_times(self._directories.open(parts, create=False), self._dir_times[parts])
            except OSError as error:  # the directory may have been removed or replaced
                if error.errno not in {errno.ENOENT, errno.ENOTDIR, errno.ELOOP}:
                    raise

    # --- kinds ------------------------------------------------------------------------------

    def _create(self, parts: Parts, entry: TarEntry, reader: TarReader) -> None:
        """Create a member according to its kind, with its missing parent directories.

        Raises BadEntry for an unknown kind, or a non-directory in place of the target directory.
        """
        if entry.kind is TarKind.DIRECTORY:
            self._add_directory(parts, entry)
            return
        if not parts or parts == self._into:
            raise BadEntry("open", entry.name, "is a directory")
        parent = self._directories.open(parts[:-1])
        name = parts[-1]
        match entry.kind:
            case TarKind.REGULAR:
                self._add_file(parent, name, entry, reader)
            case TarKind.SYMLINK:
                self._create_replacing(
                    parent, name, lambda: os.symlink(entry.link, name, dir_fd=parent)
                )
                self._set_symlink_attributes(parent, name, entry)
            case TarKind.HARD_LINK:
                self._add_hard_link(parent, name, entry)
            case TarKind.CHARACTER | TarKind.BLOCK_DEVICE | TarKind.FIFO:
                self._add_special(parent, name, entry)
            case _:
                raise BadEntry("open", entry.name, "unhandled tar header type")

    def _add_directory(self, parts: Parts, entry: TarEntry) -> None:
        """Create or reuse a directory and set its attributes; `finish` sets its time.

        The target directory itself keeps its attributes, except in a layer.
        """
        if parts != self._into:
            self._directories.ensure_directory(self._directories.open(parts[:-1]), parts[-1])
        elif not self._layer:
            return  # an existing target directory keeps its attributes
        fd = self._directories.open(parts)
        self._set_attributes(fd, entry)
        self._dir_times[parts] = entry.mtime_ns

    def _add_file(self, parent: int, name: str, entry: TarEntry, reader: TarReader) -> None:
        """Create or replace a regular file with its data and attributes; add to `size_bytes`."""
        # A root-owned file can be created with its final permissions, which saves a chmod.
        mode = 0o600 if any(self._choose_owner(entry)) else entry.mode & 0o777
        fd = self._create_replacing(
            parent, name, lambda: os.open(name, _NEW_FILE_FLAGS, mode, dir_fd=parent)
        )
        try:
            reader.copy_to(fd)
            self._set_attributes(fd, entry, os.fstat(fd))
            _set_times(fd, entry.mtime_ns)
        finally:
            os.close(fd)
        self.size_bytes += entry.size_bytes

    def _add_hard_link(self, parent: int, name: str, entry: TarEntry) -> None:
        """Create a hard link; a link to itself is ignored.

        Raises BadEntry if the target is missing or a directory, and EntryOutsideTarget if it is the
        extraction's root.
        """
        target = self._resolve_name(entry.link)
        if not target or target == self._into:
            raise EntryOutsideTarget(entry.link)
        action = f"link /{entry.link.lstrip('/')}"
        try:
            directory = self._directories.open(target[:-1], create=False)
            target_stat = os.stat(target[-1], dir_fd=directory, follow_symlinks=False)
        except FileNotFoundError:
            raise BadEntry(action, entry.name, "no such file or directory") from None
        if stat.S_ISDIR(target_stat.st_mode):
            raise BadEntry(action, entry.name, "operation not permitted")
        if directory == parent and target[-1] == name:
            return
        self._create_replacing(
            parent,
            name,
            lambda: os.link(
                target[-1], name, src_dir_fd=directory, dst_dir_fd=parent, follow_symlinks=False
            ),
        )

    def _add_special(self, parent: int, name: str, entry: TarEntry) -> None:
        """Create a device node or FIFO with the entry's owner, mode and time.

        An engine in a user namespace skips the device nodes of layers.
        """
        kinds = {TarKind.CHARACTER: stat.S_IFCHR, TarKind.BLOCK_DEVICE: stat.S_IFBLK}
        kind = kinds.get(entry.kind, stat.S_IFIFO)
        device = os.makedev(*entry.device) if entry.kind in kinds else 0
        if device and self._layer and read_privileges().ids:
            return  # a user namespace can't create devices; containers get their own /dev
        self._create_replacing(
            parent, name, lambda: os.mknod(name, kind | 0o600, device, dir_fd=parent)
        )
        fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            path = f"/proc/self/fd/{fd}"  # fchmod refuses O_PATH
            os.chown(path, *self._choose_owner(entry))
            os.chmod(path, entry.mode)  # noqa: PTH101 - hot, and no Path
            os.utime(path, ns=(entry.mtime_ns, entry.mtime_ns))
        finally:
            os.close(fd)

    def _set_symlink_attributes(self, parent: int, name: str, entry: TarEntry) -> None:
        """Set a symlink's owner and times from the entry."""
        os.chown(name, *self._choose_owner(entry), dir_fd=parent, follow_symlinks=False)
        times = (entry.mtime_ns, entry.mtime_ns)
        os.utime(name, ns=times, dir_fd=parent, follow_symlinks=False)

    # --- whiteouts --------------------------------------------------------------------------

    def _add_whiteout(self, parts: Parts, name: str) -> None:
        """Convert a `.wh.` member to an overlay whiteout or an opaque marker.

        Other `.wh..wh.` names are ignored. If this layer already has the name, the entry remains,
        and a directory becomes opaque. Raises EntryOutsideTarget for "", "." or "..".
        """
        parent = self._directories.open(parts[:-1])
        basename = parts[-1]
        if basename == OPAQUE_NAME:
            os.setxattr(parent, OPAQUE_XATTR, b"y")
            return
        if basename.startswith(META_PREFIX):  # aufs metadata
            return
        hidden = basename.removeprefix(WHITEOUT_PREFIX)
        if hidden in {"", ".", ".."}:
            raise EntryOutsideTarget(name)
        try:
            os.mknod(hidden, stat.S_IFCHR, 0, dir_fd=parent)
        except FileExistsError:
            # This layer has its own entry with that name; hide only the lower layers.
            if stat.S_ISDIR(os.stat(hidden, dir_fd=parent, follow_symlinks=False).st_mode):
                os.setxattr(self._directories.open((*parts[:-1], hidden)), OPAQUE_XATTR, b"y")

    # --- names ------------------------------------------------------------------------------

    def _resolve_name(self, name: str) -> Parts:
        """Return the path components, relative to the root, for the member `name`.

        With `reject_escapes`, raises EntryOutsideTarget for a relative name outside the target.
        """
        strict = self._reject_escapes and not name.startswith("/")
        return self._into + (split_strict(name) if strict else split_clean(name))

    def _create_replacing(self, parent: int, name: str, create: Callable[[], T]) -> T:
        """Call `create`, removing any existing entry `name`, even a concurrently created one."""
        for _ in range(_MAX_CREATE_ATTEMPTS):
            try:
                return create()
            except FileExistsError:
                with suppress(FileNotFoundError):  # a concurrent extraction removed it
                    self._directories.remove_entry(parent, name)
        return create()

    # --- attributes -------------------------------------------------------------------------

    def _choose_owner(self, entry: TarEntry) -> tuple[int, int]:
        return self._owner if self._owner is not None else (entry.uid, entry.gid)

    def _set_attributes(
        self, fd: int, entry: TarEntry, file_stat: os.stat_result | None = None
    ) -> None:
        """Set owner, mode and xattrs, in this order: chown clears setuid and capabilities.

        Values that `file_stat` shows to be right are skipped: a stat costs a tenth of a change.
        Overlay xattrs, and those that the file system rejects, are skipped too.
        """
        owner = self._choose_owner(entry)
        if file_stat is None or (file_stat.st_uid, file_stat.st_gid) != owner:
            os.fchown(fd, *owner)
            file_stat = None
        if file_stat is None or stat.S_IMODE(file_stat.st_mode) != entry.mode:
            os.fchmod(fd, entry.mode)
        for key, value in entry.xattrs.items():
            if key.startswith(self._dropped_xattr_prefixes):
                continue
            try:
                os.setxattr(fd, key, value)
            except OSError as error:
                if error.errno not in {errno.ENOTSUP, errno.EPERM}:
                    raise


def _set_times(fd: int, mtime_ns: int) -> None:
    os.utime(fd, ns=(mtime_ns, mtime_ns))
