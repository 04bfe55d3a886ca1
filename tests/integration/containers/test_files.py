"""The files of containers as `cp` and `export` see them, also while those start or are removed."""

import asyncio
import os
import threading

import pytest

from sampan.engine.containers.registry import NoSuchContainer
from sampan.errors import NotFound

pytestmark = pytest.mark.anyio


def mount_points(world):
    return list(world.paths.rootfs_mounts.iterdir())


async def test_a_partial_read_of_a_removed_container_is_not_treated_as_complete(world):
    identifier = await world.create("true", Binds=["data:/v"])
    _, files = await world.archives.get(identifier, "/bin")
    exported = world.changes.export(identifier)
    for stream in (files, exported):
        assert await anext(stream)
    await world.remover.remove(identifier)
    for stream in (files, exported):
        with pytest.raises(NoSuchContainer):
            while True:
                await anext(stream)
    assert mount_points(world) == []


async def test_removal_cannot_race_between_mounting_and_opening_the_rootfs(world):
    identifier = await world.create("true")
    looking = threading.Event()
    goes_on = threading.Event()

    def view(root):
        looking.set()
        assert goes_on.wait(60)
        return sorted(path.name for path in root.iterdir())

    async def look():
        async with world.rootfs.open_view(identifier, view) as names:
            return names

    looked = asyncio.create_task(look())
    await asyncio.to_thread(looking.wait, 10)
    removal = asyncio.create_task(world.remover.remove(identifier))
    await asyncio.sleep(0)
    goes_on.set()
    assert "bin" in await looked
    await removal
    assert mount_points(world) == []


async def test_a_mount_of_a_removed_container_leaves_no_directory(world):
    identifier = await world.create("true")
    await world.remover.remove(identifier)
    with pytest.raises(NotFound):
        await world.rootfs.acquire(identifier)
    assert mount_points(world) == []


async def test_a_start_removes_mount_points_but_no_files(world):
    """Whatever is found there must not keep the daemon from starting."""
    (world.paths.rootfs_mounts / "left" / "v" / "w").mkdir(parents=True)
    (world.paths.rootfs_mounts / "kept").mkdir()
    (world.paths.rootfs_mounts / "kept" / "file").write_text("somebody's")
    world = await world.reborn()
    assert [path.name for path in mount_points(world)] == ["kept"]
    (world.paths.rootfs_mounts / "kept" / "file").unlink()


def is_read_only(root):
    return bool(os.statvfs(root).f_flag & os.ST_RDONLY)


async def test_a_reader_gets_a_read_only_mount(world):
    """The end of a writable one waits for the disk."""
    container = world.registry.get(await world.create("true"))
    for is_laid in (False, True):  # what every container has is made for the first who looks
        async with world.views.open(container) as root:
            assert (root / "etc" / "hosts").exists()
            assert is_read_only(root) == is_laid
    async with world.views.open(container, writing=True) as root:
        assert not is_read_only(root)


async def test_a_start_can_write_while_somebody_reads(world):
    identifier = await world.create("true")
    container = world.registry.get(identifier)
    async with world.views.open(container):
        pass
    async with world.views.open(container) as seen:
        root = await world.rootfs.acquire(identifier)
        (root / "new").write_text("new")
        assert (seen / "new").read_text() == "new"
    (root / "newer").write_text("newer")
    await world.rootfs.release(identifier)
    async with world.views.open(container) as seen:
        assert is_read_only(seen)
        assert (seen / "newer").exists()
    assert mount_points(world) == []


async def test_a_mount_point_that_is_missing_is_made_for_a_reader(world):
    container = world.registry.get(await world.create("true", Binds=["data:/deep/er"]))
    for _ in range(2):
        async with world.views.open(container) as root:
            assert (root / "deep" / "er").is_dir()


async def test_a_stalled_copy_or_export_does_not_lock_its_container(world):
    identifier = await world.create("true")
    begun = asyncio.Event()

    async def silence():
        begun.set()
        yield await asyncio.Future()

    upload = asyncio.create_task(world.archives.put(identifier, "/tmp", silence()))
    _, copy = await world.archives.get(identifier, "/bin")
    export = world.changes.export(identifier)
    await asyncio.gather(anext(copy), anext(export), begun.wait())
    await world.starter.start(identifier)
    assert await world.ended(identifier) == 0
    await world.renamer.rename(identifier, "other")
    await world.remover.remove("other")
    upload.cancel()
    await asyncio.gather(upload, copy.aclose(), export.aclose(), return_exceptions=True)
