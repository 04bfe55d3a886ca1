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


class Directory:
    """A client's; `sent` are the files whose content it was asked for."""

    def __init__(self, root):
        self.root = root
        self.files = {}
        self.sent = []

    async def fetch(self, copies, selection="all"):
        copy = await copies.open(("client",), "context")
        arrivals = IncomingContext(self.root, copy)
        self.sent = []
        for name, text in self.files.items():
            entry = TarEntry(name=name, size_bytes=len(text))
            if not arrivals.recall(f"{name} {text}".encode()):
                index = arrivals.announce(entry, f"{name} {text}".encode())
                self.sent.append(name)
                arrivals.data(index, text.encode())
                arrivals.end(index)
        await copy.keep(selection, arrivals.found)
        return copy, arrivals.tree()


@pytest.fixture
def directory(tmp_path):
    (tmp_path / "scratch").mkdir()
    return Directory(tmp_path / "scratch")


def count_open():
    return len(list(Path("/proc/self/fd").iterdir()))


def opened(tmp_path):
    copies = ContextCopies(tmp_path / "contexts", Workers())
    copies.clean()
    return copies


async def test_only_what_has_changed_is_asked_for(tmp_path, directory):
    directory.files = {"a": "one", "b": "two"}
    copy, _ = await directory.fetch(opened(tmp_path))
    assert directory.sent == ["a", "b"]
    copy.close()
    directory.files = {"b": "three"}
    copies = opened(tmp_path)  # another daemon
    _, tree = await directory.fetch(copies)
    assert directory.sent == ["b"]
    assert (tree.names(""), content(tree, "b")) == (["b"], b"three")
    _, tree = await directory.fetch(copies)
    assert (directory.sent, content(tree, "b")) == ([], b"three")


async def test_a_part_of_the_directory_leaves_the_rest_of_the_copy(tmp_path, directory):
    copies = opened(tmp_path)
    directory.files = {"a": "one", "b": "two"}
    await directory.fetch(copies)
    directory.files = {"a": "one"}
    await directory.fetch(copies, "a only")
    directory.files = {"a": "one", "b": "two"}
    _, tree = await directory.fetch(copies)
    assert (directory.sent, content(tree, "b")) == ([], b"two")


async def test_old_contents_give_back_their_room(tmp_path, directory):
    copies = opened(tmp_path)
    for text in ("x" * (1 << 20), "y"):
        directory.files = {"a": text, "b": "kept"}
        copy, tree = await directory.fetch(copies)
        copy.close()
    [info] = await copies.list()
    assert info.size_bytes < 1 << 20
    assert content(tree, "b") == b"kept"


async def test_a_copy_of_another_boot_is_not_trusted(tmp_path, directory):
    directory.files = {"a": "one"}
    copies = opened(tmp_path)
    await directory.fetch(copies)
    copies._boot = "another"
    copies.clean()
    assert list((tmp_path / "contexts").iterdir()) == []


async def test_a_copy_in_use_is_not_removed(tmp_path, directory):
    copies = opened(tmp_path)
    directory.files = {"a": "one"}
    copy, _ = await directory.fetch(copies)
    [info] = await copies.list()
    assert info.in_use
    assert await copies.remove([info.key]) == 0
    copy.close()
    assert await copies.remove([info.key]) == 1
    assert await copies.list() == []


async def test_links_need_their_target_in_the_same_transfer(tmp_path, directory):
    copies = opened(tmp_path)
    copy = await copies.open(("client",), "context")
    arrivals = IncomingContext(directory.root, copy)
    index = arrivals.announce(TarEntry(name="a", size_bytes=1), b"a")
    arrivals.announce(TarEntry(name="b", kind=TarKind.HARD_LINK, link="a"), b"b")
    arrivals.data(index, b"!")
    arrivals.end(index)
    await copy.keep("all", arrivals.found)
    later = IncomingContext(directory.root, copy)
    assert not later.recall(b"b")
    assert later.recall(b"a")
    assert later.recall(b"b")
    assert content(later.tree(), "b") == b"!"


async def test_a_file_that_grew_on_its_way_keeps_its_content(tmp_path, directory):
    copies = opened(tmp_path)
    copy = await copies.open(("client",), "context")
    arrivals = IncomingContext(tmp_path / "scratch", copy)
    for name, size in (("log", 2), ("other", 4)):
        index = arrivals.announce(TarEntry(name=name, size_bytes=size), name.encode())
        arrivals.data(index, b"more")
        arrivals.end(index)
    await copy.keep("all", arrivals.found)
    assert content(arrivals.tree(), "log") == b"more"


async def test_a_build_that_is_cancelled_leaves_no_file_open(tmp_path):
    copies = opened(tmp_path)
    before = count_open()
    opening = asyncio.ensure_future(copies.open(("client",), "context"))
    await asyncio.sleep(0)
    opening.cancel()
    await asyncio.wait([opening])
    assert opening.cancelled()
    assert count_open() == before
