import io
import os
import stat
import tarfile

import pytest

from sampan.store.trees.apply import extract, extract_archive
from sampan.store.trees.archive import TreeWriter
from sampan.store.trees.diff import list_changes, write_layer, write_path, write_tree
from support.tarballs import bare, make_tar


@pytest.fixture
def tree(tmp_path):
    """`tree(name, files...)` extracts a layer into a directory of its own."""

    def make(name, files=None, members=()):
        root = tmp_path / name
        root.mkdir()
        extract(io.BytesIO(make_tar(files, members)), root)
        return root

    return make


def listed(upper, *lowers):
    return [f"{'CAD'[change.kind]} {change.path}" for change in list_changes(upper, list(lowers))]


def archive_of(root, write=write_layer):
    out = io.BytesIO()
    write(root, out)
    return out.getvalue()


def names(data):
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        return archive.getnames()


def test_changes_are_listed_as_docker_diff_does(tree):
    low = tree("low", {"etc/": None, "etc/passwd": b"1", "etc/gone": b"1", "bin/x": b"1"})
    up = tree("up", {"etc/passwd": b"2", "etc/.wh.gone": b"", "etc/new": b"", "srv/a/b": b""})
    assert listed(up, low) == [
        *("C /etc", "D /etc/gone", "A /etc/new", "C /etc/passwd"),
        *("A /srv", "A /srv/a", "A /srv/a/b"),
    ]


def test_the_lower_view_is_the_merged_one(tree):
    base = tree("base", {"a": b"", "d/x": b"", "d/y": b""})
    middle = tree("middle", {".wh.a": b"", "d/.wh..wh..opq": b"", "d/x": b""})
    up = tree("up", {"a": b"", "d/x": b"", "d/y": b""})
    assert listed(up, middle, base) == ["A /a", "C /d", "C /d/x", "A /d/y"]


def test_what_an_opaque_directory_hides_is_deleted(tree):
    low = tree("low", {"d/x": b"", "d/y": b""})
    up = tree("up", {"d/.wh..wh..opq": b"", "d/x": b""})
    assert listed(up, low) == ["C /d", "C /d/x", "D /d/y"]


def test_whiteouts_of_nonexistent_paths_are_not_changes(tree):
    assert listed(tree("up", {".wh.a": b""}), tree("low")) == []


def test_a_layer_round_trips_unchanged(tree):
    up = tree(
        "up",
        {"d/": None, "d/.wh.gone": b"", "o/.wh..wh..opq": b"", "o/f": b"data"},
        [
            bare("suid", mode=0o4755, uid=5, mtime=77),
            bare("hard", tarfile.LNKTYPE, linkname="suid"),
            bare("soft", tarfile.SYMTYPE, linkname="../x"),
            bare("null", tarfile.CHRTYPE, devmajor=1, devminor=3),
            bare("noted", pax_headers={"SCHILY.xattr.user.note": "n"}),
        ],
    )
    data = archive_of(up)
    assert names(data) == [
        "d", "d/.wh.gone", "hard", "noted", "null", "o", "o/.wh..wh..opq", "o/f", "soft", "suid",
    ]  # fmt: skip
    again = tree("again")
    extract(io.BytesIO(data), again)
    assert archive_of(again) == data
    assert (again / "suid").stat().st_mode & 0o7777 == 0o4755
    assert (again / "suid").stat().st_nlink == 2
    assert os.getxattr(again / "noted", "user.note") == b"n"


def test_archives_do_not_depend_on_access_times_or_order_of_creation(tmp_path):
    for name, order in (("one", "abc"), ("two", "cba")):
        (tmp_path / name).mkdir()
        for file in order:
            (tmp_path / name / file).write_text(file)
            os.utime(tmp_path / name / file, ns=(hash(name) % 10**9, 5 * 10**9 + 123))
    assert archive_of(tmp_path / "one") == archive_of(tmp_path / "two")


def test_sockets_and_overlayfs_xattrs_are_omitted_and_symlinks_are_never_followed(tree):
    root = tree("root", {"d/.wh..wh..opq": b""})
    outside = tree("outside", {"secret": b"secret"})
    (root / "way").symlink_to(outside)
    os.mknod(root / "s", stat.S_IFSOCK)
    data = archive_of(root, write_tree)
    assert names(data) == ["d", "way"]
    assert b"trusted" not in data


def test_deep_trees_are_written_and_read(tree):
    data = archive_of(tree("root", {"d/" * 400: None}), write_tree)
    again = tree("again")
    extract_archive(io.BytesIO(data), again)
    assert (again / ("d/" * 400)).is_dir()


def test_a_tree_is_archived_with_a_prefix_and_without_excluded_paths(tree):
    root = tree("root", {"a/": None, "a/x": b"1", "b/y": b"2"})
    out = io.BytesIO()
    write_tree(root, out, prefix="p/", include=lambda path: path != "b")
    assert names(out.getvalue()) == ["p/a", "p/a/x"]


@pytest.fixture
def folder(tree):
    descriptor = os.open(
        tree("root", {"a/x": b"1", "f": b"2"}, [bare("pipe", tarfile.FIFOTYPE)]), os.O_RDONLY
    )
    yield descriptor
    os.close(descriptor)


def test_one_path_is_archived_under_another_name(folder):
    for name, expected in (("a", ["new", "new/x"]), ("f", ["new"])):
        out = io.BytesIO()
        write_path(folder, name, out, as_name="new")
        assert names(out.getvalue()) == expected
    with pytest.raises(FileNotFoundError):
        write_path(folder, "missing", io.BytesIO(), as_name="new")


def test_a_file_replaced_by_a_device_meanwhile_is_not_opened(folder):
    """A container may swap a file between the look at it and its reading."""
    out = io.BytesIO()
    TreeWriter(out, layer=False)._add_file(folder, "pipe", "pipe")  # would wait for a writer
    assert out.getvalue() == b""
