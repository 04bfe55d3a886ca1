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
_ANSWER_S = 300.0  # a slow machine with many containers


def is_answering(client: Client) -> bool:
    """Return whether the engine answers a ping."""
    try:
        client.call("GET", "/_ping").read()
    except Unavailable:
        return False
    return True


def is_other(docker: Client, ours: Client) -> bool:
    """Return whether an engine other than ours answers at Docker's socket."""
    if not is_answering(docker):
        return False
    return not is_answering(ours) or docker.get("/info")["ID"] != ours.get("/info")["ID"]


def await_answer(client: Client, is_gone: Callable[[], bool] = lambda: False) -> bool:
    """Wait until the engine answers; return False after five minutes, or once `is_gone()`."""
    end_s = time.monotonic() + _ANSWER_S
    while not is_answering(client):
        if is_gone() or time.monotonic() > end_s:
            return False
        time.sleep(0.1)
    return True


def find_own_service(ours: Client) -> str:
    """Return the init system that runs this engine: "systemd", "openrc" or ""."""
    return processes.find_service(processes.find_server(ours.endpoint.path), processes.SAMPAN)


def take_place(docker: Client, ours: Client, drop_in: Path = DROP_IN) -> bool:
    """Link the stopped dockerd's socket to ours and restart this engine. Idempotent.

    With systemd, also writes the `drop_in`. Returns False if the engine isn't a service, and must
    be restarted manually for new settings. Raises Unavailable if it is unreachable after the
    restart.
    """
    socket = Path(docker.endpoint.path)
    if not socket.is_symlink():  # dockerd leaves a stale socket behind
        socket.unlink(missing_ok=True)
        socket.symlink_to(ours.endpoint.path)
    service = find_own_service(ours)
    if service == "systemd":
        drop_in.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(drop_in, f"[Socket]\nSymlinks={socket}\n".encode(), mode=0o644)
        run_command(["systemctl", "daemon-reload"])
        run_command(["systemctl", "stop", *processes.SAMPAN])
        run_command(["systemctl", "start", *processes.SAMPAN])
    elif service == "openrc":
        run_command(["rc-service", "sampan", "restart"])
    if service and not await_answer(ours):
        raise Unavailable("this engine doesn't answer after its restart", hint="see its log")
    return bool(service)


def give_place(docker: Client, drop_in: Path = DROP_IN) -> None:
    """Remove the symlink at Docker's socket and the drop-in, so dockerd can bind. Idempotent."""
    socket = Path(docker.endpoint.path)
    if socket.is_symlink():
        socket.unlink()
    drop_in.unlink(missing_ok=True)
