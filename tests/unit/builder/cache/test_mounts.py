"""Who gets which cache directory, and what removing does."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from sampan.builder.cache.mounts import CacheMounts, CacheMountSpec
from sampan.builder.dockerfile.run_mounts import Sharing
from sampan.lib.concurrency.workers import Workers

SHARED = Sharing.SHARED
PRIVATE = Sharing.PRIVATE
LOCKED = Sharing.LOCKED


@pytest.fixture
def caches(tmp_path):
    made = CacheMounts(tmp_path / "caches", Workers())
    made.remove_leftovers()
    return made


def wish(name="x", sharing=SHARED, **more):
    return CacheMountSpec(id=name, sharing=sharing, **more)


@pytest.mark.parametrize("name", ["../../x", "/etc", "", ".", "a/b", "x\0y", "record.json"])
async def test_an_id_is_never_used_as_a_path(caches, tmp_path, name):
    async with caches.acquire(wish(name)) as path:
        (path / "f").write_text("x")
    [info] = await caches.list()
    assert path.parent.parent == tmp_path / "caches"
    assert path.parent.name == info.key
    assert info.id == name
    assert [entry.name for entry in tmp_path.iterdir()] == ["caches"]


def test_namespace_and_origin_tell_caches_apart():
    keys = {wish().key, wish(namespace="n").key, wish(origin="o").key, wish("y").key}
    assert len(keys) == 4


@pytest.mark.parametrize(
    ("sharings", "expected"),
    [
        ((SHARED, SHARED), ["0", "0"]),
        ((PRIVATE, PRIVATE), ["0", "1"]),
        ((PRIVATE, SHARED, SHARED), ["0", "1", "1"]),
        ((SHARED, PRIVATE), ["0", "1"]),
        ((LOCKED, PRIVATE), ["0", "1"]),
    ],
)
async def test_parallel_steps(caches, sharings, expected):
    async with AsyncExitStack() as stack:
        held = [
            await stack.enter_async_context(caches.acquire(wish("x", sharing)))
            for sharing in sharings
        ]
    assert [path.name for path in held] == expected


@pytest.mark.parametrize("sharing", [LOCKED, SHARED])
async def test_a_locked_cache_makes_others_wait(caches, sharing):
    order = []
    held = asyncio.Event()

    async def first():
        async with caches.acquire(wish(sharing=LOCKED)):
            held.set()
            await asyncio.sleep(0)
            order.append("first ends")

    async def second():
        await held.wait()
        async with caches.acquire(wish(sharing=sharing)):
            order.append("second begins")

    await asyncio.gather(first(), second())
    assert order == ["first ends", "second begins"]


async def test_initial_content_owner_and_mode(caches):
    seeded = wish(owner=(7, 8), mode=0o751)
    for name in ("one", "two"):
        async with caches.acquire(seeded, lambda at, name=name: (at / name).touch()) as path:
            pass
    assert [path.name for path in path.iterdir()] == ["one"], "only a new cache is filled"
    file_stat = path.stat()
    assert (file_stat.st_uid, file_stat.st_gid, file_stat.st_mode & 0o7777) == (7, 8, 0o751)


async def test_a_failed_initialization_leaves_nothing(caches):
    def fill(path):
        (path / "f").write_text("half")
        raise OSError

    with pytest.raises(OSError):
        async with caches.acquire(wish(), fill):
            pass
    async with caches.acquire(wish()) as path:
        assert list(path.iterdir()) == []


async def test_a_cache_in_use_is_not_removed(caches):
    async with caches.acquire(wish("held")) as held:
        async with caches.acquire(wish("free")) as free:
            (free / "f").write_bytes(b"x" * 10000)
        infos = await caches.list()
        assert {info.id: info.in_use for info in infos} == {"held": True, "free": False}
        freed = await caches.remove([info.key for info in infos])
        assert (held.exists(), free.exists()) == (True, False)
        assert freed >= 10000 > (await caches.list())[0].size_bytes


def test_startup_discards_incomplete_caches(caches, tmp_path):
    for name in (".new-abc", ".old-abc", "no-record"):
        (tmp_path / "caches" / name).mkdir()
    caches.remove_leftovers()
    assert list((tmp_path / "caches").iterdir()) == []


@pytest.mark.parametrize("key", ["..", ".", "", "a/b", "nosuch", "../x"])
async def test_removing_an_unknown_cache(caches, tmp_path, key):
    (tmp_path / "x").mkdir()
    assert await caches.remove([key]) == 0
    assert (tmp_path / "x").exists()
    assert (tmp_path / "caches").exists()
