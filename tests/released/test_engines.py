"""A released engine writes its data and is killed; today's opens it, and serves the old client."""

import signal
import subprocess
from contextlib import suppress

import pytest

from integration.backup.scenes import make_repository
from integration.harness import SAMPAN, Engine, eventually, read_page
from released.versions import RELEASES, find_program, mark_older_as_slow
from sampan.swarm.node.identity import PEER_PORT_OFFSET
from support.ports import find_free_port

pytestmark = pytest.mark.timeout(300)
WITH_BACKUPS = mark_older_as_slow(RELEASES[2:])
PROJECT = """
services:
  web:
    image: busybox
    command: sleep 600
    stop_signal: KILL
    environment: {{WORD: {word}}}
"""
SERVE = "echo page >/data/index.html; chown 12:34 /data/index.html; exec httpd -f -h /data"
FACTS = "{{.Id}} {{.Image}} {{json .Config.Env}} {{json .Config.Cmd}} {{json .Config.Labels}} "
FACTS += "{{.HostConfig.Memory}} {{.HostConfig.RestartPolicy.Name}} {{.State.ExitCode}} "
FACTS += "{{range .Mounts}}{{.Name}}:{{.Destination}}{{end}}"


class Upgraded(Engine):
    """An engine that begins as a release. `old` and `new` run the two clients."""

    def __init__(self, commit):
        super().__init__()
        self.program = self.released = find_program(commit)

    def old(self, *words, **options):
        return self._run([self.released, *words], **options).stdout.strip()

    def new(self, *words, **options):
        return self.sampan(*words, **options).stdout.strip()

    def upgrade(self):
        self.program = SAMPAN
        self.restart(signal.SIGKILL)

    def read_volume(self, name):
        return self.run_script("cat /data/file", "-v", f"{name}:/data").stdout.strip()

    def write_volume(self, name, text):
        self.run_script(f"echo {text} >/data/file", "-v", f"{name}:/data")

    def describe(self):
        """Return what the engine has stored, as the docker CLI shows it."""
        commands = (
            ("images", "--format", "{{.Repository}}:{{.Tag}} {{.ID}}"),
            ("inspect", "-f", FACTS, *self.docker("ps", "-aq").stdout.split()),
            ("volume", "ls", "--format", "{{.Name}} {{.Labels}}"),
            ("network", "inspect", "-f", "{{.Id}} {{.Labels}} {{json .IPAM.Config}}", "kept"),
        )
        return [sorted(self.docker(*words).stdout.splitlines()) for words in commands]


def write_project(folder, word):
    (folder / "compose.yaml").write_text(PROJECT.format(word=word))
    return ("compose", "-p", "kept", "-f", folder / "compose.yaml")


@pytest.mark.parametrize("commit", mark_older_as_slow(RELEASES))
def test_the_data_and_the_client_of_a_release_work_with_the_current_engine(commit, tmp_path):
    with Upgraded(commit).running() as engine:
        old = engine.old
        address = f"127.0.0.1:{find_free_port()}"
        (tmp_path / "Dockerfile").write_text("FROM busybox\nENV WORD=built\nRUN echo a >/layer\n")
        old("build", "-t", "kept/app:1", tmp_path)
        old("network", "create", "--label", "a=b", "kept")
        old("volume", "create", "--label", "a=b", "pages")
        flags = ("--network", "kept", "-p", f"{address}:80", "-v", "pages:/data", "-m", "64m")
        old(
            "run",
            "-d",
            "--name",
            "web",
            "--restart",
            "always",
            *flags,
            "kept/app:1",
            "sh",
            "-c",
            SERVE,
        )
        old(
            "run",
            "--name",
            "ended",
            "busybox",
            "sh",
            "-c",
            "echo said | tee /own; exit 3",
            check=False,
        )
        old("commit", "ended", "kept/committed")
        old("create", "--name", "unstarted", "kept/app:1", "sh", "-c", "echo $WORD $(cat /layer)")
        compose = write_project(tmp_path, "one")
        old(*compose, "up", "-d")
        assert read_page(address) == "page\n"
        before = engine.describe()
        pid = engine.read_state("web")["Pid"]

        engine.upgrade()
        assert (engine.describe(), engine.read_state("web")["Pid"]) == (before, pid)
        assert old("logs", "ended") == old("run", "--rm", "kept/committed", "cat", "/own") == "said"
        assert old("start", "-a", "unstarted") == "built a"
        assert old("exec", "web", "stat", "-c", "%u:%g", "/data/index.html") == "12:34"
        old("restart", "-t", "0", "web")
        assert read_page(address) == "page\n"
        assert old("run", "--rm", "--network", "kept", "busybox", "wget", "-qO-", "web") == "page"
        first = engine.inspect("kept-web-1")["Id"]
        engine.new(*compose, "up", "-d")
        assert engine.inspect("kept-web-1")["Id"] == first
        check_client(engine, tmp_path)


def check_client(engine, folder):
    """Run the old client's main commands."""
    old = engine.old
    (folder / "Dockerfile").write_text("FROM kept/app:1\nCOPY compose.yaml /\nRUN echo b >/layer\n")
    old("build", "-t", "kept/app:2", folder)
    old("save", "-o", folder / "app.tar", "kept/app:2")
    old("rmi", "kept/app:2")
    old("load", "-i", folder / "app.tar")
    assert old("run", "--rm", "-i", "kept/app:2", "cat", "-", "/layer", stdin="a") == "ab"
    old("cp", "web:/layer", folder / "copied")
    assert (folder / "copied").read_text() == "a\n"
    compose = write_project(folder, "two")
    old(*compose, "up", "-d")
    assert old(*compose, "exec", "-T", "web", "sh", "-c", "echo $WORD") == "two"
    old(*compose, "down")
    assert "kept" in old("network", "ls")
    assert "web" in old("stats", "--no-stream")
    for words in (("version",), ("info",), ("system", "df"), ("system", "prune", "-f")):
        assert old(*words)


@pytest.mark.parametrize("commit", WITH_BACKUPS)
def test_backups_trash_snapshots_jobs_and_history_survive_an_upgrade(commit, tmp_path):
    with Upgraded(commit).running() as engine:
        old = engine.old
        new = engine.new
        for name in ("saved", "removed"):
            engine.write_volume(name, "first")
        engine.start_idle("user", "-v", "saved:/data", "-e", "WORD=kept", "--stop-signal", "KILL")
        old("backup", "--to", *make_repository(tmp_path), "--schedule", "off", timeout=200)
        old("volume", "snapshot", "saved", "before")
        old("volume", "rm", "removed")
        old("job", "create", "--schedule", "30 3 1 1 *", "nightly", "busybox", "echo", "ran")
        old("job", "run", "nightly")
        for word in ("one", "two"):
            old(*write_project(tmp_path, word), "up", "-d")

        engine.upgrade()
        assert "30 3 1 1 *" in new("job", "ls") in old("job", "ls")
        assert eventually(lambda: new("job", "logs", "nightly")) == "ran"
        new("compose", "-p", "kept", "rollback")
        assert new("exec", "kept-web-1", "sh", "-c", "echo $WORD") == "one"
        assert "kept" in old("compose", "ls")
        old("compose", "-p", "kept", "history")
        old("trash", "restore", "removed")
        assert engine.read_volume("removed") == "first"
        new("rm", "-f", "user")
        engine.write_volume("saved", "second")
        new("volume", "rollback", "saved", "before")
        assert engine.read_volume("saved") == "first"
        new("volume", "rm", "saved")
        assert "complete" in old("backup", "ls")
        old("restore", timeout=200)
        assert new("exec", "user", "sh", "-c", "echo $WORD $(cat /data/file)") == "kept first"
        old("backup", timeout=200)


@pytest.mark.parametrize("commit", mark_older_as_slow(RELEASES))
def test_a_swarm_keeps_working_after_an_upgrade(commit):
    with Upgraded(commit).running() as engine:
        old = engine.old
        at = f"127.0.0.1:{find_free_port(PEER_PORT_OFFSET)}"
        ports = ("--data-path-port", str(find_free_port()))
        old("swarm", "init", "--advertise-addr", at, "--listen-addr", at, *ports)
        try:
            old("secret", "create", "word", "-", stdin="s3cret")
            old("config", "create", "conf", "-", stdin="a=b")
            old("node", "update", "--label-add", "disk=ssd", old("node", "ls", "-q"))
            flags = ("--secret", "word", "--config", "conf", "--stop-signal", "KILL")
            flags += ("--constraint", "node.labels.disk==ssd", "--no-resolve-image")
            old("service", "create", "-d", "--name", "kept", *flags, "busybox", "sleep", "600")
            first = eventually(lambda: old("ps", "-q"))

            engine.upgrade()
            eventually(lambda: "1/1" in old("service", "ls", check=False))
            old("service", "scale", "-d", "kept=2")
            (second,) = eventually(lambda: set(old("ps", "-q").split()) - {first})
            assert old("exec", second, "cat", "/run/secrets/word", "/conf") == "s3creta=b"
            assert engine.read_state(first)["Running"]
        finally:
            with suppress(subprocess.TimeoutExpired):
                engine.docker("swarm", "leave", "--force", check=False)
