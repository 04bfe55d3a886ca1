"""Which files of a directory go to a build."""

import os
import stat

import pytest

from sampan.client.buildkit.localtree import LocalTree, UnreadableContext
from sampan.lib.tar.reader import TarKind


@pytest.fixture
def root(tmp_path):
    for name in ("a/x.txt", "a/y.log", "b/c/z", "top", "skip/keep", "skip/drop"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
    return tmp_path


def names(root, **options):
    return [entry.name for entry in LocalTree(str(root), **options).iter_entries()]


def test_everything_sorted_with_directories_first(root):
    listed = names(root)
    assert listed == sorted(listed, key=lambda name: name.split("/"))
    assert listed[:3] == ["a", "a/x.txt", "a/y.log"]
    assert len(listed) == 10


def test_excluded_files_are_skipped_unless_included_again(root):
    listed = names(root, exclude=["**/*.log", "skip", "!skip/keep"])
    assert "a/y.log" not in listed
    assert "skip/drop" not in listed
    assert listed[listed.index("skip/keep") - 1] == "skip"


def test_only_requested_paths_and_their_parent_directories_are_sent(root):
    assert names(root, include=["b/c/z"]) == ["b", "b/c", "b/c/z"]
    assert names(root, include=["a/*.txt"]) == ["a", "a/x.txt"]
    assert names(root, include=["nothing"]) == []
    assert len(names(root, include=["."])) == 10


def test_symlinks_are_followed_but_not_out_of_the_directory(root):
    (root / "way").symlink_to("b")
    (root / "out").symlink_to("/etc")
    (root / "loop").symlink_to("loop")
    assert names(root, include=["way/c"]) == ["b", "b/c", "b/c/z", "way"]
    assert names(root, include=["out/passwd"]) == ["out"]
    assert names(root, include=["loop"]) == ["loop"]


def test_hard_links_refer_to_the_first_file(root):
    (root / "again").hardlink_to(root / "top")
    entries = {entry.name: entry for entry in LocalTree(str(root)).iter_entries()}
    assert entries["again"].kind is TarKind.REGULAR
    assert (entries["top"].kind, entries["top"].link) == (TarKind.HARD_LINK, "again")


def test_sockets_are_skipped(root):
    os.mknod(root / "s", stat.S_IFSOCK)
    assert "s" not in names(root)


@pytest.mark.parametrize(
    ("patterns", "opened"),
    [
        (["skip", "!.env.example"], []),
        (["*", "!top", "!*.txt"], []),
        (["*", "!b/c/z"], ["b", "b/c"]),
        (["*", "!s*/keep"], ["skip"]),
        (["*", "!**/z", "skip", "a"], ["b", "b/c"]),
    ],
)
def test_an_exception_opens_only_the_ignored_directories_that_it_can_match(
    root, monkeypatch, patterns, opened
):
    scanned = []
    scandir = os.scandir
    monkeypatch.setattr(os, "scandir", lambda path: scanned.append(path) or scandir(path))
    names(root, exclude=patterns)
    ignored = ("a", "b", "b/c", "skip") if "*" in patterns else ("skip",)
    assert [name for name in ignored if str(root / name) in scanned] == opened


def test_an_unreadable_directory_is_an_error_only_if_it_is_not_ignored(root, monkeypatch):
    scandir = os.scandir

    def refuse_skip(path):  # root could read it whatever its mode
        if path == str(root / "skip"):
            raise PermissionError
        return scandir(path)

    monkeypatch.setattr(os, "scandir", refuse_skip)
    assert names(root, exclude=["*", "!**/z"]) == ["b", "b/c", "b/c/z"]
    with pytest.raises(UnreadableContext, match=r"skip: permission denied.*\.dockerignore"):
        names(root)


def test_a_hard_link_to_an_ignored_file_is_sent_with_its_content(root):
    (root / "z").hardlink_to(root / "top")
    *_, last = LocalTree(str(root), exclude=["top"]).iter_entries()
    assert (last.name, last.kind) == ("z", TarKind.REGULAR)
