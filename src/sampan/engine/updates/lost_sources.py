"""Reject an update that would replace a container's mounted files with an empty directory.

A running container keeps a mounted file that the host has deleted, as with a CI job's checkout, and
a directory that the host has moved. The next start makes an empty directory at the missing path. No
undo could bring the files back, since the old container loses them when it stops.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from sampan.engine.containers.record import Container, MountPoint
from sampan.errors import Conflict
from sampan.linux.beneath import open_beneath


class SourcesLost(Conflict):
    def __init__(self, old: Container, paths: Sequence[str]) -> None:
        super().__init__(
            f"the host no longer has {', '.join(sorted(paths))}, which {old.name} needs: a new "
            "container would get an empty directory there",
            hint="restore the files, or deploy from a permanent directory",
        )


def check_sources(old: Container, mounts: Sequence[MountPoint], *, with_directories: bool) -> None:
    """Raise SourcesLost if the source of a new mount is missing, but `old` has a file there.

    `with_directories` also counts directories with content, which a user may move away on purpose.
    Blocks.
    """
    if not old.state.pid:
        return
    bind_targets = {mount.destination for mount in old.mounts if mount.type == "bind"}
    lost = [
        mount.source
        for mount in mounts
        if mount.type == "bind"
        and mount.destination in bind_targets
        and not Path(mount.source).exists()
        and _has_content(old.state.pid, mount.destination, with_directories=with_directories)
    ]
    if lost:
        raise SourcesLost(old, lost)


def _has_content(pid: int, destination: str, *, with_directories: bool) -> bool:
    """Return whether the process has a file at this path; False if it is inaccessible.

    With `with_directories`, a non-empty directory also counts.
    """
    try:
        descriptor = open_beneath(Path(f"/proc/{pid}/root"), destination, os.O_PATH)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return False  # the container has exited, or its runtime hides its files
    try:
        path = Path(f"/proc/self/fd/{descriptor}")
        return not path.is_dir() or (with_directories and any(path.iterdir()))
    finally:
        os.close(descriptor)
