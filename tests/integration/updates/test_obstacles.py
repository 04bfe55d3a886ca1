"""The way back of an update when the disk is full or a folder can't be written."""

import re
import subprocess

import pytest

from integration.harness import eventually, running_engine
from integration.small_disk import MIB, SmallDisk, engine_on_small_disk
from integration.updates.test_data import SCRIPT, Writer


@pytest.fixture
def engine():
    with engine_on_small_disk() as running:
        yield running


def test_a_migration_that_fills_the_disk_names_the_snapshot_to_return_to(engine, tmp_path):
    site = Writer(engine, tmp_path)
    (tmp_path / "script").write_text("[ $VERSION = 1 ] || cat /dev/zero >/data/junk\n" + SCRIPT)
    told = r"site_data may have been changed \(the way back to (\S+) failed: no space left"
    snapshot = re.search(told, site.fail())[1]
    (site.data / "junk").unlink()
    site.compose("stop")
    engine.sampan("volume", "rollback", "site_data", snapshot)
    assert (site.read_runs(), site.count_containers()) == (["1", "end"], 1)


@pytest.mark.parametrize("setting", ["auto", "true"])
def test_without_room_for_a_snapshot_the_update_warns_or_refuses(engine, tmp_path, setting):
    site = Writer(engine, tmp_path, update=f"snapshot: {setting}")
    (site.data / "large").write_bytes(bytes(20 * MIB))
    SmallDisk(engine.home / "data").leave(15 * MIB)
    said = site.fail()
    if setting == "true":
        assert "no snapshot of site_data can be taken" in said
        assert site.read_runs() == ["1"]
    else:
        assert "site_data can't be set back if web fails" in said
        assert "site_data may have been changed" in said
        assert site.read_runs() == ["1", "end", "crash", "1"]


def test_a_rollback_that_fails_at_the_second_place_puts_the_first_back(tmp_path):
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
