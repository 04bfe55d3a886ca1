"""Mounts against the running kernel (needs root)."""

import os
from pathlib import Path

import pytest

from sampan.linux import mounts
from sampan.linux.mountinfo import find_mount
from sampan.linux.mounts import KernelMount

TMPFS = KernelMount("tmpfs", "tmpfs")


def mount_tmpfs(target, *options):
    target.mkdir(parents=True, exist_ok=True)
    mounts.mount_all([KernelMount("tmpfs", "tmpfs", options)], target)
    return target


def layer(folder, name, content):
    made = folder / name
    made.mkdir(parents=True)
    (made / name).write_text(content)
    (made / "same").write_text(name)
    return made


def overlay_of(arena, count):
    # names long enough that 130 of them don't fit mount(2)'s page
    lowers = [layer(arena / ("layers-" + "x" * 60), f"layer{n:03}", str(n)) for n in range(count)]
    for name in ("upper", "work", "merged"):
        (arena / name).mkdir()
    mount = mounts.describe_overlay(lowers, upper=arena / "upper", work=arena / "work")
    return mount, arena / "merged"


@pytest.mark.parametrize("count", [1, 130])
def test_overlay_mounts_any_number_of_layers(arena, count):
    mount, target = overlay_of(arena, count)
    mounts.mount_all([mount], target)
    assert (target / "same").read_text() == "layer000"
    assert (target / f"layer{count - 1:03}").read_text() == str(count - 1)
    (target / "new").write_text("n")
    assert (arena / "upper/new").exists()


def test_overlay_by_relative_names_keeps_the_callers_working_directory(arena):
    mount, target = overlay_of(arena, 130)
    before = Path.cwd()
    mounts._mount_overlay_relative(mount, mounts.parse_options(mount.options), target)
    assert (target / "layer129").read_text() == "129"
    assert Path.cwd() == before


def test_a_failed_mount_unmounts_the_earlier_mounts(arena):
    with pytest.raises(FileNotFoundError):
        mounts.mount_all([TMPFS, KernelMount("bind", str(arena / "missing"))], arena)
    assert mounts.list_mounts_below(arena) == []


def test_readonly_bind_covers_submounts(arena):
    source = arena / "source"
    target = arena / "target"
    mount_tmpfs(source / "sub")
    target.mkdir()
    mounts.bind(source, target, readonly=True)
    for folder in (target, target / "sub"):
        with pytest.raises(OSError, match="Read-only"):
            (folder / "file").write_text("")
    (source / "sub/file").write_text("the source stays writable")


def test_bind_of_a_file_and_idempotent_unmount(arena):
    (arena / "a").write_text("a")
    (arena / "b").write_text("b")
    mounts.bind(arena / "a", arena / "b", propagation="rslave")
    assert (arena / "b").read_text() == "a"
    mounts.unmount(arena / "b")
    mounts.unmount(arena / "b")
    assert (arena / "b").read_text() == "b"


def test_tmpfs_options_are_split_into_flags_and_data(arena):
    target = mount_tmpfs(arena / "t", "nosuid", "size=1m", "mode=700", "rprivate")
    assert target.stat().st_mode & 0o777 == 0o700
    assert os.statvfs(target).f_flag & os.ST_NOSUID


def test_mount_points_are_found_with_spaces_and_via_symlinks_but_not_in_siblings(arena):
    target = mount_tmpfs(arena / "with blank")
    assert mounts.list_mounts_below(arena) == [str(target)]
    (arena / "link").symlink_to(target)
    (arena / "with blank too").mkdir()
    assert find_mount(arena / "link").mount_point == str(target)
    assert find_mount(arena / "with blank too").mount_point != str(target)


def test_the_propagation_of_the_uppermost_mount_above_a_path_is_known(arena):
    def describe(path):
        mount = find_mount(path / "deep/er")
        return Path(mount.mount_point), mount.shared, mount.slave

    shared = mount_tmpfs(arena / "shared", "shared")
    assert describe(shared) == (shared, True, False)
    (arena / "slave").mkdir()
    mounts.bind(shared, arena / "slave", propagation="rslave")
    assert describe(arena / "slave") == (arena / "slave", False, True)
    assert describe(mount_tmpfs(shared, "private")) == (shared, False, False)
