"""What is left for later ends up as if it had been placed at once: on disk, and in the archive."""

import io
import os
import tarfile
from functools import partial

import pytest

from sampan.builder.files.context import read_context
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.modes import parse_mode
from sampan.builder.files.new_directories import CopyFailed, NewDirectories
from sampan.builder.files.placement import CopyRules, copy_selected
from sampan.builder.files.selection import select
from sampan.store.trees.diff import write_layer
from support.tarballs import folder, member, packed

EPOCH_NS = 900_000_000_000_000_000
LONG = "long-" * 50
XATTRS = {"SCHILY.xattr.user.note": "kept", "SCHILY.xattr.trusted.overlay.opaque": "y"}


FILES = (
    member("top", b"top"),
    folder("a", 0o2770),
    member("a/setuid", b"x" * 700, mode=0o4755, mtime=1_000_000_000.25),
    member("a/noted", b"n", pax_headers=XATTRS),
    member("a/link", kind=tarfile.SYMTYPE, link="../top", mode=0o777),
    member("a/pipe", kind=tarfile.FIFOTYPE),
    member("a/.wh.name", b"an odd name"),
    folder("a/empty", 0o700),
    folder("b"),
    member("b/again", kind=tarfile.LNKTYPE, link="a/setuid"),
    member("b/of-top", kind=tarfile.LNKTYPE, link="top"),
    member("b/large", os.urandom(600_000)),
    member(f"b/{LONG}", b"long"),
    member("b/\u00e9t\u00e9", b"summer"),
    folder("there"),
    folder("there/new"),
    member("there/new/file", b"new"),
    member("there/old", b"replaced"),
)


def context(scratch, members):
    return read_context(io.BytesIO(packed(*members)), scratch)


def as_a_tree(scratch, members):
    """The same as another stage has it."""
    made = scratch / "stage"
    made.mkdir()
    with context(scratch, members) as files:
        copy_selected(made, select(files, ".", keyword="COPY", from_context=True), placement("/"))
    return DirectoryTree(made)


def placement(destination, **options):
    given = {"chown": "", "chmod": None, "keep_owner": False, "unpack": False}
    return CopyRules(keyword="COPY", destination=destination, **given | options)


def copied(root, tree, source, wanted, later):
    """What is on the disk afterwards, and the layer."""
    (root / "etc" / "there").mkdir(parents=True)
    (root / "etc" / "there" / "old").write_text("old")
    (root / "way").symlink_to("/etc")
    selected = select(tree, source, keyword="COPY", from_context=True)
    copy_selected(root, selected, wanted, later)
    out = io.BytesIO()
    fill = partial(later.fill, root, [].append) if later else None
    write_layer(root, out, max_mtime_ns=EPOCH_NS, is_static=True, fill=fill)
    return _seen(root), out.getvalue()


def _seen(root):
    entries = {}
    for path in root.rglob("*"):
        status = path.lstat()
        # the time of what the copy itself makes is that of the copy
        time_ns = min(status.st_mtime_ns, 1_100_000_000_000_000_000)
        content = path.read_bytes() if path.is_file() and not path.is_symlink() else b""
        facts = status.st_mode, status.st_uid, status.st_gid, status.st_nlink, time_ns
        entries[path.relative_to(root)] = facts, os.listxattr(path, follow_symlinks=False), content
    return entries


@pytest.mark.parametrize("read", [context, as_a_tree])
@pytest.mark.parametrize(
    ("source", "destination", "options"),
    [
        (".", "/src/", {}),
        (".", "/etc/", {}),  # has a folder `there`
        (".", "/way/", {}),
        (".", "/", {}),
        ("a", "/new/deep", {"chown": "7:8"}),
        ("b", "/src", {"chmod": parse_mode("640")}),
        ("top", "/src/", {}),
        ("[ab]", "/src/", {}),
    ],
)
def test_a_deferred_copy_equals_an_immediate_copy(tmp_path, read, source, destination, options):
    with_later = tmp_path / "later"
    at_once = tmp_path / "once"
    tree = read(tmp_path, FILES)
    wanted = placement(destination, **options)
    expected = copied(at_once, tree, source, wanted, None)
    assert copied(with_later, tree, source, wanted, NewDirectories()) == expected


def test_a_new_directory_waits_for_its_files(tmp_path):
    later = NewDirectories()
    root = tmp_path / "root"
    root.mkdir()
    with context(tmp_path, FILES) as tree:
        selected = select(tree, ".", keyword="COPY", from_context=True)
        copy_selected(root, selected, placement("/src/"), later)
        assert not list((root / "src").iterdir())
        write_layer(root, io.BytesIO(), fill=partial(later.fill, root, [].append))
    assert (root / "src" / "there" / "new" / "file").read_text() == "new"


def test_no_source_makes_a_whiteout(tmp_path):
    """A device 0/0 in a layer would hide a file of those below."""
    device = member("dir/passwd", kind=tarfile.CHRTYPE)
    later = NewDirectories()
    root = tmp_path / "root"
    root.mkdir()
    with context(tmp_path, (folder("dir"), device)) as tree:
        selected = select(tree, ".", keyword="COPY", from_context=True)
        copy_selected(root, selected, placement("/src/"), later)
        with pytest.raises(CopyFailed, match="operation not permitted"):
            write_layer(root, io.BytesIO(), fill=partial(later.fill, root, [].append))
    assert not (root / "src" / "dir" / "passwd").exists()


def test_each_file_of_a_new_directory_is_counted_for_the_early_sync(tmp_path):
    (tmp_path / "source").mkdir()
    for name, size in ("empty", 0), ("large", 1 << 20):
        (tmp_path / "source" / name).write_bytes(bytes(size))
    later = NewDirectories()
    root = tmp_path / "root"
    counted = []
    root.mkdir()
    selected = select(DirectoryTree(tmp_path / "source"), "", keyword="COPY", from_context=True)
    copy_selected(root, selected, placement("/new/"), later)
    write_layer(root, io.BytesIO(), fill=partial(later.fill, root, counted.append))
    assert counted[0] > 0
    assert counted[1:] == [counted[0] + (1 << 20)]
