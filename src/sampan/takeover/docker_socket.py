"""Take over dockerd's socket, so that clients of /run/docker.sock reach this engine.

    /run/docker.sock                                  a symlink to our socket
    /etc/systemd/system/sampan.socket.d/docker.conf   makes systemd create that symlink at boot

An engine that is a service is restarted, so that it has Docker's settings before the first
container is made.
"""

import time
from collections.abc import Callable
from pathlib import Path

from sampan.client.api import Client
from sampan.errors import Unavailable
from sampan.lib.atomicfile import write_atomic
from sampan.setup.service import run_command
from sampan.takeover import processes

DROP_IN = Path("/etc/systemd/system/sampan.socket.d/docker.conf")
_START_TIMEOUT_S = 300.0  # a slow machine with many containers


def is_reachable(client: Client) -> bool:
    """Return whether the engine answers a ping; false if the request raises Unavailable."""
    try:
        client.call("GET", "/_ping").read()
    except Unavailable:
        return False
    return True


def is_other_engine(docker: Client, sampan: Client) -> bool:
    """Return whether an engine other than ours answers at Docker's socket."""
    if not is_reachable(docker):
        return False
    return not is_reachable(sampan) or docker.get("/info")["ID"] != sampan.get("/info")["ID"]


def wait_until_reachable(client: Client, is_gone: Callable[[], bool] = lambda: False) -> bool:
    """Wait until the engine answers; return False after five minutes, or once `is_gone()`."""
    deadline_s = time.monotonic() + _START_TIMEOUT_S
    while not is_reachable(client):
        if is_gone() or time.monotonic() > deadline_s:
            return False
        time.sleep(0.1)
    return True


def find_init_system(sampan: Client) -> str:
    """Return the init system that runs this engine: "systemd", "openrc" or ""."""
    return processes.detect_init_system(
        processes.find_listener_pid(sampan.endpoint.path), processes.SAMPAN_UNITS
    )


def take_over_socket(docker: Client, sampan: Client, drop_in: Path = DROP_IN) -> bool:
    """Link the stopped dockerd's socket to ours and restart this engine. Idempotent.

    With systemd, also writes the `drop_in`. Returns False if the engine isn't a service, and must
    be restarted manually for new settings. Raises Unavailable if it is unreachable after the
    restart.
    """
    socket = Path(docker.endpoint.path)
    if not socket.is_symlink():  # dockerd leaves a stale socket behind
        socket.unlink(missing_ok=True)
        socket.symlink_to(sampan.endpoint.path)
    init_system = find_init_system(sampan)
    if init_system == "systemd":
        drop_in.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(drop_in, f"[Socket]\nSymlinks={socket}\n".encode(), mode=0o644)
        run_command(["systemctl", "daemon-reload"])
        run_command(["systemctl", "stop", *processes.SAMPAN_UNITS])
        run_command(["systemctl", "start", *processes.SAMPAN_UNITS])
    elif init_system == "openrc":
        run_command(["rc-service", "sampan", "restart"])
    if init_system and not wait_until_reachable(sampan):
        raise Unavailable("this engine doesn't answer after its restart", hint="see its log")
    return bool(init_system)


def release_socket(docker: Client, drop_in: Path = DROP_IN) -> None:
    """Remove the symlink at Docker's socket and the drop-in, so dockerd can bind. Idempotent."""
    socket = Path(docker.endpoint.path)
    if socket.is_symlink():
        socket.unlink()
    drop_in.unlink(missing_ok=True)
