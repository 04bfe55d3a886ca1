"""Where mounts end when links lead them there."""

import pytest

from sampan.engine.containers.spec.mount_destinations import MountDestinations, resolve_destinations
from sampan.errors import InvalidArgument


@pytest.fixture
def rootfs(tmp_path):
    root = tmp_path / "root"
    root.mkdir()
    for name, target in {"x": "/proc", "y": "x/sys", "up": "../../../proc", "me": "/me"}.items():
        (root / name).symlink_to(target)
    return root


def test_image_symlinks_are_resolved_inside_the_image(rootfs):
    places = MountDestinations(rootfs)
    assert places.add("/x", None) == "/proc"
    assert places.add("/y", None) == "/proc/sys"
    assert places.add("/up/self", None) == "/proc/self"
    assert places.add("/new/../plain", None) == "/plain"
    with pytest.raises(OSError, match="symbolic links"):
        places.add("/me", None)


def test_symlinks_in_earlier_mounts_are_followed_and_covered_symlinks_are_not(rootfs, tmp_path):
    volume = tmp_path / "volume"
    volume.mkdir()
    (volume / "out").symlink_to("/proc")
    (rootfs / "data").mkdir()
    (rootfs / "data/covered").symlink_to("/proc")
    places = MountDestinations(rootfs)
    places.add("/data", str(volume))
    assert places.add("/data/out/irq", None) == "/proc/irq"
    assert places.add("/data/covered", None) == "/data/covered"
    places.add("/empty", None)
    assert places.add("/empty/x", None) == "/empty/x"


def test_a_mount_hides_the_earlier_mounts_below_it(rootfs, tmp_path):
    volume = tmp_path / "volume"
    volume.mkdir()
    (volume / "inner").symlink_to("/elsewhere")
    places = MountDestinations(rootfs)
    places.add("/data/inner", None)
    places.add("/data", str(volume))
    assert places.add("/data/inner/file", None) == "/elsewhere/file"


def test_a_symlink_that_proc_covers_does_not_excuse_a_mount_in_proc(rootfs):
    (rootfs / "proc").mkdir()
    (rootfs / "proc/sys").symlink_to("/harmless")
    mounts = [
        {"type": "proc", "source": "proc", "destination": "/proc"},
        {"type": "tmpfs", "source": "tmpfs", "destination": "/proc/sys"},
    ]
    with pytest.raises(InvalidArgument, match="inside /proc"):
        resolve_destinations({"root": {"path": str(rootfs)}, "mounts": mounts})
