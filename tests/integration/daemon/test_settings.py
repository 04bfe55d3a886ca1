"""Settings of an ordinary daemon.json, seen from inside a container and over the daemon's end."""

import json
import signal
import urllib.request
from pathlib import Path

import pytest

from integration.harness import running_engine

SETTINGS = {
    "default-shm-size": "32M",
    "default-ulimits": {"core": {"Name": "core", "Soft": 0, "Hard": 0}},
    "no-new-privileges": True,
    "default-ipc-mode": "shareable",
    "default-cgroupns-mode": "private",
    "experimental": True,
    "live-restore": False,
    "shutdown-timeout": 0,
    "log-format": "json",
    "dns": ["192.0.2.53"],
}


@pytest.fixture
def engine(tmp_path):
    file = tmp_path / "daemon.json"
    file.write_text(json.dumps(SETTINGS))
    with running_engine("--config-file", str(file), "--metrics-addr", "127.0.0.1:0") as made:
        yield made


def test_containers_get_the_daemon_defaults_and_stop_with_the_daemon(engine, tmp_path):
    step = f"[ $(readlink /proc/self/ns/cgroup) != '{Path('/proc/self/ns/cgroup').readlink()}' ]"
    (tmp_path / "Dockerfile").write_text(f"FROM busybox\nRUN {step}\n")
    engine.sampan("build", "-q", tmp_path)
    script = "df -m /dev/shm | tail -1; ulimit -c; grep NoNewPrivs /proc/self/status"
    shm, core, privileges = engine.run_script(script).stdout.splitlines()
    assert (shm.split()[1], core, privileges.split()[1]) == ("32", "0", "1")
    resolver = engine.docker("run", "--rm", "busybox", "cat", "/etc/resolv.conf").stdout
    assert "nameserver 192.0.2.53\n" in resolver
    engine.start_idle("kept", "--restart=always")
    engine.start_idle("plain")
    info = engine.call("GET", "/info")
    assert (info["ExperimentalBuild"], info["LiveRestoreEnabled"]) == (True, False)
    engine.stop(signal.SIGTERM)
    last = json.loads(engine.log.read_text().splitlines()[-1])
    assert (last["level"], last["msg"]) == ("info", "daemon stopped")
    engine.start()
    (line,) = [line for line in engine.log.read_text().splitlines() if "metrics" in line][-1:]
    address = json.loads(line)["msg"].partition("address=")[2]
    with urllib.request.urlopen(f"http://{address}/metrics") as answer:
        assert b"engine_daemon_container_states_containers" in answer.read()
    state = engine.read_state("plain")
    assert (state["Running"], state["ExitCode"]) == (False, 137)
    engine.wait_for("kept", "running")
