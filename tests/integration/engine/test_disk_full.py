"""A full disk: what can't be stored is refused in plain words, what is there goes on, and once
there is room again everything works."""

import os
import time

import pytest

from integration.engine.scenes import (
    SLEEPER,
    list_states,
    list_volumes,
    refuse,
    start_script,
    write_project,
)
from integration.harness import BUSYBOX, busybox_rootfs, eventually
from integration.killing import check_whole, wait_until
from integration.scripted_registry import ScriptedRegistry, layer_tar
from integration.small_disk import FULL, MIB, SmallDisk, engine_on_small_disk
from support.filling import archive_images


@pytest.fixture(scope="module")
def engine():
    with engine_on_small_disk() as running:
        yield running


@pytest.fixture
def disk(engine):
    disk = SmallDisk(engine.home / "data")
    disk.leave(8 * MIB)
    yield disk
    (engine.home / "data" / "ballast").unlink(missing_ok=True)
    engine.remove_containers()


def _check_only_busybox_is_there(engine):
    assert engine.docker("images", "-a", "--format", "{{.Repository}}").stdout == "busybox\n"
    check_whole(engine)


def test_pull_reports_a_full_disk_leaves_nothing_and_works_later(engine, disk):
    with ScriptedRegistry() as registry:
        small = layer_tar({"small": os.urandom(MIB)})
        big = layer_tar({"big": os.urandom(12 * MIB)})
        name = registry.add("app", busybox_rootfs(), small, big)
        assert FULL in refuse(engine.docker, "pull", name)
        _check_only_busybox_is_there(engine)
        disk.make_room()
        engine.docker("pull", name)
    out = engine.docker("run", "--rm", name, "ls", "/small", "/big").stdout
    assert out.split() == ["/big", "/small"]
    engine.docker("rmi", name)
    _check_only_busybox_is_there(engine)


def test_load_reports_a_full_disk_leaves_nothing_and_works_later(engine, disk):
    disk.make_room()
    engine.docker("import", "-", "big", stdin=layer_tar({"big": os.urandom(10 * MIB)}))
    saved = engine.home / "saved"
    engine.docker("save", "-o", saved, "big")
    engine.docker("rmi", "big")
    disk.leave(8 * MIB)
    assert FULL in refuse(engine.docker, "load", stdin=saved.read_bytes())
    _check_only_busybox_is_there(engine)
    disk.make_room()
    engine.docker("load", "-i", saved)
    engine.docker("rmi", "big")


@pytest.mark.parametrize(
    "step", ["COPY big /big", "RUN dd if=/dev/urandom of=/big bs=1M count=12", "ADD big.tar /"]
)
def test_build_reports_a_full_disk_leaves_nothing_and_works_later(engine, disk, tmp_path, step):
    (tmp_path / "Dockerfile").write_text(f"FROM busybox\nRUN echo one > /one\n{step}\n")
    data = os.urandom(3 * MIB)  # thrice: in the context, in the layer, as a blob
    for name, body in (("big", data), ("big.tar", layer_tar({"big": data}))):
        if name in step.split():
            (tmp_path / name).write_bytes(body)
    assert FULL in refuse(engine.docker, "build", "-t", "half", tmp_path).lower()
    engine.docker("builder", "prune", "-af")  # the steps that went well are the cache
    _check_only_busybox_is_there(engine)
    disk.make_room()
    engine.docker("build", "-t", "half", tmp_path)
    assert engine.docker("run", "--rm", "half", "ls", "/big").stdout == "/big\n"
    engine.docker("rmi", "half")
    engine.docker("builder", "prune", "-af")


def test_import_cp_and_commit_report_a_full_disk(engine, disk):
    archive = layer_tar({"big": os.urandom(12 * MIB)})
    assert FULL in refuse(engine.docker, "import", "-", "big", stdin=archive)
    _check_only_busybox_is_there(engine)
    engine.docker("create", "--name", "cc", "busybox")
    assert FULL in refuse(engine.docker, "cp", "-", "cc:/tmp", stdin=archive)
    assert FULL in refuse(engine.docker, "commit", "cc", "committed")
    _check_only_busybox_is_there(engine)


def test_containers_keep_running_and_can_be_stopped_and_removed(engine, disk):
    script = "i=0; while :; do i=$((i+1)); echo $i; sleep 0.01; done"
    start_script(engine.docker, "talks", script)
    engine.start_idle("idle")
    disk.leave(0)
    time.sleep(0.5)
    assert FULL in refuse(engine.docker, "run", "busybox", "true", status=125)
    assert engine.docker("exec", "talks", "echo", "well").stdout == "well\n"
    engine.docker("stop", "-t", "0", "idle")
    engine.docker("rm", "idle")
    disk.make_room()
    assert engine.read_state("talks")["Status"] == "running"

    def read_last_two():
        return [*map(int, engine.docker("logs", "--tail", "2", "talks").stdout.split())]

    _, last_before = read_last_two()
    eventually(lambda: read_last_two()[0] > last_before)
    first, second = read_last_two()
    assert second == first + 1
    engine.docker("run", "--rm", "busybox", "true")


def test_many_images_and_networks_can_be_pruned(engine, disk):
    engine.docker("load", stdin=archive_images(range(100)))
    for number in range(4):
        engine.docker("network", "create", f"n{number}")
    disk.leave(0)
    engine.docker("system", "prune", "-af")
    assert engine.docker("images", "-aq").stdout == ""
    assert engine.docker("network", "ls", "-qf", "type=custom").stdout == ""
    disk.make_room()
    engine.import_busybox()  # the other tests need it


def test_daemon_restarts_on_a_full_disk(engine, disk):
    engine.start_idle("idle")
    disk.leave(0)
    engine.restart()
    assert engine.docker("ps", "--format", "{{.Names}}").stdout == "idle\n"
    engine.docker("rm", "-f", "idle")


def test_a_copy_that_cannot_fit_is_refused_at_once(engine, disk):
    def volume(*words):
        return engine.sampan("volume", *words, check=False)

    volume("create", "db")
    (engine.home / "data/volumes/db/_data/rows").write_bytes(bytes(3 * MIB))
    volume("snapshot", "db", "one")
    for verb in ("snapshot", "rollback"):
        assert f"a copy of 3.146MB: {FULL}" in volume(verb, "db").stderr
    disk.leave(0)
    volume("snapshot", "--rm", "db", "one")
    assert volume("snapshot", "--list", "db").stdout.split() == ["SNAPSHOT", "CREATED", "SIZE"]
    volume("rm", "db")


def test_an_update_that_fills_the_disk_is_undone(engine, disk, tmp_path):
    def bring_up(script, **more):
        service = {"image": BUSYBOX, "command": ["sh", "-c", script], "volumes": ["/v"]}
        service |= {"stop_signal": "KILL", "x-sampan": {"update": {"monitor": "100ms"}}, **more}
        return engine.sampan(*write_project(tmp_path, {"a": service}), "up", "-d", check=False)

    bring_up("sleep 600")
    said = bring_up("cat /dev/zero > /big", healthcheck={"test": "false"}).stderr
    assert "was undone: the new container exited with status 1" in said
    shown = engine.docker("ps", "-a", "--no-trunc", "--format", "{{.State}} {{.Command}}")
    assert shown.stdout == "running \"sh -c 'sleep 600'\"\n"
    engine.sampan("rm", "-fv", "p-a-1")


LITTLE_ROOM = (0, MIB // 64, MIB // 16, MIB // 4, MIB)


@pytest.mark.parametrize("options", [(), ("--rm",)], ids=" ".join)
def test_a_single_request_run_reports_a_full_disk_and_leaves_no_partial_state(
    engine, disk, options
):
    run = ("run", *options, "-v", "/v", BUSYBOX, "echo", "ok")
    for left in LITTLE_ROOM:
        disk.leave(left)
        done = engine.sampan(*run, check=False)
        refused = done.returncode == 125 and FULL in done.stderr
        assert refused or (done.returncode, done.stdout) == (0, "ok\n"), done.stderr
        rest = list_states(engine)
        assert not (rest and options)
        for name in rest:
            engine.docker("rm", "-v", name)
        disk.make_room()
        wait_until(lambda: not list_volumes(engine), "a volume stays")  # it goes after its owner
    assert engine.sampan(*run).stdout == "ok\n"
    engine.remove_containers()
    _check_only_busybox_is_there(engine)


def test_a_project_comes_up_once_there_is_free_space(engine, disk, tmp_path):
    compose = write_project(tmp_path, {f"s{number}": SLEEPER for number in range(6)})
    for left in LITTLE_ROOM:
        disk.leave(left)
        done = engine.sampan(*compose, "up", "-d", check=False)
        assert done.returncode == 0 or (done.returncode == 1 and FULL in done.stderr), done.stderr
        disk.make_room()
        engine.sampan(*compose, "up", "-d")
        assert list(list_states(engine).values()) == ["running"] * 6
        disk.leave(0)
        engine.sampan(*compose, "down", "-v", "-t", "0")
        disk.make_room()
        assert not list_volumes(engine)
        _check_only_busybox_is_there(engine)
