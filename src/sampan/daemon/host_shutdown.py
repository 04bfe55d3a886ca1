"""Ask the init system whether the whole host is shutting down, or only this service."""

import logging
import subprocess
from pathlib import Path

from sampan.lib.log import fields

log = logging.getLogger(__name__)

SYSTEMD_RUN_DIR = Path("/run/systemd/system")  # sd_booted(3)
OPENRC_LEVEL_FILE = Path("/run/openrc/softlevel")
_SYSTEMCTL_TIMEOUT_S = 20.0  # the host is busy during shutdown


def is_host_shutting_down() -> bool:
    """Return whether the host is shutting down or rebooting, according to systemd or OpenRC.

    Blocks for up to 20 s. Returns False if unknown; a failure to run `systemctl` is logged.
    """
    if not SYSTEMD_RUN_DIR.is_dir():
        return OPENRC_LEVEL_FILE.exists() and OPENRC_LEVEL_FILE.read_text().strip() in {
            "shutdown",
            "reboot",
        }
    command = ["systemctl", "is-system-running"]
    try:
        result = subprocess.run(
            command, capture_output=True, timeout=_SYSTEMCTL_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        log.warning(fields("systemd not asked", reason=error))
        return False
    return result.stdout.strip() == b"stopping"
