"""A full disk: what can't be stored is refused in plain words, what is there goes on, and once
there is room again everything works."""

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.bench.filling import archive_images
from integration.harness import BUSYBOX, Engine, busybox_rootfs
from integration.killing import check_whole
from integration.scripted_registry import ScriptedRegistry, layer_tar
from integration.small_disk import FULL, MIB, SmallDisk, engine_on_small_disk

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def small_engine() -> Iterator[Engine]:
    with engine_on_small_disk() as engine:
        yield engine


@pytest.fixture
def disk(small_engine: Engine) -> Iterator[SmallDisk]:
    disk = SmallDisk(small_engine.home / "data")
    disk.leave(8 * MIB)
    yield disk
    (small_engine.home / "data" / "ballast").unlink(missing_ok=True)
    small_engine.remove_containers()


def _check_only_busybox_is_there(engine: Engine) -> None:
    assert engine.docker("images", "-a", "--format", "{{.Repository}}").stdout == "busybox\n"
    check_whole(engine)


def test_pull_says_so_leaves_nothing_and_works_later(small_engine: Engine, disk: SmallDisk):
    with ScriptedRegistry() as registry:
        small = layer_tar({"small": os.urandom(MIB)})
        name = registry.add(
            "app", busybox_rootfs(), small, layer_tar({"big": os.urandom(12 * MIB)})
        )
        failed = small_engine.docker("pull", name, check=False)
        assert failed.returncode == 1
        assert FULL in failed.stderr
        _check_only_busybox_is_there(small_engine)
        disk.make_room()
        small_engine.docker("pull", name)
    out = small_engine.docker("run", "--rm", name, "ls", "/small", "/big").stdout
    assert out.split() == ["/big", "/small"]
    small_engine.docker("rmi", name)
    _check_only_busybox_is_there(small_engine)


def test_load_says_so_leaves_nothing_and_works_later(small_engine: Engine, disk: SmallDisk):
    disk.make_room()
    small_engine.docker("import", "-", "big", stdin=layer_tar({"big": os.urandom(10 * MIB)}))
    saved = small_engine.home / "saved"
    small_engine.docker("save", "-o", saved, "big")
    small_engine.docker("rmi", "big")
    disk.leave(8 * MIB)
    with saved.open("rb") as archive:
        failed = small_engine.docker("load", stdin=archive.read(), check=False)
    assert failed.returncode == 1
    assert FULL in failed.stdout + failed.stderr
    _check_only_busybox_is_there(small_engine)
    disk.make_room()
    small_engine.docker("load", "-i", saved)
    small_engine.docker("rmi", "big")


@pytest.mark.parametrize(
    "step",
    ["COPY big /big", "RUN dd if=/dev/urandom of=/big bs=1M count=12", "ADD big.tar /"],
    ids=["copy", "run", "add"],
)
def test_build_says_so_leaves_nothing_and_works_later(
    small_engine: Engine, disk: SmallDisk, tmp_path: Path, step: str
):
    (tmp_path / "Dockerfile").write_text(f"FROM busybox\nRUN echo one > /one\n{step}\n")
    data = os.urandom(3 * MIB)  # thrice: in the context, in the layer, as a blob
    for name, body in (("big", data), ("big.tar", layer_tar({"big": data}))):
        if name in step.split():
            (tmp_path / name).write_bytes(body)
    failed = small_engine.docker("build", "-t", "half", tmp_path, check=False)
    assert failed.returncode == 1
    assert FULL in (failed.stdout + failed.stderr).lower()
    small_engine.docker("builder", "prune", "-af")  # the steps that went well are the cache
    _check_only_busybox_is_there(small_engine)
    disk.make_room()
    small_engine.docker("build", "-t", "half", tmp_path)
    assert small_engine.docker("run", "--rm", "half", "ls", "/big").stdout == "/big\n"
    small_engine.docker("rmi", "half")
    small_engine.docker("builder", "prune", "-af")


def test_import_cp_and_commit_say_so(small_engine: Engine, disk: SmallDisk):
    archive = layer_tar({"big": os.urandom(12 * MIB)})
    failed = small_engine.docker("import", "-", "big", stdin=archive, check=False)
    assert (failed.returncode, FULL in failed.stderr) == (1, True)
    _check_only_busybox_is_there(small_engine)
    small_engine.docker("create", "--name", "cc", "busybox")
    failed = small_engine.docker("cp", "-", "cc:/tmp", stdin=archive, check=False)
    assert (failed.returncode, FULL in failed.stderr) == (1, True)
    failed = small_engine.docker("commit", "cc", "committed", check=False)
    assert (failed.returncode, FULL in failed.stderr) == (1, True)
    _check_only_busybox_is_there(small_engine)


def test_containers_go_on_and_can_be_ended_and_removed(small_engine: Engine, disk: SmallDisk):
    script = "i=0; while :; do i=$((i+1)); echo $i; sleep 0.01; done"
    small_engine.docker("run", "-d", "--name", "talks", "busybox", "sh", "-c", script)
    small_engine.docker("run", "-d", "--name", "idle", "busybox", "sleep", "100")
    disk.leave(0)
    time.sleep(0.5)
    failed = small_engine.docker("run", "busybox", "true", check=False)
    assert failed.returncode == 125
    assert FULL in failed.stderr
    assert small_engine.docker("exec", "talks", "echo", "well").stdout == "well\n"
    small_engine.docker("stop", "-t", "0", "idle")
    small_engine.docker("rm", "idle")
    disk.make_room()
    time.sleep(0.2)
    assert small_engine.docker("inspect", "-f", "{{.State.Status}}", "talks").stdout == "running\n"
    lines = small_engine.docker("logs", "--tail", "2", "talks").stdout.split()
    assert int(lines[1]) == int(lines[0]) + 1
    small_engine.docker("run", "--rm", "busybox", "true")


def test_many_images_and_networks_can_be_pruned(small_engine: Engine, disk: SmallDisk):
    small_engine.docker("load", stdin=archive_images(range(100)))
    for number in range(4):
        small_engine.docker("network", "create", f"n{number}")
    disk.leave(0)
    small_engine.docker("system", "prune", "-af")
    assert small_engine.docker("images", "-aq").stdout == ""
    assert small_engine.docker("network", "ls", "-qf", "type=custom").stdout == ""
    disk.make_room()
    small_engine.import_busybox()  # the other tests need it


def test_daemon_restarts_on_a_full_disk(small_engine: Engine, disk: SmallDisk):
    small_engine.docker("run", "-d", "--name", "idle", "busybox", "sleep", "100")
    disk.leave(0)
    small_engine.restart()
    assert small_engine.docker("ps", "--format", "{{.Names}}").stdout == "idle\n"
    small_engine.docker("rm", "-f", "idle")


def test_a_copy_that_cannot_fit_is_refused_at_once(small_engine: Engine, disk: SmallDisk):
    def volume(*words: str):
        return small_engine.sampan("volume", *words, check=False)

    volume("create", "db")
    (small_engine.home / "data/volumes/db/_data/rows").write_bytes(bytes(3 * MIB))
    volume("snapshot", "db", "one")
    for verb in ("snapshot", "rollback"):
        assert f"a copy of 3.146MB: {FULL}" in volume(verb, "db").stderr
    disk.leave(0)
    volume("snapshot", "--rm", "db", "one")
    assert volume("snapshot", "--list", "db").stdout.split() == ["SNAPSHOT", "CREATED", "SIZE"]
    volume("rm", "db")


def test_an_update_that_fills_the_disk_is_undone(small_engine: Engine, disk: SmallDisk, tmp_path):
    def bring_up(script: str):
        service = {"image": BUSYBOX, "command": ["sh", "-c", script], "volumes": ["/v"]}
        service |= {"stop_signal": "KILL", "x-sampan": {"update": {"monitor": "60s"}}}
        (tmp_path / "compose.yaml").write_text(
            json.dumps({"name": "p", "services": {"a": service}})
        )
        return small_engine.sampan(
            "compose", "-f", tmp_path / "compose.yaml", "up", "-d", check=False
        )

    bring_up("sleep 600")
    assert "was undone" in bring_up("cat /dev/zero > /big").stderr
    shown = small_engine.docker("ps", "-a", "--no-trunc", "--format", "{{.State}} {{.Command}}")
    assert shown.stdout == "running \"sh -c 'sleep 600'\"\n"
    small_engine.sampan("rm", "-fv", "p-a-1")


LITTLE_ROOM = (0, MIB // 64, MIB // 16, MIB // 4, MIB)


@pytest.mark.parametrize("options", [(), ("--rm",)], ids=" ".join)
def test_a_run_at_one_request_says_so_and_leaves_nothing_half(
    small_engine: Engine, disk: SmallDisk, options: tuple[str, ...]
):
    run = ("run", *options, "-v", "/v", BUSYBOX, "echo", "ok")
    for left in LITTLE_ROOM:
        disk.leave(left)
        done = small_engine.sampan(*run, check=False)
        refused = done.returncode == 125 and FULL in done.stderr
        assert refused or (done.returncode, done.stdout) == (0, "ok\n"), done.stderr
        rest = small_engine.docker("ps", "-aq").stdout.split()
        assert not (rest and options)
        for name in rest:
            small_engine.docker("rm", "-v", name)
        disk.make_room()
        assert small_engine.docker("volume", "ls", "-q").stdout == ""
    assert small_engine.sampan(*run).stdout == "ok\n"
    small_engine.remove_containers()
    _check_only_busybox_is_there(small_engine)


def test_a_project_comes_up_once_there_is_room(
    small_engine: Engine, disk: SmallDisk, tmp_path: Path
):
    service = {"image": BUSYBOX, "command": "sleep 600", "volumes": ["/v"]}
    services = {f"s{number}": service for number in range(6)}
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "p", "services": services}))
    compose = ("compose", "-f", tmp_path / "compose.yaml")
    for left in LITTLE_ROOM:
        disk.leave(left)
        done = small_engine.sampan(*compose, "up", "-d", check=False)
        assert done.returncode == 0 or (done.returncode == 1 and FULL in done.stderr), done.stderr
        disk.make_room()
        small_engine.sampan(*compose, "up", "-d")
        states = small_engine.docker("ps", "-a", "--format", "{{.State}}").stdout.split()
        assert states == ["running"] * len(services)
        disk.leave(0)
        small_engine.sampan(*compose, "down", "-v", "-t", "0")
        disk.make_room()
        assert small_engine.docker("volume", "ls", "-q").stdout == ""
        _check_only_busybox_is_there(small_engine)
