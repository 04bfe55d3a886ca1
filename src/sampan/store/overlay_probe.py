"""Test with a small overlay mount whether a directory's file system can hold layers.

overlayfs itself cannot, nor can some network file systems. This affects an engine in a container
whose data root is not on a volume.
"""

import os
import tempfile
from pathlib import Path

from sampan.errors import Unsupported
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import describe_overlay, mount_all, unmount, unmount_below
from sampan.linux.privileges import NESTING_HINT, read_privileges

_PROBE_PREFIX = "trial-"


class OverlayUnsupported(Unsupported):
    def __init__(self, root: Path, reason: str) -> None:
        super().__init__(
            f"{root} can't hold images: its file system ({find_mount(root).fstype}) refuses overlay"
            f" mounts: {reason}",
            hint="put the data root on a disk; in a privileged container, on a volume"
            + (f"; {NESTING_HINT}" if read_privileges().ids else ""),
        )


def unmount_stale_probe(directory: Path) -> None:
    """Unmount a probe mount that a killed daemon left in `directory`."""
    if directory.name.startswith(_PROBE_PREFIX):
        unmount_below(directory)


def probe_overlay(
    root: Path,
    options: tuple[str, ...],
    *,
    shifted_root: Path | None = None,
    owner: tuple[int, int] | None = None,
) -> None:
    """Mount and remove a test overlay in `root`. Raises OverlayUnsupported on failure.

    `shifted_root` is the ID-mapped mount of `root` for `owner`.
    """
    with tempfile.TemporaryDirectory(dir=root, prefix=_PROBE_PREFIX) as directory:
        names = ("l", "u", "w", "t")
        for name in names:
            (Path(directory) / name).mkdir()
        base = (shifted_root or root) / Path(directory).name
        lower, upper, work = (base / name for name in names[:3])
        target = Path(directory) / "t"
        overlay = describe_overlay([lower], upper=upper, work=work, options=options, owner=owner)
        try:
            mount_all([overlay], target)
        except OSError as error:
            raise OverlayUnsupported(root, os.strerror(error.errno or 0).lower()) from error
        unmount(target)
