"""The files of containers that don't run, as `docker cp` sees them."""

import os

import pytest

from sampan.engine.containers.io.rootview import RootViews

pytestmark = pytest.mark.anyio


def is_read_only(root):
    return bool(os.statvfs(root).f_flag & os.ST_RDONLY)


async def test_who_only_reads_has_a_read_only_mount(world):
    """The end of a writable one waits for the disk."""

    views = RootViews(**world.shared, rootfs=world.rootfs)
    container = world.registry.get(await world.create("true"))
    for is_laid in (False, True):  # what every container has is made for the first who looks
        async with views.open(container) as root:
            assert (root / "etc" / "hosts").exists()
            assert is_read_only(root) == is_laid
    async with views.open(container, writing=True) as root:
        assert not is_read_only(root)


async def test_a_start_can_write_while_somebody_reads(world):
    views = RootViews(**world.shared, rootfs=world.rootfs)
    identifier = await world.create("true")
    container = world.registry.get(identifier)
    async with views.open(container):
        pass
    async with views.open(container) as seen:
        root = await world.rootfs.acquire(identifier)
        (root / "new").write_text("new")
        assert (seen / "new").read_text() == "new"
    (root / "newer").write_text("newer")
    await world.rootfs.release(identifier)
    async with views.open(container) as seen:
        assert is_read_only(seen)
        assert (seen / "newer").exists()
    assert not list(world.paths.rootfs_mounts.iterdir())


async def test_a_mount_point_that_is_missing_is_made_for_a_reader(world):
    views = RootViews(**world.shared, rootfs=world.rootfs)
    container = world.registry.get(await world.create("true", Binds=["data:/deep/er"]))
    for _ in range(2):
        async with views.open(container) as root:
            assert (root / "deep" / "er").is_dir()
