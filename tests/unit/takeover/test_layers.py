"""A container's own changes, where its engine doesn't say in which folder they lie."""

import stat
from types import SimpleNamespace

import pytest

from sampan.takeover import layers
from support.tarballs import make_tar


class Engine:
    """Its answers about one container with some changed files."""

    def get(self, path):
        assert path.endswith("/changes")
        changed = {"/etc": 0, "/etc/app.conf": 0, "/new": 1, "/etc/gone": 2}
        return [{"Path": path, "Kind": kind} for path, kind in changed.items()]

    def call(self, method, path):
        assert path.endswith("/export")
        files = {name: name.encode() for name in ("etc/app.conf", "etc/same", "bin/sh", "new")}
        data = make_tar({"etc": None, "bin": None} | files)
        return SimpleNamespace(iter_chunks=lambda: iter([data[:700], data[700:]]))


def test_only_changes_are_kept_and_deletions_with_them(tmp_path):
    archive = tmp_path / "x.tar"
    upper = tmp_path / "upper"
    upper.mkdir()
    layers.save_changes(Engine(), {"Id": "x"}, archive)
    layers.apply_changes(archive, upper)
    paths = sorted(str(path.relative_to(upper)) for path in upper.rglob("*"))
    assert paths == ["etc", "etc/app.conf", "etc/gone", "new"]
    assert (upper / "etc/app.conf").read_text() == "etc/app.conf"
    assert stat.S_ISCHR((upper / "etc/gone").lstat().st_mode), "deleted, as overlayfs has it"
    layers.save_changes(None, {"Id": "x"}, archive)  # a whole one isn't made again


@pytest.mark.parametrize("container", [{}, {"GraphDriver": None}, {"GraphDriver": {"Data": None}}])
def test_an_engine_may_not_report_the_writable_layer_path(container):
    assert layers.read_upper_path(container) is None


def test_the_writable_layer_path_is_read_from_the_mount(tmp_path):
    upper = tmp_path / "my data" / "4" / "fs"
    upper.mkdir(parents=True)
    written = str(upper).replace(" ", "\\040")
    mounts = "".join(
        f"63 54 0:43 / /data/rootfs/overlayfs/{name} rw,relatime shared:6 - overlay overlay "
        f"rw,lowerdir=/l/3/fs:/l/1/fs,upperdir={place},workdir=/w\n"
        for name, place in (("other", "/o"), ("abc", written))
    )
    assert layers.parse_upper_from_mountinfo(mounts, "abc") == upper
    assert layers.parse_upper_from_mountinfo(mounts, "bc") is None
    assert layers.parse_upper_from_mountinfo(mounts, "other") is None, "of another mount namespace"


def test_logs_continue_under_the_new_id(tmp_path):
    old = tmp_path / "old"
    home = tmp_path / "new"
    old.mkdir()
    home.mkdir()
    for name in ("old-json.log", "old-json.log.1", "config.v2.json"):
        (old / name).write_text(name)
    container = {"Id": "old", "LogPath": str(old / "old-json.log")}
    for driver, names in (("local", []), ("json-file", ["new-json.log", "new-json.log.1"])):
        layers.copy_logs({**container, "HostConfig": {"LogConfig": {"Type": driver}}}, home)
        assert sorted(path.name for path in home.iterdir()) == names


def test_mount_points_are_not_migrated(tmp_path):
    """Docker would show them as changes of the container's."""
    upper, lower, target = (tmp_path / name for name in ("upper", "lower", "target"))
    for folder in (upper / "etc", lower / "etc", upper / "dev/pts", upper / "srv", target):
        folder.mkdir(parents=True)
    for name in ("etc/hosts", ".dockerenv", "srv/own"):
        (upper / name).touch()
    (upper / "etc/hostname").write_text("mine")
    data = {"UpperDir": str(upper), "LowerDir": str(lower)}
    layers.copy_upper({"GraphDriver": {"Data": data}}, target, lambda count: None)
    left = {str(path.relative_to(target)) for path in target.rglob("*")}
    assert left == {"etc", "etc/hostname", "srv", "srv/own"}
