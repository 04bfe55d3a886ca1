"""Contexts that arrive file by file."""

import hashlib

import pytest

from sampan.builder.files.incoming import IncomingContext, UnexpectedFileContent
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.tar.reader import TarEntry, TarKind


def content(tree, path):
    return b"".join(tree.data(tree.find(path)))


@pytest.fixture
def arrivals(tmp_path):
    return IncomingContext(tmp_path)


def test_file_contents_may_be_interleaved(arrivals):
    arrivals.announce(TarEntry(name="d", kind=TarKind.DIRECTORY, mode=0o755))
    first = arrivals.announce(TarEntry(name="d/one", size_bytes=4, uid=7))
    two = arrivals.announce(TarEntry(name="two", size_bytes=2))
    assert (first, two) == (1, 2)
    arrivals.write(two, b"x")
    arrivals.write(first, b"ab")
    arrivals.write(two, b"y")
    arrivals.write(first, b"cd")
    arrivals.finish_file(first)
    arrivals.finish_file(two)
    with arrivals.build_tree() as tree:
        assert tree.names("") == ["d", "two"]
        assert (content(tree, "d/one"), content(tree, "two")) == (b"abcd", b"xy")
        assert tree.find("d/one").uid == 0
        assert tree.digest(tree.find("two")) == hashlib.sha256(b"xy").hexdigest()


def test_a_file_may_have_grown_or_shrunk(arrivals):
    grown = arrivals.announce(TarEntry(name="grown", size_bytes=2))
    shrunk = arrivals.announce(TarEntry(name="shrunk", size_bytes=9))
    for piece in (b"a", b"bc", b"d"):
        arrivals.write(grown, piece)
    arrivals.write(shrunk, b"z")
    arrivals.finish_file(grown)
    arrivals.finish_file(shrunk)
    with arrivals.build_tree() as tree:
        assert (content(tree, "grown"), content(tree, "shrunk")) == (b"abcd", b"z")
        assert tree.find("grown").size_bytes == 4


def test_hard_links_share_content(arrivals):
    first = arrivals.announce(TarEntry(name="a", size_bytes=1))
    assert arrivals.announce(TarEntry(name="b", kind=TarKind.HARD_LINK, link="a")) is None
    arrivals.write(first, b"!")
    arrivals.finish_file(first)
    with arrivals.build_tree() as tree:
        assert content(tree, "b") == b"!"
        assert tree.find("b").kind is TarKind.REGULAR


@pytest.mark.parametrize("name", ["../x", "a/../../x"])
def test_path_traversal_is_refused(arrivals, name):
    with pytest.raises(SampanError):
        arrivals.announce(TarEntry(name=name))
    arrivals.close()


def test_unrequested_content_is_refused(arrivals):
    with pytest.raises(UnexpectedFileContent):
        arrivals.write(0, b"x")
    with pytest.raises(InvalidArgument):
        arrivals.announce(TarEntry(name="b", kind=TarKind.HARD_LINK, link="a"))
    arrivals.close()
