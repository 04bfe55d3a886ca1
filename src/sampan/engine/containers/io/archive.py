"""`docker cp`: stat, read and write paths of a container, running or not.

Paths are untrusted, and are resolved inside the container's root (openat2 RESOLVE_IN_ROOT).
Docker's rules apply. A symlink in the last component is followed only if the path ends in `/` or
`/.`. An archive's top entry is named after the last component. The target of an upload must be a
directory.
"""

import os
import stat
from collections.abc import AsyncIterator, Callable
from pathlib import Path, PurePosixPath
from posixpath import basename, normpath

from sampan.engine.containers.io import injected
from sampan.engine.containers.io.rootview import RootViews
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.errors import Denied, InvalidArgument, NotFound, SampanError
from sampan.lib.concurrency.thread_streams import DirectSink, stream_from_thread, stream_to_thread
from sampan.lib.go import gotime
from sampan.linux.beneath import open_beneath, resolve_beneath
from sampan.runtime.spec.users import resolve_user
from sampan.store.trees.apply import extract_archive
from sampan.store.trees.diff import write_path
from sampan.wire.archive import PathStat, convert_mode
from sampan.wire.extensions.labels import COMPOSE_PREFIX

_OPEN_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
# Their files report a size of 0 or 4096 regardless of content.
_UNREADABLE_DIRS = ("/proc/", "/sys/")
_KERNEL_DIRS = ("/dev/", *_UNREADABLE_DIRS)


class NoSuchPath(NotFound):
    def __init__(self, path: str, container: str) -> None:
        super().__init__(f"Could not find the file {path} in container {container}")


class PathNotDirectory(SampanError):
    """A file was accessed as a directory; dockerd responds with HTTP 500."""

    def __init__(self, path: str) -> None:
        super().__init__(f"lstat {path}: not a directory")


class Archives(ContainerOperation, kw_only=True):
    views: RootViews
    remapping: Remapping = NO_REMAPPING

    async def stat(self, name_or_id: str, path: str) -> PathStat:
        """Describe a path in a container.

        Raises NoSuchContainer, NoSuchPath or PathNotDirectory.
        """
        container = self.registry.get(name_or_id)
        async with self.views.open(container) as root:
            return await self.workers.run(_stat, root, path, name_or_id)

    async def get(
        self, name_or_id: str, path: str, sink: DirectSink | None = None
    ) -> tuple[PathStat, AsyncIterator[bytes]]:
        """Return a path's description and a tar stream of it.

        Raises the errors of `stat` immediately. If the container is removed during the transfer,
        the stream raises NoSuchContainer. Publishes `archive-path` when the stream is complete.
        """
        container = self.registry.get(name_or_id)
        path_stat = await self.stat(name_or_id, path)
        return path_stat, self._read(container, path, sink)

    async def _read(
        self, container: Container, path: str, sink: DirectSink | None
    ) -> AsyncIterator[bytes]:
        """Yield a path of the container as a tar stream, then publish "archive-path".

        The contents of /dev, /proc and /sys are omitted. Raises NoSuchContainer if the container is
        removed meanwhile.
        """
        ids = self.remapping.get_id_map(container)
        async with self.views.open(container) as root:
            dir_fd, name = await self.workers.run(_open_parent, root, path)
            try:
                archive_name = _get_archive_name(path)
                include = _make_kernel_file_filter(
                    await self.workers.run(_resolve_in_root, root, path), archive_name
                )
                chunks = stream_from_thread(
                    lambda out: write_path(
                        dir_fd, name, out, as_name=archive_name, include=include, ids=ids
                    ),
                    sink,
                )
                async for chunk in chunks:
                    yield chunk
            except OSError:
                self.registry.get(container.id)  # raises if the container was removed
                raise
            finally:
                os.close(dir_fd)
        self.registry.get(container.id)
        self.publish(container, "archive-path")

    async def put(
        self,
        name_or_id: str,
        path: str,
        stream: AsyncIterator[bytes],
        *,
        keep_directories: bool = False,
        as_user: bool = False,
    ) -> None:
        """Extract a tar archive into the directory `path`, and publish `extract-to-dir`.

        Waits for data claims on the container. With `as_user`, the container's user, if set, owns
        the files. Configs and secrets from Compose are also saved (injected.py).

        Raises NoSuchContainer, NoSuchPath, InvalidArgument (not a directory, invalid archive) and
        Denied (read-only root file system or volume). With `keep_directories`, a directory and a
        file may not replace each other. The copy is recorded in the data claims, unless it injects
        Compose files before the first start.
        """
        container = self.registry.get(name_or_id)
        await self.claims.admit(container)  # a revert or restore would discard the files
        ids = self.remapping.get_id_map(container)
        async with self.views.open(container, writing=True) as root:
            await self.workers.run(_check_directory, root, path, name_or_id)
            resolved = await self.workers.run(_resolve_in_root, root, path)
            _check_writable(container, resolved)
            owner = None
            if as_user and container.config.User:
                user = await self.workers.run(resolve_user, root, container.config.User)
                owner = user.uid, user.gid
            buffer = bytearray()
            is_compose = f"{COMPOSE_PREFIX}service" in container.explicit_labels
            is_injection = is_compose and path == "/" and not container.state.pid
            if container.state.started_ns or not is_injection:
                await self.claims.record_copy_into(container, str(resolved))
            await stream_to_thread(
                _tee_small_archive(stream, buffer) if is_injection else stream,
                lambda source: extract_archive(
                    source,
                    root,
                    into=path,
                    owner=owner,
                    keep_directories=keep_directories,
                    reject_escapes=True,
                    ids=ids,
                    write_back=not container.state.pid,  # the unmount waits for the disk
                ),
            )
        # Docker Compose copies again before each start.
        if 0 < len(buffer) <= injected.MAX_ARCHIVE_BYTES:
            files = await self.workers.run(injected.unpack_files, bytes(buffer), owner)
            home = self.paths.container_dir(container.id)
            is_new = not container.state.started_ns
            await self.workers.run(injected.save_files, home, files, may_add=is_new)
        self.publish(container, "extract-to-dir")


async def _tee_small_archive(
    stream: AsyncIterator[bytes], buffer: bytearray
) -> AsyncIterator[bytes]:
    """Yield the stream, appending it to `buffer` until too large for a config or secret."""
    async for chunk in stream:
        if len(buffer) <= injected.MAX_ARCHIVE_BYTES:
            buffer += chunk
        yield chunk


def _get_archive_name(path: str) -> str:
    """Return the name that the path has in its archive; clients use it to rename entries.

    That is the last component, "." for a path that ends in `/.`, and "/" for the root.
    """
    if path.rstrip("/").rpartition("/")[2] == ".":
        return "."
    return basename(normpath(f"/{path}")) or "/"


def _resolve_in_root(root: Path, path: str) -> Path:
    """Return the path in the container after all symlinks are followed."""
    return "/" / resolve_beneath(root, path).relative_to(root)


def _make_kernel_file_filter(path: Path, archive_name: str) -> Callable[[str], bool]:
    """Return a filter for the archive of `path` that excludes what is in /dev, /proc and /sys.

    Their files have no size or no end. A directory that contains `path` is not excluded.
    `archive_name` is the name of `path` in the archive.
    """
    excluded = tuple(directory for directory in _KERNEL_DIRS if not str(path).startswith(directory))
    prefix = str(path).rstrip("/")
    start = len(archive_name.rstrip("/"))
    return lambda name: not f"{prefix}{name[start:]}".startswith(excluded)


def _check_directory(root: Path, path: str, container: str) -> None:
    """Raise NoSuchPath if the path is missing, or InvalidArgument if it is no directory."""
    try:
        os.close(open_beneath(root, path, _OPEN_DIRECTORY_FLAGS))
    except FileNotFoundError as error:
        raise NoSuchPath(path, container) from error
    except NotADirectoryError as error:
        raise InvalidArgument("extraction point is not a directory") from error


def _check_writable(container: Container, resolved: Path) -> None:
    """Raise Denied for a path in a read-only mount or a read-only root file system.

    If mounts contain the path, only the innermost mount counts.
    """
    for mount in sorted(container.mounts, key=lambda mount: -len(mount.destination)):
        if resolved.is_relative_to(mount.destination):
            if not mount.rw:
                raise Denied("mounted volume is marked read-only")
            return
    if container.host.ReadonlyRootfs:
        raise Denied("container rootfs is marked read-only")


def _stat(root: Path, path: str, container: str) -> PathStat:
    """Describe a path without following its last symlink.

    For a symlink, `linkTarget` is the fully resolved path in the container. Raises NoSuchPath or
    PathNotDirectory. Files below /proc and /sys are reported as missing.
    """
    try:
        dir_fd, name = _open_parent(root, path)
    except FileNotFoundError as error:
        raise NoSuchPath(path, container) from error
    except NotADirectoryError as error:
        raise PathNotDirectory(path) from error
    try:
        parent = path if name == "." else path.rstrip("/").rpartition("/")[0]
        readable = not str(_resolve_in_root(root, parent) / name).startswith(_UNREADABLE_DIRS)
        file_stat = os.stat(name, dir_fd=dir_fd, follow_symlinks=False) if readable else None
    except (FileNotFoundError, NotADirectoryError) as error:
        raise NoSuchPath(path, container) from error
    finally:
        os.close(dir_fd)
    if file_stat is None:
        raise NoSuchPath(path, container)
    target = ""
    if stat.S_ISLNK(file_stat.st_mode):
        target = f"/{resolve_beneath(root, path).relative_to(root)}"
    return PathStat(
        name=_get_archive_name(path),
        size=file_stat.st_size,
        mode=convert_mode(file_stat.st_mode),
        mtime=gotime.format_ns(file_stat.st_mtime_ns),
        linkTarget=target,
    )


def _open_parent(root: Path, path: str) -> tuple[int, str]:
    """Open the directory that holds the path; return its descriptor and the last name.

    For `/`, `x/` and `x/.` the directory itself is opened, and the name is `.`.
    """
    stripped = path.rstrip("/")
    if not stripped or path.endswith("/") or PurePosixPath(path + "x").name == ".x":
        return open_beneath(root, stripped or "/", _OPEN_DIRECTORY_FLAGS), "."
    parent, _, name = stripped.rpartition("/")
    if name in {".", ".."}:
        return open_beneath(root, stripped, _OPEN_DIRECTORY_FLAGS), "."
    return open_beneath(root, parent or "/", _OPEN_DIRECTORY_FLAGS), name
