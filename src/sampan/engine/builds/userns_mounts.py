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


class ShownFiles:
    """Creates and removes the mounts of steps. All methods block."""

    def __init__(self, root: Path, userns: UserNamespace) -> None:
        self._root = root
        self._userns = userns

    def show(self, step: ExecStep) -> ExecStep:
        """Mount the step's files where its user can access them; return the updated step."""
        folder = self._root / step.id
        folder.mkdir(parents=True, mode=0o711)
        root = folder / "root"
        root.mkdir()
        bind(step.rootfs, root, recursive=False, propagation="private")
        return replace(step, rootfs=root, mounts=tuple(self._show_mounts(step.mounts, folder)))

    def _show_mounts(self, mounts: Sequence[StepMount], folder: Path) -> list[StepMount]:
        """Mount each unshifted source id-mapped below `folder`; return the updated mounts."""
        mapped_mounts = []
        for number, mount in enumerate(mounts):
            if mount.source is not None and not mount.shifted:
                place = folder / str(number)
                if mount.source.is_dir():
                    place.mkdir()
                else:
                    place.touch()
                self._userns.show(mount.source, place)
                mount = replace(mount, source=place)
            mapped_mounts.append(mount)
        return mapped_mounts

    def hide(self, step_id: str) -> None:
        """Remove a step's mounts. Idempotent."""
        hide_below(self._root / step_id)


def hide_below(folder: Path) -> None:
    """Unmount everything below `folder`, and remove it with its mount points."""
    unmount_below(folder)
    with suppress(FileNotFoundError):
        for place in list(folder.iterdir()):
            if place.is_dir():
                place.rmdir()
            else:
                place.unlink()
        folder.rmdir()
