"""Find the host's static BusyBox and tini, and install them in a directory. All functions block."""

import shutil
import subprocess
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.debug.supervision import install_supervisor
from sampan.errors import Unsupported
from sampan.lib.dependencies import BUSYBOX, INIT
from sampan.lib.files.linkage import is_static

_LIST_TIMEOUT_S = 30


class Toolbox(Struct, frozen=True):
    program: Path
    applets: frozenset[str]
    reaper: Path | None

    def install(self, directory: Path) -> None:
        """Create the directory, with BusyBox and a symlink for each applet, for use by any user."""
        directory.mkdir()
        directory.chmod(0o755)
        shutil.copyfile(self.program, directory / "busybox").chmod(0o755)
        if self.reaper is not None:
            install_supervisor(self.reaper, directory)
        for applet in self.applets:
            (directory / applet).symlink_to("busybox")


def load_toolbox() -> Toolbox:
    """Return the host's BusyBox. Raises Unsupported if it is missing or dynamically linked."""
    program = BUSYBOX.find()
    if not program or not is_static(Path(program)):
        reason = f"{program} is not statically linked" if program else "it is not installed"
        raise Unsupported(
            f"debug needs a static BusyBox on the engine's host, but {reason}", hint=BUSYBOX.hint()
        )
    listing = subprocess.check_output(
        [program, "--list"], env={}, text=True, timeout=_LIST_TIMEOUT_S
    )
    init = INIT.find()
    reaper = Path(init) if init and is_static(Path(init)) else None
    return Toolbox(Path(program), frozenset(listing.split()) - {"busybox"}, reaper)
