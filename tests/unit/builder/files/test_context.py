"""The context index: what of a tar COPY can see, and that nothing of it is trusted."""

import bz2
import gzip
import io
import lzma
import time

import pytest
import zstandard

from sampan.builder.files.context import (
    ContextFileMissing,
    ContextPathForbidden,
    NotRegularFile,
    read_context,
    read_ignore_rules,
)
from sampan.builder.files.selection import SourceMissing, hash_selection, select
from sampan.builder.files.trees import SymlinkLoop, resolve
from sampan.errors import SampanError
from support.tarballs import make_tar, member, packed, symlink

FILES = make_tar(
    {"./": None, "Dockerfile": b"FROM x\n", "b.txt": b"b", "dir": None, "dir/inner/i": b"i"},
    [
        member("a.txt", b"A" * 1000),
        symlink("dir/link", "../a.txt"),
        symlink("abs", "/dir/inner"),
        symlink("loop", "loop"),
    ],
)


@pytest.fixture
def context(tmp_path):
    with read_context(io.BytesIO(FILES), tmp_path) as tree:
        yield tree


@pytest.mark.parametrize(
    "compress",
    [bytes, gzip.compress, bz2.compress, lzma.compress, zstandard.compress],
    ids=["tar", "gz", "bz2", "xz", "zstd"],
)
def test_reads_compressed_archives(compress, tmp_path):
    with read_context(io.BytesIO(compress(FILES)), tmp_path) as tree:
        assert tree.names("") == ["Dockerfile", "a.txt", "abs", "b.txt", "dir", "loop"]
        assert b"".join(tree.data(tree.find("a.txt"))) == b"A" * 1000


def test_missing_parents_are_implied(context):
    assert context.names("dir") == ["inner", "link"]
    assert context.find("dir/inner").kind.name == "DIRECTORY"


def test_client_file_ownership_is_ignored(context):
    assert context.find("a.txt").uid == 0


def test_symlinks_are_resolved_only_inside_the_context(context):
    assert resolve(context, "dir/link").path == "a.txt"
    assert resolve(context, "abs/i").path == "dir/inner/i"
    assert resolve(context, "../../../etc/passwd") is None
    with pytest.raises(SymlinkLoop):
        resolve(context, "loop")


def test_path_traversal_in_a_member_stops_at_the_root(tmp_path):
    tree = read_context(io.BytesIO(make_tar({"../../etc/x": b"x"})), tmp_path)
    assert tree.read_text("etc/x") == "x"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "data",
    [b"garbage\n", FILES[:700], gzip.compress(FILES)[:90]],
    ids=["garbage", "truncated-tar", "truncated-gzip"],
)
def test_damaged_archive(data, tmp_path):
    with pytest.raises(SampanError):
        read_context(io.BytesIO(data), tmp_path)


def test_dockerfile_by_name(context):
    assert context.read_text("./Dockerfile") == "FROM x\n"
    with pytest.raises(ContextFileMissing, match="Cannot locate specified Dockerfile: Nope"):
        context.read_text("Nope")
    with pytest.raises(ContextPathForbidden):
        context.read_text("../x")
    with pytest.raises(NotRegularFile):
        context.read_text("dir")


def test_ignored_files_are_hidden(tmp_path):
    files = dict.fromkeys(("Dockerfile", "a.log", "keep.log", "sub/in", "sub/out"), b"")
    rules = b"*.log\n!keep.log\nsub\n!sub/in\nDockerfile\n"
    data = make_tar({".dockerignore": rules, "sub": None, **files})
    with read_context(io.BytesIO(data), tmp_path) as tree:
        seen = tree.without(read_ignore_rules(tree, "Dockerfile").is_excluded)
        assert seen.names("") == [".dockerignore", "keep.log", "sub"]
        assert seen.names("sub") == ["in"]


def test_an_implied_directory_gets_the_current_time(tmp_path):
    """A client leaves ignored folders out of the archive, not the files that come in again."""
    before_ns = time.time_ns()
    with read_context(io.BytesIO(make_tar({"a/b/f": b""})), tmp_path) as tree:
        assert [tree.find(name).mtime_ns >= before_ns for name in ("a", "a/b")] == [True, True]


def names(tree, source):
    selections = select(tree, source, keyword="COPY", from_context=True)
    return [selection.path for selection in selections]


def test_selection(context):
    assert names(context, "*.txt") == ["a.txt", "b.txt"]
    assert names(context, "/a.txt") == ["a.txt"]
    assert names(context, "../../a.txt") == ["a.txt"]
    assert names(context, "d*/inn?r/i") == ["dir/inner/i"]
    assert names(context, "*.nope") == []
    assert names(context, ".") == [""]


def test_selection_failures(context):
    missing = (
        "COPY failed: file not found in build context or excluded by .dockerignore: "
        "stat missing: file does not exist"
    )
    with pytest.raises(SourceMissing) as caught:
        names(context, "missing")
    assert caught.value.message == missing


def test_hash_sees_content_and_mode_but_not_time(tmp_path):
    def hashed(content, mode=0o644, mtime=1):
        data = packed(member("d/f", content, mode=mode, mtime=mtime))
        with read_context(io.BytesIO(data), tmp_path) as tree:
            return hash_selection(select(tree, "d", keyword="COPY", from_context=True))

    assert hashed(b"x") == hashed(b"x", mtime=99)
    assert hashed(b"x").startswith("dir:")
    assert len({hashed(b"x"), hashed(b"y"), hashed(b"x", mode=0o600)}) == 3
