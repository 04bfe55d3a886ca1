"""`userns-remap`: root in a container is nobody on the machine, and nothing else changes.

What is on the disk has the containers' owners. So a container, a volume and an image that were made
with the setting serve without it, and the other way round.
"""

import subprocess
import tarfile
from pathlib import Path

import pytest

from integration.harness import Engine, eventually

REMAPPED = ("--userns-remap", "700000-765535")
FIRST = 700000


@pytest.fixture(scope="module")
def mapped():
    engine = Engine(*REMAPPED)
    engine.home.chmod(0o711)
    with engine.running():
        yield engine


@pytest.fixture(autouse=True)
def cleaned(mapped):
    yield
    mapped.remove_containers()


def switch(engine, *running, options=()):
    """Whom these containers run as afterwards."""
    engine.options = tuple(options)
    engine.restart()
    return users(engine, *running)


def users(engine, *names):
    return [owner(Path(f"/proc/{engine.read_state(name)['Pid']}"))[0] for name in names]


def run(engine, *words):
    return engine.docker("run", "--rm", *words).stdout


def owner(path):
    file_stat = path.stat()
    return file_stat.st_uid, file_stat.st_gid


def test_debug_works_for_running_and_stopped_containers(mapped):
    script = "debug", "debugged", "sh", "-c", "stat -c %u /tmp/file"
    mapped.sampan("run", "-d", "--name=debugged", "--user=1000", "busybox", "sleep", "600")
    mapped.sampan("exec", "debugged", "touch", "/tmp/file")
    assert mapped.sampan(*script, stdin="").stdout == "1000\n"
    mapped.sampan("stop", "-t0", "debugged")
    assert mapped.sampan(*script, stdin="").stdout == "1000\n"
    mapped.sampan("rm", "debugged")


def test_root_is_an_ordinary_user_outside(mapped, tmp_path):
    tmp_path.chmod(0o777)
    (tmp_path / "secret").write_text("x")
    (tmp_path / "secret").chmod(0o600)
    bind = ("-v", f"{tmp_path}:/host")
    assert run(mapped, *bind, "busybox", "sh", "-c", "id -u; touch /host/new").strip() == "0"
    assert owner(tmp_path / "new") == (FIRST, FIRST)
    assert mapped.docker("run", "--rm", *bind, "busybox", "cat", "/host/secret", check=False).stderr
    mapped.start_idle("cc")
    assert users(mapped, "cc") == [FIRST]
    look = ("setpriv", "--reuid", str(FIRST), "--regid", str(FIRST), "--clear-groups", "ls")
    layers = mapped.home / "exec/shifted/snapshots"
    assert list(layers.iterdir())
    assert subprocess.run([*look, layers], check=False, capture_output=True).returncode
    assert "name=userns" in mapped.docker("info", "-f", "{{.SecurityOptions}}").stdout


def test_file_owners_are_correct_inside_and_outside_the_container(mapped, tmp_path):
    mapped.docker("create", "--name", "cc", "-v", "vol:/vol", "busybox", "sleep", "60")
    (tmp_path / "file").write_text("x")
    mapped.docker("cp", tmp_path / "file", "cc:/vol/stopped")
    mapped.docker("start", "cc")
    mapped.docker("cp", tmp_path / "file", "cc:/running")
    script = "chown 33:34 /running; touch /vol/own; stat -c %u:%g /running /vol/* /etc/hosts"
    said = mapped.docker("exec", "cc", "sh", "-c", script).stdout.split()
    assert said == ["33:34", "0:0", "0:0", "0:0"]
    assert owner(mapped.home / "data/volumes/vol/_data/own") == (0, 0)
    (tmp_path / "copied").write_text(mapped.docker("cp", "cc:/running", "-").stdout)
    mapped.docker("export", "-o", tmp_path / "exported", "cc")
    for name in ("copied", "exported"):
        with tarfile.open(tmp_path / name) as archive:
            member = archive.getmember("running")
        assert (member.uid, member.gid) == (33, 34)
    mapped.docker("commit", "cc", "committed")
    assert run(mapped, "committed", "stat", "-c", "%u:%g", "/running") == "33:34\n"


def test_builds_are_remapped_and_their_images_work_without_remapping(mapped, tmp_path):
    lines = [
        "FROM busybox AS one",
        "RUN cat /proc/self/uid_map; touch /one; chown 33:34 /one",
        "FROM busybox",
        "COPY --chown=5:6 Dockerfile /copied",
        "RUN --mount=from=one,target=/one --mount=type=cache,target=/cache,uid=7 \\",
        "    --mount=target=/c \\",
        "    stat -c =%u:%g /one/one /cache /c/Dockerfile /copied && touch /made",
    ]
    (tmp_path / "Dockerfile").write_text("\n".join(lines))
    said = mapped.sampan("build", "--progress", "plain", "-t", "built", tmp_path)
    seen = [line.rpartition("=")[2] for line in (said.stderr + said.stdout).splitlines()]
    owners = ["33:34", "7:0", "0:0", "5:6"]
    assert [entry for entry in seen if entry in owners] == owners
    assert f" {FIRST} " in said.stderr + said.stdout
    words = ("--userns", "host", "built", "stat", "-c", "%u", "/made", "/copied")
    assert run(mapped, *words).split() == ["0", "5"]


def test_containers_share_namespaces(mapped):
    mapped.start_idle("cc", "--ipc", "shareable")
    mapped.restart()  # from now on there is another user namespace
    shared = ("--network", "container:cc", "--pid", "container:cc", "--ipc", "container:cc")
    assert "sleep 60" in run(mapped, *shared, "busybox", "ps")
    mapped.start_idle("host", "--userns", "host")
    words = ("run", "--rm", "--network", "container:host", "busybox", "true")
    assert "different user namespace" in mapped.docker(*words, check=False).stderr


def test_privileged_mode_and_host_namespaces_require_userns_host(mapped):
    words = ("--privileged", "--network", "host", "--pid", "host", "busybox", "id", "-u")
    refused = mapped.docker("run", "--rm", *words, check=False).stderr
    assert "privileged mode is incompatible with user namespaces" in refused
    assert run(mapped, "--userns", "host", *words) == "0\n"


def test_switching_loses_nothing(mapped):
    """Made with it, run without, and with it again; one that can't have it stays as it was."""
    script = "stat -c %u /vol/one /one; touch /vol/one /one; sleep 60"
    words = ("-v", "kept:/vol", "busybox", "sh", "-c", script)
    mapped.docker("run", "-d", "--name", "cc", *words)
    assert switch(mapped, "cc") == [FIRST]
    mapped.start_idle("pp", "--privileged")
    assert mapped.docker("exec", "cc", "stat", "-c", "%u", "/one").stdout == "0\n"
    mapped.docker("restart", "-t", "0", "cc")
    assert switch(mapped, "cc", "pp", options=REMAPPED) == [0, 0]
    mapped.docker("exec", "cc", "touch", "/two")
    mapped.docker("restart", "-t", "0", "cc", "pp")
    assert users(mapped, "cc", "pp") == [FIRST, 0]
    assert mapped.docker("exec", "cc", "stat", "-c", "%u", "/two").stdout == "0\n"
    assert mapped.docker("logs", "cc").stdout.split() == ["0"] * 4


def test_a_restricted_socket_belongs_to_the_containers_root(mapped):
    place = "/var/run/docker.sock"
    mapped.start_idle("proxy", "-v", f"{mapped.socket}:{place}", "-l", "org.sampan.socket=watch")
    mapped.restart()
    facts = ("exec", "proxy", "stat", "-c", "%F %u %h", place)
    eventually(lambda: mapped.docker(*facts, check=False).stdout == "socket 0 1\n")
