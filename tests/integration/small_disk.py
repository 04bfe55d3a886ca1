"""An engine whose disk is full whenever a test wants that."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from integration.harness import Engine

MIB = 1 << 20
FULL = "no space left on device"


class SmallDisk:
    """A tmpfs, and a file in it that takes the room away."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._ballast = root / "ballast"

    def leave(self, size_bytes: int) -> None:
        with self._ballast.open("ab", buffering=0) as out, suppress(OSError):  # full already
            while (excess := self._free() - size_bytes) > 0:
                out.write(bytes(min(excess, MIB)))

    def make_room(self) -> None:
        self._ballast.unlink(missing_ok=True)

    def _free(self) -> int:
        facts = os.statvfs(self._root)
        return facts.f_bavail * facts.f_bsize


@contextmanager
def engine_on_small_disk(*options: str, size_mib: int = 64) -> Iterator[Engine]:
    """Its data root has that much, and busybox in it."""
    engine = Engine(*options)
    root = engine.home / "data"
    root.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "none", root], check=True)
    try:
        engine.start()
        engine.import_busybox()
        yield engine
        engine.shut()
    finally:
        subprocess.run(["umount", root], check=True)
    shutil.rmtree(engine.home)
    engine.check_nothing_is_left()
