"""The way back of an update when the disk is full, or a folder or the database is unwritable."""

import re
import subprocess

import pytest

from faults.updates import Site
from integration.harness import eventually, running_engine
from integration.killing import held_commits
from integration.small_disk import MIB, SmallDisk, engine_on_small_disk
from integration.updates.test_data import SCRIPT, Writer


@pytest.fixture
def engine():
    with engine_on_small_disk() as running:
        yield running


def test_a_migration_that_fills_the_disk_names_the_snapshot_to_return_to(engine, tmp_path):
    site = Writer(engine, tmp_path)
    (tmp_path / "script").write_text("[ $VERSION = 1 ] || cat /dev/zero >/data/junk\n" + SCRIPT)
    (site.data / "wait-crash").touch()  # or else it is healthy while it fills the disk
    told = r"site_data has changed, and wasn't reverted to (\S+) \(the revert failed: no space"
    snapshot = re.search(told, site.fail())[1]
    (site.data / "junk").unlink()
    site.compose("stop")
    engine.sampan("volume", "rollback", "site_data", snapshot)
    assert (site.read_runs(), site.count_containers()) == (["1", "end"], 1)


@pytest.mark.parametrize("setting", ["auto", "true"])
def test_without_space_for_a_snapshot_the_update_warns_or_refuses(engine, tmp_path, setting):
    site = Writer(engine, tmp_path, update=f"snapshot: {setting}")
    (site.data / "large").write_bytes(bytes(20 * MIB))
    SmallDisk(engine.home / "data").leave(15 * MIB)
    said = site.fail()
    if setting == "true":
        assert "no snapshot of site_data can be taken" in said
        assert site.read_runs() == ["1"]
    else:
        assert "site_data can't be restored if web fails" in said
        assert "site_data may have been changed" in said
        assert site.read_runs() == ["1", "end", "crash", "1"]


@pytest.mark.parametrize("setting", ["auto", "true"])
def test_a_partial_copy_is_not_kept_as_a_snapshot(engine, tmp_path, setting):
    site = Writer(engine, tmp_path, "./data", update=f"snapshot: {setting}")
    for number in range(2000):
        (site.data / str(number)).touch()
    subprocess.run(["mount", "-o", "remount,nr_inodes=1500", engine.home / "data"], check=True)
    said = site.fail()
    assert len(list(site.data.iterdir())) == 2001
    assert not list(engine.home.glob("data/volumes/.binds/*/_snapshots/*"))
    if setting == "true":
        assert f"no snapshot of {site.data} was taken: " in said
        assert site.read_runs() == ["1"]
    else:
        assert f"{site.data} may have been changed (it has no snapshot)" in said


def test_a_rollback_that_fails_at_the_second_mount_reverts_the_first(tmp_path):
    with running_engine() as engine:
        site = Writer(engine, tmp_path, mounts="'./files:/files'", update="snapshot: true")
        site.release("2")
        site.compose("up", "-d")
        (fixed := tmp_path / "files/fixed").write_text("new")
        subprocess.run(["chattr", "+i", fixed], check=True)
        try:
            failed = site.compose("rollback", "--with-data", check=False)
        finally:
            subprocess.run(["chattr", "-i", fixed], check=True)
        assert (failed.returncode, "not permitted" in failed.stderr) == (1, True)
        eventually(lambda: site.read_runs() == ["1", "end", "2", "end", "2"])
        site.compose("rollback", "--with-data")
        assert not fixed.exists()
        assert "2" not in site.read_runs()


def test_ports_and_names_are_reverted_when_the_cutover_cannot_be_stored(tmp_path):
    with running_engine() as engine:
        site = Site(engine, tmp_path, update="monitor: 4s")
        site.begin()
        site.release("2")
        with site.spawn("up", "-d") as client:
            eventually(lambda: engine.call("GET", "/info")["ContainersRunning"] == 3)
            with held_commits(engine.home / "data/sampan.db"):
                eventually(lambda: site.ask() == ["2", "2"])  # the kernel is changed first
                eventually(lambda: site.ask() == ["1", "1"])
            assert client.wait(60) == 1
        assert (site.ask(), site.count_containers()) == (["1", "1"], 2)
