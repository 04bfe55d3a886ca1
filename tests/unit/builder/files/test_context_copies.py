"""The last copy of a client's directory: what is taken from it, and when it isn't trusted."""

import asyncio
from pathlib import Path

import pytest

from sampan.builder.files.context_copies import ContextCopies
from sampan.builder.files.incoming import IncomingContext
from sampan.lib.concurrency.workers import Workers
from sampan.lib.tar.reader import TarEntry, TarKind


def content(tree, path):
    return b"".join(tree.data(tree.find(path)))


@pytest.fixture
def copies(tmp_path):
    copies = ContextCopies(tmp_path / "contexts", Workers())
    copies.remove_stale()
    return copies


@pytest.fixture
def fetch(copies, tmp_path):
    """fetch(name=text, ...) returns the copy, its tree, and the files that had to be sent."""

    async def run(selection="all", into=copies, size_bytes=None, **files):
        copy = await into.open(("client",), "context")
        arrivals = IncomingContext(tmp_path, copy)
        sent = []
        for name, text in files.items():
            if not arrivals.reuse_cached(f"{name} {text}".encode()):
                entry = TarEntry(name=name, size_bytes=size_bytes or len(text))
                index = arrivals.announce(entry, f"{name} {text}".encode())
                sent.append(name)
                arrivals.write(index, text.encode())
                arrivals.finish_file(index)
        await copy.save(selection, arrivals.received)
        return copy, arrivals.build_tree(), sent

    return run


def count_open():
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_only_changed_files_are_requested(fetch, tmp_path):
    copy, _, sent = await fetch(a="one", b="two")
    assert sent == ["a", "b"]
    copy.close()
    restarted = ContextCopies(tmp_path / "contexts", Workers())
    restarted.remove_stale()
    for expected in (["b"], []):
        _, tree, sent = await fetch(into=restarted, b="three")
        assert (sent, tree.names(""), content(tree, "b")) == (expected, ["b"], b"three")


async def test_a_partial_transfer_keeps_the_rest_of_the_copy(fetch):
    await fetch(a="one", b="two")
    await fetch("a only", a="one")
    _, tree, sent = await fetch(a="one", b="two")
    assert (sent, content(tree, "b")) == ([], b"two")


async def test_old_contents_free_their_disk_space(copies, fetch):
    for text in ("x" * (1 << 20), "y"):
        copy, tree, _ = await fetch(a=text, b="kept")
        copy.close()
    [info] = await copies.list()
    assert info.size_bytes < 1 << 20
    assert content(tree, "b") == b"kept"


async def test_a_copy_of_another_boot_is_not_trusted(copies, fetch, tmp_path):
    await fetch(a="one")
    copies._boot_id = "another"
    copies.remove_stale()
    assert list((tmp_path / "contexts").iterdir()) == []


async def test_a_file_that_grew_during_the_transfer_keeps_its_content(fetch):
    _, tree, _ = await fetch(size_bytes=2, log="more", other="xy")
    assert (content(tree, "log"), content(tree, "other")) == (b"more", b"xy")


async def test_a_copy_in_use_is_not_removed(copies, fetch):
    copy, *_ = await fetch(a="one")
    [info] = await copies.list()
    assert info.in_use
    assert await copies.remove([info.key]) == 0
    copy.close()
    assert await copies.remove([info.key]) == 1
    assert await copies.list() == []


async def test_hard_links_need_their_target_in_the_same_transfer(copies, tmp_path):
    copy = await copies.open(("client",), "context")
    arrivals = IncomingContext(tmp_path, copy)
    index = arrivals.announce(TarEntry(name="a", size_bytes=1), b"a")
    arrivals.announce(TarEntry(name="b", kind=TarKind.HARD_LINK, link="a"), b"b")
    arrivals.write(index, b"!")
    arrivals.finish_file(index)
    await copy.save("all", arrivals.received)
    later = IncomingContext(tmp_path, copy)
    assert not later.reuse_cached(b"b")
    assert later.reuse_cached(b"a")
    assert later.reuse_cached(b"b")
    assert content(later.build_tree(), "b") == b"!"


async def test_a_build_that_is_cancelled_leaves_no_file_open(copies):
    before = count_open()
    opening = asyncio.ensure_future(copies.open(("client",), "context"))
    await asyncio.sleep(0)
    opening.cancel()
    await asyncio.wait([opening])
    assert opening.cancelled()
    assert count_open() == before
