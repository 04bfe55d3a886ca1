"""Create a system user with the host's tools: shadow's useradd, or BusyBox's adduser."""

import shutil
import subprocess

from sampan.errors import Unavailable


def create_system_user(name: str) -> None:
    """Create a system user and a group of that name. Blocks. Raises Unavailable."""
    if shutil.which("useradd"):
        commands = [["useradd", "--system", "--user-group", "--shell", "/bin/false", name]]
    else:
        adduser = ["adduser", "-S", "-D", "-H", "-s", "/bin/false", "-G", name, name]
        commands = [["addgroup", "-S", name], adduser]
    for command in commands:
        try:
            subprocess.run(command, check=True, capture_output=True, timeout=30)
        except (OSError, subprocess.SubprocessError) as error:
            stderr = getattr(error, "stderr", None) or b""
            reason = stderr.decode(errors="replace").strip() or str(error)
            raise Unavailable(
                f"userns-remap: the user {name} couldn't be created: {reason}",
                hint="create it yourself, or specify a range (userns-remap=100000-165535)",
            ) from error
