"""Ask the init system whether the whole host is shutting down, or only this service."""

import logging
import subprocess
from pathlib import Path

from sampan.lib.log import fields

log = logging.getLogger(__name__)

SYSTEMD = Path("/run/systemd/system")  # sd_booted(3)
OPENRC_LEVEL = Path("/run/openrc/softlevel")
_ANSWER_S = 20.0  # the host is busy during shutdown


def is_machine_stopping() -> bool:
    """Return whether the host is shutting down or rebooting; False if unknown. Blocks."""
    if not SYSTEMD.is_dir():
        return OPENRC_LEVEL.exists() and OPENRC_LEVEL.read_text().strip() in {"shutdown", "reboot"}
    asking = ["systemctl", "is-system-running"]
    try:
        done = subprocess.run(asking, capture_output=True, timeout=_ANSWER_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        log.warning(fields("systemd not asked", reason=error))
        return False
    return done.stdout.strip() == b"stopping"
