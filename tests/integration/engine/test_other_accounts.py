"""What other accounts of the host get from the engine's and the hub's folders, tried as them."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from integration.harness import SAMPAN, Engine

NOBODY = 65534
MEMBERS = 4242  # a group
PING = r"""
import socket, sys
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
client.send(b"GET /_ping HTTP/1.0\r\n\r\n")
print(client.recv(99))
"""


def act(*words, groups=()):
    account = {"user": NOBODY, "group": NOBODY, "extra_groups": groups}
    return subprocess.run(words, **account, cwd="/", capture_output=True, text=True, check=False)


def list_readable(root):
    """Return the files below the root that `nobody` can read, if it knows their names."""
    output = subprocess.check_output(["find", root, "-xdev", "-type", "f"], text=True).splitlines()
    assert output
    script = 'for name; do if test -r "$name"; then echo "$name"; fi; done'
    names = act("/bin/sh", "-c", script, "sh", *output).stdout.splitlines()
    return {str(Path(name).relative_to(root)) for name in names}


def open_widely(root):
    """Open a root and what lies directly in it, as a careless copy does."""
    for path in (root, *root.iterdir()):
        path.chmod(0o755 if path.is_dir() else 0o644)


def fill(engine):
    engine.start_idle("db", "-e", "PASSWORD=secret", "-v", "data:/data", "--ipc", "shareable")
    engine.docker("exec", "db", "sh", "-c", "echo private | tee /data/file /dev/shm/file /file")
    engine.sampan("socket", "create", "watcher", "--for", "watch", "--group", str(MEMBERS))
    (engine.home / "context").mkdir()
    (engine.home / "context/Dockerfile").write_text(
        "FROM busybox\nCOPY . /c\nRUN --mount=type=cache,target=/cache touch /cache/file"
    )
    engine.sampan("build", engine.home / "context")


@pytest.mark.parametrize("foreign", [set(), {"www/index.html", "backup/site.tar"}])
def test_permissions_of_existing_root_directories_are_restricted_at_each_start(foreign):
    engine = Engine()
    engine.home.chmod(0o755)
    roots = [engine.home / "data", engine.home / "exec"]
    for root in roots:
        root.mkdir(mode=0o755)
        for name in foreign:
            (root / name).parent.mkdir(mode=0o755)
            (root / name).write_text("somebody else's")

    (roots[0] / "domains").mkdir(mode=0o755)  # empty, and perhaps somebody else's

    def check_closed():
        assert (roots[0] / "domains").stat().st_mode & 0o777 == 0o755
        assert [list_readable(root) for root in roots] == [foreign, foreign]
        identifier = engine.inspect("db")["Id"]
        for name in (f"rootfs/{identifier}/file", f"shm/{identifier}/file"):
            assert (roots[1] / name).exists()
            assert act("/bin/cat", roots[1] / name).returncode
        ping = ("/usr/bin/python3", "-c", PING, roots[1] / "sockets/watcher.sock")
        assert " 200 " in act(*ping, groups=[MEMBERS]).stdout
        assert "Permission denied" in act(*ping).stderr

    with engine.running():
        fill(engine)
        check_closed()
        engine.stop()
        open_widely(roots[0])
        open_widely(roots[1])
        os.chown(roots[0] / "volumes", NOBODY, NOBODY)
        if not foreign:
            roots[1].chmod(0o710)  # as earlier versions left it
        engine.start()
        check_closed()
        engine.home.chmod(0o700)
        late = engine.sampan("socket", "create", "late", "--for=watch", "--group=4242", check=False)
        assert f"no search permission on {engine.home}" in late.stderr


def test_a_first_start_leaves_somebody_elses_directory_of_the_same_name_alone(tmp_path):
    (tmp_path / "containers/shop").mkdir(parents=True)
    places = ("--exec-root", tmp_path / "exec", "--pidfile", tmp_path / "pid")
    words = [SAMPAN, "daemon", "--data-root", tmp_path, *places, "-H", f"unix://{tmp_path}/sock"]
    for _ in range(2):
        done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=25)
        assert "containers contains files that were not created by an engine" in done.stderr
    assert (tmp_path / "containers/shop").exists()


@pytest.mark.parametrize("foreign", [set(), {"mirror/debian.iso"}])
def test_permissions_of_the_hub_root_are_restricted_at_each_start(foreign):
    home = Path(tempfile.mkdtemp(prefix="sampan-test-"))
    home.chmod(0o755)
    for name in foreign:
        (home / name).parent.mkdir(mode=0o755)
        (home / name).write_text("somebody else's")
    (home / "blobs/sha256").mkdir(parents=True)
    for name in ("blobs/sha256/layer", "logins.toml"):
        (home / name).write_text("")
    words = [SAMPAN, "hub", "--root", home, "--listen", "127.0.0.1:0"]
    try:
        for _ in range(2):
            open_widely(home)
            with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as hub:
                try:
                    assert any("hub ready" in line for line in hub.stderr)
                    assert list_readable(home) == foreign
                    assert bool(act("/bin/ls", home).returncode) == (not foreign)
                finally:
                    hub.terminate()
    finally:
        shutil.rmtree(home)
