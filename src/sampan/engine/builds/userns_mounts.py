"""Mounts that let a step in a user namespace reach its root and the sources of its mounts.

    <exec root>/build/shown/<step>/   root, 0, 1, ...: mount points, nothing else

Root in the namespace is an unprivileged host user without access to the build directories. Mount
points are never removed recursively, because a cache could still be mounted there.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.builder.executor import ExecStep, StepMount
from sampan.linux.mounts import bind, unmount_below
from sampan.linux.userns import UserNamespace


class StepUsernsMounts:
    """Creates and removes the mounts of steps. All methods block."""

    def __init__(self, root: Path, userns: UserNamespace) -> None:
        self._root = root
        self._userns = userns

    def mount(self, step: ExecStep) -> ExecStep:
        """Mount the step's files where its user can access them; return the updated step."""
        directory = self._root / step.id
        directory.mkdir(parents=True, mode=0o711)
        root = directory / "root"
        root.mkdir()
        bind(step.rootfs, root, recursive=False, propagation="private")
        return replace(step, rootfs=root, mounts=tuple(self._mount_sources(step.mounts, directory)))

    def _mount_sources(self, mounts: Sequence[StepMount], directory: Path) -> list[StepMount]:
        """Mount each source id-mapped below `directory`; return the updated mounts.

        Mounts without a source, or whose owners are already shifted, are returned unchanged.
        """
        mapped_mounts = []
        for number, mount in enumerate(mounts):
            if mount.source is not None and not mount.id_mapped:
                mount_point = directory / str(number)
                if mount.source.is_dir():
                    mount_point.mkdir()
                else:
                    mount_point.touch()
                self._userns.mount_idmapped(mount.source, mount_point)
                mount = replace(mount, source=mount_point)
            mapped_mounts.append(mount)
        return mapped_mounts

    def unmount(self, step_id: str) -> None:
        """Remove a step's mounts. Idempotent."""
        unmount_and_remove(self._root / step_id)


def unmount_and_remove(directory: Path) -> None:
    """Unmount everything below `directory`, and remove it with its mount points."""
    unmount_below(directory)
    with suppress(FileNotFoundError):
        for mount_point in list(directory.iterdir()):
            if mount_point.is_dir():
                mount_point.rmdir()
            else:
                mount_point.unlink()
        directory.rmdir()
