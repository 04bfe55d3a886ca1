# ruff: noqa: PTH208 - names are what is compared
"""Stages, layers and active snapshots, without mounting them."""

import errno
import os
import shutil

import pytest

from sampan.errors import AlreadyExists, Conflict, NotFound
from sampan.oci.digest import sha256_of
from sampan.store import overlay_probe
from sampan.store.snapshots import Snapshotter, StagedLayer, Usage

ONE, TWO, THREE = (sha256_of(text) for text in (b"1", b"2", b"3"))


@pytest.fixture
def snapshotter(store):
    """With the layer ONE."""
    layer(store.snapshots, ONE)
    return store.snapshots


def layer(snapshotter, name, parent=None, file="f"):
    stage = snapshotter.create_stage()
    (stage.path / file).write_text(name)
    snapshotter.commit_stage(stage, name, parent)


def test_a_stage_becomes_a_layer(snapshotter):
    assert snapshotter.exists(ONE)
    assert (snapshotter.get_upper_dir(ONE) / "f").read_text() == ONE
    assert snapshotter.get_usage(ONE) == Usage(len(ONE), 1)
    assert snapshotter.get(ONE).committed


def test_an_existing_layer_discards_the_duplicate_staged_layer(snapshotter, stages):
    before = stages()
    layer(snapshotter, ONE, file="g")
    assert os.listdir(snapshotter.get_upper_dir(ONE)) == ["f"]
    assert stages() == before


def test_a_chain_is_committed_atomically(snapshotter):
    lower = StagedLayer(snapshotter.create_stage(), TWO, None)
    upper = snapshotter.create_stage()
    with pytest.raises(NotFound):
        snapshotter.commit_stages([lower, StagedLayer(upper, THREE, sha256_of(b"unknown"))])
    assert not snapshotter.exists(TWO)
    snapshotter.commit_stages([lower, StagedLayer(upper, THREE, TWO, Usage(5, 1))])
    assert snapshotter.get_parent(THREE) == TWO
    assert snapshotter.get_chain_usage(THREE).size_bytes == 5


def test_dropping_a_stage_is_idempotent_and_spares_committed_ones(snapshotter):
    stage = snapshotter.create_stage()
    snapshotter.drop_stage(stage)
    snapshotter.drop_stage(stage)
    assert not stage.path.exists()
    stage = snapshotter.create_stage()
    snapshotter.commit_stage(stage, TWO, None)
    snapshotter.drop_stage(stage)
    assert stage.path.exists()


def test_active_snapshots_know_their_lower_layers(snapshotter):
    layer(snapshotter, TWO, ONE)
    snapshotter.prepare("c", TWO)
    assert snapshotter.list_lower_dirs("c") == [
        snapshotter.get_upper_dir(TWO),
        snapshotter.get_upper_dir(ONE),
    ]
    assert not snapshotter.get("c").committed
    (snapshotter.get_upper_dir("c") / "x").write_text("abc")
    assert snapshotter.get_usage("c") == Usage(3, 1)


def test_prepare_refuses_taken_keys_and_unknown_parents(snapshotter, stages):
    snapshotter.prepare("c", None)
    before = stages()
    with pytest.raises(AlreadyExists):
        snapshotter.prepare("c", None)
    with pytest.raises(NotFound):
        snapshotter.prepare("d", TWO)
    assert stages() == before


def test_the_root_directory_of_an_active_snapshot_is_that_of_its_parent(snapshotter):
    stage = snapshotter.create_stage()
    stage.path.chmod(0o1750)
    os.chown(stage.path, 3, 4)
    snapshotter.commit_stage(stage, TWO, None)
    snapshotter.prepare("c", TWO)
    file_stat = snapshotter.get_upper_dir("c").stat()
    assert (file_stat.st_mode & 0o7777, file_stat.st_uid, file_stat.st_gid) == (0o1750, 3, 4)


def test_commit_turns_an_active_snapshot_into_a_layer(snapshotter):
    snapshotter.prepare("c", ONE)
    (snapshotter.get_upper_dir("c") / "x").write_text("abc")
    snapshotter.commit("c", TWO)
    assert not snapshotter.exists("c")
    assert snapshotter.get_parent(TWO) == ONE
    assert snapshotter.get_usage(TWO) == Usage(3, 1)
    snapshotter.prepare("d", ONE)
    snapshotter.commit("d", TWO)  # is there already
    assert not snapshotter.exists("d")
    assert (snapshotter.get_upper_dir(TWO) / "x").exists()


def test_a_snapshot_with_dependents_cannot_be_removed(snapshotter):
    snapshotter.prepare("c", ONE)
    with pytest.raises(Conflict):
        snapshotter.remove(ONE)
    snapshotter.remove("c")
    snapshotter.remove("c")
    snapshotter.remove(ONE)
    assert list(snapshotter.walk()) == []
    with pytest.raises(NotFound):
        snapshotter.get_upper_dir(ONE)


def test_unreferenced_directories_are_removed_at_startup(snapshotter, database, tmp_path, stages):
    snapshotter.prepare("c", ONE)
    kept = stages()
    snapshotter.create_stage()  # of a process that died
    Snapshotter(tmp_path / "snapshots", database).recover()
    assert stages() == kept


def test_an_active_snapshot_whose_directory_is_lost_is_recreated(snapshotter):
    snapshotter.get_upper_dir(ONE).chmod(0o711)
    snapshotter.prepare("active", ONE)
    snapshotter.prepare("whole", ONE)
    (snapshotter.get_upper_dir("whole") / "written").touch()
    shutil.rmtree(snapshotter.get_upper_dir("active").parent)
    snapshotter.recover()
    assert os.listdir(snapshotter.get_upper_dir("active")) == []
    assert snapshotter.get_upper_dir("active").stat().st_mode & 0o777 == 0o711
    assert os.listdir(snapshotter.get_upper_dir("whole")) == ["written"]
    snapshotter.remove("active")


def test_hard_links_are_counted_once(snapshotter):
    stage = snapshotter.create_stage()
    (stage.path / "a").write_text("12345")
    (stage.path / "b").hardlink_to(stage.path / "a")
    snapshotter.commit_stage(stage, TWO, None)
    assert snapshotter.get_usage(TWO).size_bytes == 5


def test_an_interrupted_probe_is_unmounted_before_its_directory_is_removed(
    store, tmp_path, monkeypatch
):
    left = tmp_path / "snapshots/trial-x"
    other = tmp_path / "snapshots/other"
    for path in (left / "t", other):
        path.mkdir(parents=True)
    ended = []
    monkeypatch.setattr(
        overlay_probe, "unmount_below", lambda path: ended.append((path, path.exists()))
    )
    store.snapshots.recover()
    assert ended == [(left, True)]
    assert not left.exists()
    assert not other.exists()


def test_a_commit_learns_of_a_failure_of_the_sync_in_the_background(snapshotter, monkeypatch):
    def fail_once(_descriptor):
        monkeypatch.undo()
        raise OSError(errno.EIO, "lost")

    monkeypatch.setattr("sampan.linux.sync.syncfs", fail_once)
    stage = snapshotter.create_stage()
    name = sha256_of(b"layer")
    for _ in range(3):
        snapshotter.early_sync.record_write(1 << 30)
        snapshotter.early_sync._pending.exception()  # waits
    with pytest.raises(OSError, match="lost"):
        snapshotter.commit_stage(stage, name, None)
    assert not snapshotter.exists(name)
    snapshotter.commit_stage(stage, name, None)
