"""Report a service's state to systemd (sd_notify's protocol)."""

import logging
import os
import socket

from sampan.lib.log import fields

log = logging.getLogger(__name__)


def notify(state: str) -> None:
    """Send a state such as `READY=1` to NOTIFY_SOCKET, if that is set.

    A refused connection is ignored, and other failures are only logged.
    """
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.connect(address)
            channel.sendall(state.encode())
    except ConnectionRefusedError:
        return  # the command that waited for the startup has exited
    except OSError as error:
        log.warning(fields("systemd not told", state=state, reason=error))
