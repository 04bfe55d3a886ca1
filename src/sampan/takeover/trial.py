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
from sampan.takeover.docker_socket import await_answer

HOW_CONTAINERS_RUN = (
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
_PROGRAMS = ("/bin", "/lib", "/lib64", "/usr")  # mounted from the host, so no image is needed
_EMPTY_TAR = bytes(10240)
_END_S = 60.0


class NothingStarts(Unavailable):
    def __init__(self, why: str) -> None:
        super().__init__(
            f"containers wouldn't start here: {why}",
            hint="nothing was stopped, and Docker is still running; `sampan setup` shows what is "
            "missing",
        )


def try_settings(text: str, program: list[str], folder: Path) -> None:
    """Start an engine with the daemon.json `text` in `folder`, run a container, and remove both.

    Raises NothingStarts.
    """
    settings = json.loads(text or "{}")
    kept = {key: settings[key] for key in HOW_CONTAINERS_RUN if key in settings}
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    (folder / "daemon.json").write_text(json.dumps(kept))
    try:
        with _run_engine(program, folder) as client:
            _run_container(client)
    except EngineError as error:
        raise NothingStarts(error.detail) from error
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def _run_engine(program: list[str], folder: Path) -> Iterator[Client]:
    """Run a temporary daemon without networking in `folder`, and yield a client for it."""
    socket = f"unix://{folder}/sock"
    places = ("--data-root", folder / "data", "--exec-root", folder / "exec", "-H", socket)
    own = ("--config-file", folder / "daemon.json", "--pidfile", folder / "pid", *places)
    no_network = ("--bridge", "none", "--iptables=false", "--ip-forward=false")
    with (folder / "log").open("wb") as log:
        engine = subprocess.Popen([*program, "daemon", *own, *no_network], stderr=log, stdout=log)
    try:
        client = Client(EngineAddress(socket))
        if not await_answer(client, lambda: engine.poll() is not None):
            lines = (folder / "log").read_text(errors="replace").strip().splitlines()
            why = lines[-1] if lines else "no error message"
            raise NothingStarts(f"the engine doesn't start with these settings: {why}")
        yield client
    finally:
        engine.terminate()
        engine.wait(_END_S)


def _run_container(client: Client) -> None:
    """Run the host's `true` in a test container; raise NothingStarts if it fails."""
    headers = {"Content-Type": "application/x-tar"}
    query = [("fromSrc", "-"), ("repo", "trial")]
    client.call("POST", "/images/create", query=query, headers=headers, body=_EMPTY_TAR).read()
    binds = [f"{path}:{path}:ro" for path in _PROGRAMS if Path(path).exists()]
    body = {
        "Image": "trial",
        "Cmd": ["true"],
        "HostConfig": {"Binds": binds, "NetworkMode": "none"},
    }
    identifier = client.post("/containers/create", body=body)["Id"]
    try:
        client.post(f"/containers/{identifier}/start")
        if status := client.post(f"/containers/{identifier}/wait")["StatusCode"]:
            raise NothingStarts(f"`true` exited with status {status}")
    finally:
        remove_container(client, identifier)
