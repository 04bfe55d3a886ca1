"""Start a test container with the new settings, while Docker's containers still run.

The running engine has other settings. So a second one is started in a temporary directory, with all
settings that affect how containers run. It has no networks: Docker's are still in use.
"""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.client.transport import EngineAddress
from sampan.errors import Unavailable
from sampan.takeover.containers import remove_container
from sampan.takeover.docker_socket import wait_until_reachable

CONTAINER_RUNTIME_SETTINGS = (
    "cgroup-parent",
    "default-cgroupns-mode",
    "default-ipc-mode",
    "default-runtime",
    "default-shm-size",
    "default-ulimits",
    "exec-opts",
    "init",
    "init-path",
    "log-driver",
    "log-opts",
    "no-new-privileges",
    "runtimes",
    "seccomp-profile",
    "userns-remap",
)
# Mounted from the host, so no image is needed.
_HOST_PROGRAM_DIRECTORIES = ("/bin", "/lib", "/lib64", "/usr")
_EMPTY_TAR = bytes(10240)
_STOP_TIMEOUT_S = 60.0


class PreflightFailed(Unavailable):
    def __init__(self, reason: str) -> None:
        super().__init__(
            f"containers wouldn't start here: {reason}",
            hint="nothing was stopped, and Docker is still running; `sampan setup` shows what is "
            "missing",
        )


def run_preflight(text: str, program: list[str], directory: Path) -> None:
    """Start an engine with the daemon.json `text` in `directory`, run a container, and remove both.

    Uses only `CONTAINER_RUNTIME_SETTINGS`. Deletes `directory` before and afterwards. Raises
    PreflightFailed.
    """
    settings = json.loads(text or "{}")
    config = {key: settings[key] for key in CONTAINER_RUNTIME_SETTINGS if key in settings}
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / "daemon.json").write_text(json.dumps(config))
    try:
        with _run_engine(program, directory) as client:
            _run_container(client)
    except EngineError as error:
        raise PreflightFailed(error.detail) from error
    finally:
        shutil.rmtree(directory, ignore_errors=True)


@contextmanager
def _run_engine(program: list[str], directory: Path) -> Iterator[Client]:
    """Run a temporary daemon without networking in `directory`, and yield a client for it.

    Raises PreflightFailed, with the log's last line, if it doesn't start.
    """
    socket = f"unix://{directory}/sock"
    path_args = ("--data-root", directory / "data", "--exec-root", directory / "exec", "-H", socket)
    daemon_args = (
        "--config-file",
        directory / "daemon.json",
        "--pidfile",
        directory / "pid",
        *path_args,
    )
    no_network = ("--bridge", "none", "--iptables=false", "--ip-forward=false")
    with (directory / "log").open("wb") as log:
        engine = subprocess.Popen(
            [*program, "daemon", *daemon_args, *no_network], stderr=log, stdout=log
        )
    try:
        client = Client(EngineAddress(socket))
        if not wait_until_reachable(client, lambda: engine.poll() is not None):
            lines = (directory / "log").read_text(errors="replace").strip().splitlines()
            reason = lines[-1] if lines else "no error message"
            raise PreflightFailed(f"the engine doesn't start with these settings: {reason}")
        yield client
    finally:
        engine.terminate()
        engine.wait(_STOP_TIMEOUT_S)


def _run_container(client: Client) -> None:
    """Run the host's `true` in a test container; raise PreflightFailed if it fails."""
    headers = {"Content-Type": "application/x-tar"}
    query = [("fromSrc", "-"), ("repo", "trial")]
    client.call("POST", "/images/create", query=query, headers=headers, body=_EMPTY_TAR).read()
    binds = [f"{path}:{path}:ro" for path in _HOST_PROGRAM_DIRECTORIES if Path(path).exists()]
    body = {
        "Image": "trial",
        "Cmd": ["true"],
        "HostConfig": {"Binds": binds, "NetworkMode": "none"},
    }
    container_id = client.post("/containers/create", body=body)["Id"]
    try:
        client.post(f"/containers/{container_id}/start")
        if status := client.post(f"/containers/{container_id}/wait")["StatusCode"]:
            raise PreflightFailed(f"`true` exited with status {status}")
    finally:
        remove_container(client, container_id)
