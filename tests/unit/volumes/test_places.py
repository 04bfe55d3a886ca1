import mmap
import os
from unittest.mock import MagicMock

import pytest

from sampan.volumes import places, snapshots
from sampan.volumes.places import expire_snapshots, find_place
from sampan.volumes.store import VolumeStore

NAME, KEPT = "before-update-20260101-000000.1", "replaced-20260101-000000.1"


@pytest.fixture
def place(tmp_path):
    (folder := tmp_path / "data").mkdir()
    (folder / "file").write_text("old")
    store = VolumeStore(documents=MagicMock(all=list), root=tmp_path / "volumes")
    return find_place(store, "", str(folder))


def take(place, name, between=lambda: None):
    draft = place.store.make_draft()
    place.begin_copy(draft, lambda _: None)
    between()
    place.finish_copy(draft, lambda _: None)
    place.keep(name, draft)
    return place.snapshots.get(name).folder / "_data"


def test_a_write_to_a_mapped_file_between_the_passes_is_saved(place):
    with (place.path / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0] = ord("a")
        saved = take(place, NAME, lambda: mapped.write(b"new"))
    assert (saved / "file").read_text() == "new"


def test_a_way_back_that_broke_off_is_repeated_and_keeps_the_first_content(place, monkeypatch):
    take(place, NAME)
    assert not place.set_back(NAME, KEPT)
    (place.path / "file").write_text("migrated")
    copy = places._copy

    def fail_back(source, target, progress):
        if target == place.path:
            raise OSError
        copy(source, target, progress)

    with monkeypatch.context() as patched, pytest.raises(OSError):
        patched.setattr(places, "_copy", fail_back)
        place.set_back(NAME, KEPT)
    assert place.set_back(NAME, KEPT)
    assert place.set_back(NAME, KEPT)
    assert (place.path / "file").read_text() == "old"
    assert (place.snapshots.get(KEPT).folder / "_data/file").read_text() == "migrated"


def test_an_earlier_versions_update_never_returns_to_a_users_snapshot(place):
    take(place, "mine")
    with pytest.raises(places.NotFound):
        place.set_back("", KEPT)


def test_limits_hold_unless_a_snapshot_is_asked_for(place, monkeypatch):
    assert place.find_obstacle(is_limited=True) == ""
    monkeypatch.setattr(places, "COPIED_FILES", 0)
    assert "it has over 1GB or 0 files" in place.find_obstacle(is_limited=True)
    assert place.find_obstacle(is_limited=False) == ""


def test_the_hosts_own_paths_get_no_snapshot(place):
    for path in ("/", "/etc", str(place.path.parent)):
        found = find_place(place.store, "", path)
        assert found.find_obstacle(is_limited=False) == "the host writes there too"
    assert [find_place(place.store, "", path) for path in ("/dev/null", "/run", "")] == [None] * 3


def test_only_the_engines_snapshots_expire(place):
    names = [f"{NAME}{number}" for number in range(5)]
    for name in ("before-update-of-mine", KEPT, *names):
        place.snapshots.add(name, place.store.make_draft())
    for name in ("before-update-of-mine", KEPT):
        os.utime(place.snapshots.get(name).folder, (0, 0))
    expire_snapshots(place.store)
    left = [one.name for one in place.snapshots.list_all()]
    assert left == ["before-update-of-mine", *names[-snapshots.KEPT :]]
