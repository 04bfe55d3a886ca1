"""How mounts are written down for the OCI runtime."""

import pytest

from sampan.engine.containers.create.mounts import NoBindSource
from sampan.engine.containers.record import MountPoint
from sampan.engine.containers.spec import mounts
from sampan.engine.containers.spec.mounts import _to_spec_mount, create_bind_sources
from sampan.linux.mounts import list_locked_options
from sampan.runtime.spec.spec_builder import SpecMount


def bind(source, **more):
    return MountPoint("bind", "/m", source=str(source), **more)


def test_binds_are_recursive_and_recursively_read_only(tmp_path):
    assert _to_spec_mount(bind(tmp_path)).options == ("rbind", "rprivate", "rw")
    assert _to_spec_mount(bind(tmp_path, rw=False)).options == ("rbind", "rprivate", "rro")
    mount = _to_spec_mount(bind(tmp_path, rw=False, recursive_read_only=False))
    assert mount.options == ("rbind", "rprivate", "ro")


def test_non_recursive_binds_have_no_recursive_options(tmp_path):
    assert _to_spec_mount(bind(tmp_path, recursive=False)).options == ("bind", "private", "rw")
    assert _to_spec_mount(bind(tmp_path, recursive=False, rw=False)).options == (
        "bind",
        "private",
        "ro",
    )


def test_missing_sources_are_created_only_on_request(tmp_path):
    create_bind_sources([bind(tmp_path / "a" / "b", create_source=True)])
    assert (tmp_path / "a" / "b").is_dir()
    with pytest.raises(NoBindSource) as caught:
        create_bind_sources([bind(tmp_path / "c")])
    assert "bind source path does not exist" in caught.value.message
    assert caught.value.hint


def test_a_tmpfs_has_the_mode_of_what_it_covers(tmp_path):
    (tmp_path / "root").mkdir(mode=0o700)
    (tmp_path / "home").symlink_to("/root")
    for _ in range(2):  # the next start is like the first

        def mode(place, *options, others=()):
            asked = [SpecMount("tmpfs", "tmpfs", place, options), *others]
            return mounts.add_tmpfs_modes(asked, tmp_path)[0].options

        assert mode("/root", "nosuid") == ("nosuid", "mode=700")
        assert mode("/home") == ("mode=700",)
        assert mode("/root", "mode=711") == ("mode=711",)
        assert mode("/new/place") == ("mode=1777",)
        assert mode("/root/sub", others=[SpecMount("bind", "/x", "/root")]) == ()


def test_binds_in_a_user_namespace_keep_the_restrictive_flags_of_their_source(
    tmp_path, mount_tmpfs
):
    mount_tmpfs(tmp_path, "-o", "nosuid,nodev,noexec")
    own = SpecMount("tmpfs", "t", "/t")
    locked = mounts.add_locked_options((SpecMount("bind", str(tmp_path), "/x", ("rbind",)), own))
    assert {"rbind", "nosuid", "nodev", "noexec"} <= set(locked[0].options)
    assert locked[1] == own


def test_a_missing_source_adds_no_restrictive_flags(tmp_path):
    assert list_locked_options(str(tmp_path / "none")) == ()
