import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from threading import Event

import pytest

from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.linux.mounts import KernelMount
from sampan.store.metadata import Database, Documents
from sampan.volumes.drivers import parse_mount_options
from sampan.volumes.store import VolumeStore


@pytest.fixture
def store(tmp_path):
    with closing(Database(tmp_path / "db")) as database:
        yield VolumeStore(documents=Documents(database, "volume"), root=tmp_path / "volumes")


def test_create_makes_a_directory_once(store):
    volume, new = store.create("data", labels={"a": "1"})
    assert new
    assert volume.mountpoint.is_dir()
    assert store.create("data") == (volume, False)
    assert store.get("data").labels == {"a": "1"}


def test_volumes_without_a_name_are_anonymous(store):
    volume, _ = store.create()
    assert len(volume.name) == 64
    assert volume.anonymous


@pytest.mark.parametrize("name", ["a", "../x", "a/b", "-x", "a b"])
def test_bad_names_are_refused(store, name):
    with pytest.raises(InvalidArgument):
        store.create(name)


def test_unknown_drivers_and_options_are_refused(store):
    with pytest.raises(NotFound, match="nosuchdriver"):
        store.create("v1", driver="nosuchdriver")
    with pytest.raises(InvalidArgument, match='invalid option: "color"'):
        store.create("v1", options={"color": "red"})
    assert store.list() == []


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"type": "tmpfs"}, 'missing required option: "device"'),
        ({"o": "addr=nas"}, 'missing required option: "device"'),
        ({"o": "bind", "device": "/srv"}, 'missing required option: "type"'),
        ({"size": "5m"}, "quota size requested but no quota support"),
        ({"size": "much"}, "invalid size: 'much'"),
    ],
)
def test_options_that_would_have_no_effect_are_refused(store, options, reason):
    with pytest.raises(InvalidArgument, match=reason):
        store.create("v1", options=options)
    present, _ = store.create("v1")
    assert store.create("v1", options=options) == (present, False)


def test_empty_options_make_a_plain_directory(store):
    volume, _ = store.create("v1", options={"type": "", "device": "", "size": "0"})
    assert parse_mount_options(volume.options) is None


@pytest.mark.parametrize(
    ("fstype", "device", "words", "source", "options"),
    [
        ("nfs", ":/srv", "addr=127.0.0.1,rw", ":/srv", ("addr=127.0.0.1", "rw")),
        ("nfs4", ":/srv", "addr=fd00::5", ":/srv", ("addr=fd00::5",)),
        ("cifs", "//127.0.0.1/share/a", "username=u", "//127.0.0.1/share/a", ("username=u",)),
        ("cifs", "//nas/share", "addr=10.0.0.5", "//nas/share", ("addr=10.0.0.5",)),
        ("cifs", "//localhost/share", "", "//127.0.0.1/share", ()),
        ("", "/srv", "bind", "/srv", ("bind",)),
    ],
)
def test_a_server_is_named_by_its_address(fstype, device, words, source, options):
    wanted = parse_mount_options({"type": fstype, "device": device, "o": words})
    assert wanted == KernelMount(fstype=fstype, source=source, options=options)


def test_remove_deletes_the_data(store):
    volume, _ = store.create("data")
    (volume.mountpoint / "file").touch()
    store.remove("data")
    assert not volume.mountpoint.parent.exists()
    with pytest.raises(NotFound, match="no such volume"):
        store.remove("data")


def test_another_driver_for_the_same_name_conflicts(store):
    store.create("data")
    with pytest.raises((Conflict, NotFound)):
        store.create("data", driver="other")


def test_copy_up_keeps_owners_modes_symlinks_and_fills_only_empty_volumes(store, tmp_path):
    source = tmp_path / "image"
    (source / "sub").mkdir(parents=True)
    (source / "sub" / "f").write_text("x")
    os.link(source / "sub" / "f", source / "hard")
    (source / "soft").symlink_to("/outside")
    (source / "sub").chmod(0o1750)
    os.chown(source, 7, 8)
    volume, _ = store.create("data")
    assert store.mounter.copy_up(volume, source)
    target = volume.mountpoint
    assert (target.stat().st_uid, target.stat().st_gid) == (7, 8)
    assert (target / "sub").stat().st_mode & 0o7777 == 0o1750
    assert (target / "hard").samefile(target / "sub" / "f")
    assert (target / "soft").readlink() == Path("/outside")
    (source / "new").touch()
    assert not store.mounter.copy_up(volume, source)
    assert not (target / "new").exists()


def test_removal_is_not_stopped_by_depth(store, monkeypatch):
    volume, _ = store.create("deep")
    monkeypatch.chdir(volume.mountpoint)
    for _ in range(1100):  # beyond the longest path and the limit of recursion
        Path("deep").mkdir()
        os.chdir("deep")
    store.remove("deep")
    assert not volume.mountpoint.parent.exists()


def test_only_leftovers_of_missing_containers_are_removed(store, tmp_path):
    def made(name=None, owner=""):
        return store.create(name, owner=owner)[0].name

    half = made(owner="gone")
    living = made(owner="here")
    shared = made(owner="gone")
    kept = made(owner="gone")
    store.clear_owner([kept, "nosuch"])
    users = {made(), made("data"), made("mine", owner="gone")}  # a name is a user's wish
    (tmp_path / "volumes" / ("f" * 64) / "_data").mkdir(parents=True)  # cut short before its record
    (tmp_path / "volumes" / "backup" / "_data").mkdir(parents=True)
    store.sweep({"here"}, {shared})
    assert {volume.name for volume in store.list()} == {living, shared, kept, *users}
    left = {path.name for path in (tmp_path / "volumes").iterdir()}
    assert left == {living, shared, kept, *users, "backup"}
    assert half not in left


def test_a_volume_whose_directory_is_gone_can_be_removed(store):
    volume, _ = store.create("data")
    shutil.rmtree(volume.mountpoint.parent)
    store.remove("data")
    assert store.list() == []


def test_a_volume_on_another_disk_leaves_its_data_there(store, tmp_path):
    volume, _ = store.create("data")
    folder = volume.mountpoint.parent
    folder.rename(tmp_path / "disk")
    folder.symlink_to(tmp_path / "disk")
    (volume.mountpoint / "file").touch()
    store.remove("data")
    assert not folder.is_symlink()
    assert (tmp_path / "disk/_data/file").exists()


def test_an_empty_directory_of_a_volume_is_filled(store, tmp_path):
    source = tmp_path / "image"
    source.mkdir(mode=0o751)
    (source / "file").touch()
    volume, _ = store.create("data")
    (volume.mountpoint / "sub").mkdir()
    (volume.mountpoint / "out").symlink_to(tmp_path / "volumes")
    assert store.mounter.copy_up(volume, source, subpath="sub")
    assert not store.mounter.copy_up(volume, source, subpath="sub")
    assert not store.mounter.copy_up(volume, source, subpath="out")
    assert not store.mounter.copy_up(volume, source, subpath="nosuch")
    assert [path.name for path in (volume.mountpoint / "sub").iterdir()] == ["file"]
    assert (volume.mountpoint / "sub").stat().st_mode & 0o777 == 0o751


def test_an_interrupted_rename_can_be_retried(store, monkeypatch):
    volume, _ = store.create("data")
    (volume.mountpoint / "file").write_text("kept")
    with monkeypatch.context() as cut, pytest.raises(KeyboardInterrupt):
        cut.setattr(Documents, "remove", lambda *_: (_ for _ in ()).throw(KeyboardInterrupt))
        store.rename("data", "aside")
    store.rename("data", "aside-2")
    assert [volume.name for volume in store.list()] == ["aside"]
    assert (store.get("aside").mountpoint / "file").read_text() == "kept"


@pytest.fixture
def mounted(monkeypatch):
    """The mount points there are; nothing is mounted."""
    mount_points: list[Path] = []
    module = "sampan.volumes.mounter"
    monkeypatch.setattr(f"{module}.mount_all", lambda _, target: mount_points.append(target))
    monkeypatch.setattr(f"{module}.unmount", lambda target, **_: mount_points.remove(target))
    monkeypatch.setattr(f"{module}.list_mounts_below", lambda _: mount_points)
    return mount_points


def test_a_share_remains_mounted_until_its_last_user_releases_it(store, mounted):
    volume, _ = store.create("share", options={"type": "tmpfs", "device": "tmpfs"})
    store.mounter.acquire(volume, "ending")
    store.mounter.acquire(volume, "starting")
    store.mounter.release(volume, "ending")
    assert mounted == [volume.mountpoint]
    store.mounter.release(volume, "starting", is_used=True)  # by one that an earlier daemon started
    assert mounted == [volume.mountpoint]
    store.mounter.release(volume, "from before")
    assert mounted == []


def test_an_unresponsive_server_blocks_no_other_volume(store, monkeypatch):
    asked = Event()
    answers = Event()

    def mount(*_):
        asked.set()
        answers.wait()

    monkeypatch.setattr("sampan.volumes.mounter.mount_all", mount)
    dead, _ = store.create("dead", options={"type": "nfs", "device": ":/", "o": "addr=127.0.0.1"})
    with ThreadPoolExecutor(2) as threads:
        hanging = threads.submit(store.mounter.acquire, dead, "one")
        asked.wait()
        try:
            other, _ = threads.submit(store.create, "other").result(10)
            threads.submit(store.mounter.acquire, other, "two").result(10)
            volumes = threads.submit(store.list).result(10)
        finally:
            answers.set()
        hanging.result()
    assert volumes == [dead, other]
