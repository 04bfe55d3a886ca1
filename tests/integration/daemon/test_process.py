"""The daemon as a process: start, claims, signals, socket activation; seen by the docker CLI."""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import time

import pytest

from integration.harness import PATIENCE, SAMPAN, eventually
from sampan.daemon.background import MAX_LOG_BYTES
from sampan.linux import libc
from support.ports import find_free_port
from support.programs import program

DAEMON = (sys.executable, "-m", "sampan.daemon")


def list_words(home, name="d"):
    places = {"data-root": "data", "exec-root": f"exec-{name}", "pidfile": f"{name}.pid"}
    return [*DAEMON, *(f"--{flag}={home / place}" for flag, place in places.items())]


class Process:
    """One daemon with everything of its own below `home`."""

    def __init__(self, home, *flags, name="d"):
        self.home = home
        self.path = home / f"{name}.sock"
        self.log = home / f"{name}.log"
        if not (home / "daemon.json").exists():
            (home / "daemon.json").write_text("{}")
        argv = [*list_words(home, name), "-H", f"unix://{self.path}", *flags]
        with self.log.open("wb") as out:
            argv += ["--config-file", home / "daemon.json"]
            self.child = subprocess.Popen(argv, stdout=out, stderr=out)

    def ready(self):
        eventually(lambda: "daemon ready" in self.log.read_text() or self.child.poll() is not None)
        assert self.child.poll() is None, self.log.read_text()
        return self

    def docker(self, *words):
        argv = [program("docker"), "-H", f"unix://{self.path}", *words]
        return subprocess.check_output(argv, text=True)

    def info(self):
        return json.loads(self.docker("info", "--format", "{{json .}}"))

    def reload(self, settings, said="configuration reloaded"):
        (self.home / "daemon.json").write_text(json.dumps(settings))
        self.child.send_signal(signal.SIGHUP)
        eventually(lambda: said in self.log.read_text())

    def end(self, number=signal.SIGTERM):
        if self.child.poll() is None:
            self.child.send_signal(number)
        return self.child.wait(60 * PATIENCE)


@pytest.fixture
def start(tmp_path):
    """`start("--flag")`: a daemon that is ended with the test."""
    made = []

    def run(*flags, name="d"):
        made.append(Process(tmp_path, *flags, name=name))
        return made[-1]

    yield run
    for process in made:
        process.end()


def test_real_cli_gets_version_and_info(engine):
    version = engine.docker("version", "--format", "{{.Server.APIVersion}} {{.Server.Os}}")
    assert version.stdout == "1.57 linux\n"
    info = engine.docker("info", "-f", "{{.OSType}} {{.Swarm.LocalNodeState}} {{.DockerRootDir}}")
    assert info.stdout == f"linux inactive {engine.home}/data\n"


def test_detached_daemon_answers_when_the_command_returns(tmp_path):
    command = [*list_words(tmp_path), "--detach", "-H", f"unix://{tmp_path}/sock"]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    pid = int((tmp_path / "d.pid").read_text())
    try:
        assert f"engine ready: process {pid}, log {tmp_path}/data/daemon.log" in done.stdout
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(tmp_path / "sock"))
        second = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        assert second.returncode == 1
        assert "is in use by another daemon" in second.stderr
        assert "API listening" not in second.stderr  # only messages of its own start
        os.truncate(tmp_path / "data/daemon.log", MAX_LOG_BYTES + 1)
        os.kill(pid, signal.SIGHUP)
        eventually((tmp_path / "data/daemon.log.1").exists)
    finally:
        process = libc.pidfd_open(pid)
        os.kill(pid, signal.SIGTERM)
        assert select.select([process], [], [], 60)[0]
        os.close(process)
    assert "systemd not told" not in (tmp_path / "data/daemon.log.1").read_text()
    assert 0 < (tmp_path / "data/daemon.log").stat().st_size < MAX_LOG_BYTES


def test_a_killed_daemon_can_restart_and_a_stopped_daemon_leaves_no_files(start, tmp_path):
    first = start().ready()
    identity = first.info()["ID"]
    first.end(signal.SIGKILL)
    assert first.path.exists()
    second = start().ready()
    assert second.info()["ID"] == identity
    assert (tmp_path / "d.pid").read_text() == str(second.child.pid)
    assert second.end() == 0
    assert not second.path.exists()
    assert not (tmp_path / "d.pid").exists()


def test_second_daemon_on_a_data_root_or_an_exec_root_is_refused(start, tmp_path):
    """With the same exec root it would take the first one's containers for leftovers."""
    first = start().ready()
    others = ("--data-root", tmp_path / "data2", "--exec-root", tmp_path / "exec-d")
    for flags, root in (((), "data"), (others, "exec-d")):
        second = start(*flags, name="other")
        assert second.child.wait(60 * PATIENCE) == 1
        said = f"{tmp_path / root} is in use by another daemon (pid {first.child.pid})"
        assert said in second.log.read_text()
    first.docker("version")


@pytest.mark.parametrize("invalid", [{"nosuch": 1}, {"default-runtime": "mine"}])
def test_sighup_reloads_the_config_file_atomically(start, invalid):
    daemon = start().ready()
    assert daemon.info()["Labels"] == []
    settings = {"runtimes": {"mine": {"path": "crun"}}, "default-runtime": "mine", "mtu": 1400}
    settings |= {"default-shm-size": "1m", "default-stop-timeout": 3, "max-concurrent-uploads": 1}
    settings |= {"labels": ["a=b"], "debug": True}
    daemon.reload(settings, "configuration reloaded needs_restart=mtu\n")
    daemon.reload(invalid, "reload refused")
    info = daemon.info()
    assert (info["Labels"], info["Debug"], info["DefaultRuntime"]) == (["a=b"], True, "mine")


def test_reload_emits_an_event_and_applies_registry_and_log_settings(start):
    daemon = start().ready()
    now = time.time()
    settings = {"insecure-registries": ["reg.test:5000"], "registry-mirrors": ["http://m.test"]}
    daemon.reload({**settings, "log-level": "debug"})
    words = ("events", "--since", str(now), "--filter", "type=daemon", "--format", "{{.Action}}")
    assert daemon.docker(*words, "--until", str(time.time())) == "reload\n"
    registry_config = daemon.info()["RegistryConfig"]
    assert registry_config["IndexConfigs"]["reg.test:5000"]["Secure"] is False
    assert registry_config["Mirrors"] == ["http://m.test/"]
    with pytest.raises(subprocess.CalledProcessError):
        daemon.docker("inspect", "nosuch")
    assert b" DEBUG " in daemon.log.read_bytes()


def test_plain_tcp_for_the_network_is_refused_unless_asked_for(start):
    address = f"tcp://127.1:{find_free_port()}"  # loopback, but it counts as a name
    refused = start("-H", address)
    assert refused.child.wait(60 * PATIENCE) == 1
    assert f"refusing to listen on {address} without TLS" in refused.log.read_text()
    allowed = start("-H", address, "--tls=false").ready()
    (warning,) = (text for text in allowed.info()["Warnings"] if "API" in text)
    assert "without encryption" in warning


@pytest.mark.parametrize(
    ("settings", "options", "path", "said"),
    [
        ({"labels": ["a=b"]}, (), "", ""),
        ({"nosuch": 1}, (), "", "don't match any configuration option: nosuch"),
        ({}, ("-H", "tcp://0.0.0.0:2375"), "", "refusing to listen on"),
        ({}, ("--tlsverify", "--tlscert", "/nosuch"), "", "could not load X509 key pair"),
        ({}, (), "/nosuch", "no OCI runtime found"),
        ({}, ("--default-runtime", "io.containerd.runc.v2"), "", ""),
    ],
)
def test_validate_finds_what_the_start_would_refuse(tmp_path, settings, options, path, said):
    file = tmp_path / "daemon.json"
    file.write_text(json.dumps(settings))
    argv = [*DAEMON, "--validate", "--config-file", file, *options]
    environment = {**os.environ, "PATH": path or os.environ["PATH"]}
    done = subprocess.run(argv, check=False, capture_output=True, text=True, env=environment)
    assert (done.returncode, done.stdout) == ((1, "") if said else (0, "configuration OK\n"))
    assert said in done.stderr


def test_sockets_of_systemd_are_served_and_left_in_place(tmp_path):
    path = tmp_path / "activated.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        os.set_inheritable(listener.fileno(), True)
        # The shell takes the place of systemd: descriptor 3, LISTEN_PID is the daemon's own.
        script = f'exec 3<&{listener.fileno()}; LISTEN_FDS=1 LISTEN_PID=$$ exec "$@" -H fd://'
        argv = ["/bin/bash", "-c", script, "-", *list_words(tmp_path)]
        child = subprocess.Popen(argv, pass_fds=[listener.fileno()], stderr=subprocess.DEVNULL)
    try:
        assert subprocess.check_output([SAMPAN, "-H", f"unix://{path}", "ps", "-q"]) == b""
    finally:
        child.terminate()
        assert child.wait(60 * PATIENCE) == 0
    assert path.exists()
