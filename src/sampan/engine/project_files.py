"""The state of files, from which a Compose client decides what to send and what to replace.

The client may be on another machine, so it asks which paths exist on the engine's host. It also
compares its secrets and configs with the copies in the containers. A mounted file needs no such
comparison, unless an editor or git has replaced the file: the mount still refers to the old inode.
"""

import hashlib
import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sampan.engine.containers.io import injected
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, MountPoint
from sampan.linux.beneath import open_beneath
from sampan.wire.codec import Wire


class ProjectFileState(Wire, frozen=True, kw_only=True):
    """The state of a project's files on the engine's host.

    `Absent` paths are missing or empty directories. `Copies` has the SHA-256 of each injected file,
    by container and path; an unlisted file is unknown. `Stale` has the targets of the read-only
    mounts in which a container sees outdated content.
    """

    Absent: list[str]
    Missing: list[str]  # the absent paths that aren't even empty directories
    Copies: dict[str, dict[str, str]]
    Stale: dict[str, list[str]]


async def describe_files(
    operation: ContainerOperation, paths: Sequence[str], containers: Sequence[str]
) -> ProjectFileState:
    """Return the state of these paths, and of the files of the listed containers that exist."""
    existing = {
        reference: container
        for reference in containers
        if (container := operation.registry.find(reference))
    }

    def read() -> ProjectFileState:
        copies = {}
        stale = {}
        for reference, container in existing.items():
            files = injected.read_files(operation.paths.container_dir(container.id))
            copies[reference] = {
                file.Path: hashlib.sha256(file.Content).hexdigest() for file in files
            }
            stale[reference] = _list_stale(container)
        absent = list(filter(_is_absent, paths))
        missing = [path for path in absent if not Path(path).exists()]
        return ProjectFileState(Absent=absent, Missing=missing, Copies=copies, Stale=stale)

    return await operation.workers.run(read)


def _list_stale(container: Container) -> list[str]:
    """Return the targets of a running container's stale read-only bind mounts; skip errors."""
    targets = []
    for mount in container.mounts:
        if container.state.pid and mount.type == "bind" and not mount.rw:
            with suppress(OSError):  # unknown: it has exited, or its runtime hides its files
                if _is_stale(container.state.pid, mount):
                    targets.append(mount.destination)
    return targets


def _is_stale(pid: int, mount: MountPoint) -> bool:
    """Return whether a mounted file was replaced on the host by one with other content.

    False unless both are regular files on the same device. Raises OSError.
    """
    descriptor = open_beneath(Path(f"/proc/{pid}/root"), mount.destination, os.O_PATH)
    try:
        mounted = os.fstat(descriptor)
        on_host = Path(mount.source).stat()
        if not (stat.S_ISREG(mounted.st_mode) and stat.S_ISREG(on_host.st_mode)):
            return False
        if mounted.st_dev != on_host.st_dev:  # the process may have changed its root
            return False
        if mounted.st_ino == on_host.st_ino:
            return False
        if mounted.st_size != on_host.st_size:
            return True
        return _hash_file(f"/proc/self/fd/{descriptor}") != _hash_file(mount.source)
    finally:
        os.close(descriptor)


def _hash_file(path: str) -> bytes:
    with Path(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def _is_absent(path: str) -> bool:
    """Return whether a path is known to be missing, or an empty directory as `-v` creates it."""
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is None
    except FileNotFoundError:
        return True
    except (OSError, ValueError):  # a file, or a path that the engine may not read
        return False
