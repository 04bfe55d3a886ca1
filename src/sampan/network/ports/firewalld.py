"""Put our bridges into firewalld's zone `trusted`, so that containers can send.

No rule of ours could help: packets never return from firewalld's zones. The setting lasts until
firewalld exits, and is then applied again. A bridge that has another zone keeps it. Published ports
work without this.
"""

import logging
import shutil
import subprocess
from collections.abc import Callable, Iterable

from sampan.lib.log import fields

log = logging.getLogger(__name__)

ZONE = "trusted"
_SERVICE = "org.fedoraproject.FirewallD1"
_CALL_TIMEOUT_S = 5
_PROCESS_TIMEOUT_S = 10.0


def call_zones(method: str, *arguments: str) -> str:
    """Call firewalld's zone interface with string arguments; return busctl's output.

    Raises OSError or SubprocessError.
    """
    busctl = shutil.which("busctl")
    if busctl is None:
        raise FileNotFoundError("busctl (of systemd) is missing")
    target = (_SERVICE, f"/{_SERVICE.replace('.', '/')}", f"{_SERVICE}.zone", method)
    signature = ("s" * len(arguments),) if arguments else ()
    result = subprocess.run(
        [
            busctl,
            "--system",
            f"--timeout={_CALL_TIMEOUT_S}",
            "call",
            *target,
            *signature,
            *arguments,
        ],
        check=True,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_PROCESS_TIMEOUT_S,
    )
    return result.stdout


class Firewalld:
    """A client of firewalld, for hosts where it runs. Owned by the networking thread."""

    def __init__(self, call: Callable[..., str] = call_zones) -> None:
        self._call = call
        self._trusted: set[str] = set()
        self.failed = False  # the last call failed; firewalld may just be starting

    def trust(self, bridges: Iterable[str], *, keep: bool = False) -> None:
        """Add bridges without a zone to `trusted`; unless `keep`, remove previously added others.

        A failure is logged and sets `failed`.
        """
        desired = set(bridges)
        try:
            zones = self._call("getActiveZones")
            for name in sorted(desired):
                if f'"{name}"' not in zones:
                    self._call("addInterface", ZONE, name)
                    log.info(fields("firewalld.trusts", bridge=name))
            for name in () if keep else self._trusted - desired:
                if f'"{name}"' in zones:
                    self._call("removeInterface", ZONE, name)
        except (OSError, subprocess.SubprocessError) as error:
            message = getattr(error, "stderr", "") or str(error)
            log.warning(fields("firewalld.refused", reason=message.strip()))
            self.failed = True
            return
        self.failed = False
        self._trusted = desired | self._trusted if keep else desired
