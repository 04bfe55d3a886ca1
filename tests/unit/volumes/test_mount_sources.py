import errno
import mmap
import os
import shutil
import socket
import subprocess
import sys
from unittest.mock import MagicMock

import pytest

from sampan.volumes import location_snapshots
from sampan.volumes.location_snapshots import LocationSnapshots, RevertFailed, expire_snapshots
from sampan.volumes.mount_sources import resolve_location
from sampan.volumes.snapshots import RETAINED_COUNT as KEPT_COUNT
from sampan.volumes.store import VolumeStore

NAME = "before-update-20260101-000000.1"
KEPT = "replaced-20260101-000000.1"


@pytest.fixture
def store(tmp_path):
    return VolumeStore(documents=MagicMock(all=list), root=tmp_path / "volumes")


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/file").write_text("old")
    return tmp_path / "data"


@pytest.fixture
def snapshots(store, folder):
    return LocationSnapshots(store, resolve_location(store, "", str(folder)))


@pytest.fixture
def take(store, snapshots):
    def take(between=lambda: None):
        draft = store.create_draft()
        snapshots.begin_copy(draft, lambda _: None)
        between()
        snapshots.finish_copy(draft, lambda _: None)
        snapshots.commit_snapshot(NAME, draft)
        return snapshots.stored.get(NAME)

    return take


def break_copies_back(monkeypatch, error, times):
    """Let the first copies from a snapshot end with `error` when they have done their work."""
    copy = location_snapshots._copy
    left = iter(range(times))

    def copy_and_fail(source, target, progress):
        is_broken = "_snapshots" in source.parts and next(left, None) is not None
        if not is_broken or NAME in source.parts:
            copy(source, target, progress)
        if is_broken:
            raise error

    monkeypatch.setattr(location_snapshots, "_copy", copy_and_fail)


def test_a_write_to_a_mapped_file_between_the_passes_is_saved(folder, take):
    with (folder / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0] = ord("a")
        saved = take(lambda: mapped.write(b"new"))
    assert (saved.directory / "_data/file").read_text() == "new"


def test_a_failed_revert_leaves_the_mount_source_unchanged(folder, snapshots, take, monkeypatch):
    saved = take()
    (folder / "file").write_text("migrated")
    (folder / "added").touch()
    break_copies_back(monkeypatch, OSError(errno.EIO, "broken"), times=1)
    with pytest.raises(OSError, match="broken") as raised:
        snapshots.restore_snapshot(saved, KEPT)
    assert not isinstance(raised.value, RevertFailed)
    assert ((folder / "file").read_text(), (folder / "added").exists()) == ("migrated", True)


def test_a_revert_that_can_neither_finish_nor_be_undone_is_reported(
    folder, snapshots, take, monkeypatch
):
    saved = take()
    (folder / "file").write_text("migrated")
    break_copies_back(monkeypatch, OSError(errno.EIO, "broken"), times=2)
    with pytest.raises(RevertFailed):
        snapshots.restore_snapshot(saved, KEPT)


def test_a_revert_after_a_crash_keeps_the_original_content_and_later_writes(
    folder, snapshots, take, monkeypatch
):
    saved = take()
    assert snapshots.equals(saved)
    (folder / "file").write_text("migrated")
    assert not snapshots.equals(saved)
    break_copies_back(monkeypatch, KeyboardInterrupt, times=1)
    with pytest.raises(KeyboardInterrupt):
        snapshots.restore_snapshot(saved, KEPT)
    (folder / "later").touch()
    kept = snapshots.restore_snapshot(saved, KEPT)
    assert [path.name for path in folder.iterdir()] == ["file"]
    assert (folder / "file").read_text() == "old"
    assert (kept.directory / "_data/file").read_text() == "migrated"
    assert list(kept.directory.parent.glob("replaced-*/_data/later"))


@pytest.mark.parametrize("swapped", ["the place", "its parent"])
def test_a_symlink_that_replaces_a_directory_cannot_redirect_a_copy(store, tmp_path, swapped):
    place = tmp_path / "html/uploads"
    private = tmp_path / "private/uploads"
    for folder in (place, private):
        folder.mkdir(parents=True)
    (private / "payroll").touch()
    snapshots = LocationSnapshots(store, resolve_location(store, "", str(place)))
    snapshots.commit_snapshot(NAME, store.create_draft())
    link, target = (place, private) if swapped == "the place" else (place.parent, private.parent)
    link.rename(tmp_path / "gone")
    link.symlink_to(target)
    with pytest.raises(OSError, match="a symlink has replaced"):
        snapshots.restore_snapshot(snapshots.stored.get(NAME), KEPT)
    with pytest.raises(OSError, match="a symlink has replaced"):
        snapshots.finish_copy(store.create_draft(), lambda _: None)
    assert (private / "payroll").exists()


def test_a_file_that_replaces_a_directory_is_not_filled_from_a_symlink_target(
    folder, snapshots, take, tmp_path
):
    (tmp_path / "shadow").write_text("secret")
    (folder / folder.name).symlink_to(tmp_path / "shadow")
    saved = take()
    shutil.rmtree(folder)
    folder.write_text("mine")
    with pytest.raises(OSError, match="a file has replaced"):
        snapshots.restore_snapshot(saved, KEPT)
    assert folder.read_text() == "mine"


@pytest.mark.parametrize(
    ("holding", "is_writer"),
    [
        ("kept = open(path)", False),
        ("kept = open(path, 'a')", True),
        ("fd = os.open(path, os.O_RDWR); kept = mmap.mmap(fd, 0); os.closerange(3, 99)", True),
    ],
)
def test_a_process_with_an_open_or_mapped_file_is_found(folder, snapshots, holding, is_writer):
    assert snapshots.find_holder(writers_only=False) == ""
    program = f"import mmap, os, sys; path = sys.argv[1]; {holding}; print(flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen([sys.executable, "-c", program, folder / "file"], **pipes) as holder:
        holder.stdout.readline()
        assert snapshots.find_holder(writers_only=False).endswith(f"(pid {holder.pid})")
        assert bool(snapshots.find_holder(writers_only=True)) == is_writer


def test_limits_apply_unless_a_snapshot_is_requested_explicitly(snapshots, monkeypatch):
    assert snapshots.find_blocker(apply_limits=True) is None
    monkeypatch.setattr(location_snapshots, "MAX_AUTO_SNAPSHOT_FILES", 0)
    assert "it has over 1GB or 0 files" in snapshots.find_blocker(apply_limits=True).reason
    assert snapshots.find_blocker(apply_limits=False) is None


def test_host_system_paths_get_no_snapshot(store, folder):
    for path in ("/", "/etc", str(folder.parent)):
        snapshots = LocationSnapshots(store, resolve_location(store, "", path))
        assert snapshots.find_blocker(apply_limits=False).reason == "the host also writes to it"
    assert not any(resolve_location(store, "", path).has_files for path in ("/dev/null", "/run"))


def test_a_mount_source_has_its_symlinks_resolved_and_sockets_are_excluded(store, folder, tmp_path):
    (tmp_path / "current").symlink_to("data")
    place = resolve_location(store, "", f"{tmp_path}/current/./db")
    assert (place.path, place.links) == (folder / "db", (tmp_path / "current",))
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "api"))
    assert [resolve_location(store, "", f"{tmp_path}/{name}") for name in ("api", "a.sock")] == [
        None
    ] * 2


def test_only_the_engines_snapshots_expire_and_none_that_is_needed(store, snapshots):
    names = [f"{NAME}{number}" for number in range(6)]
    for name in ("before-update-of-mine", KEPT, *names):
        snapshots.stored.add(name, store.create_draft())
    for name in ("before-update-of-mine", KEPT):
        os.utime(snapshots.stored.get(name).directory, (0, 0))
    expire_snapshots(store, exempt={names[0]})
    left = [snapshot.name for snapshot in snapshots.stored.list_all()]
    assert left == ["before-update-of-mine", names[0], *names[-KEPT_COUNT:]]
