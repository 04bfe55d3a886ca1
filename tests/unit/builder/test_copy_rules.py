"""COPY's rules about sources and destinations; contexts and images that try to escape.

A root file system of a few files, a context from a tar, and what is there afterwards.
"""

import io
import stat
import tarfile
from contextlib import suppress
from itertools import chain
from pathlib import Path

import pytest

from sampan.builder.files.context import read_context
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.modes import parse_mode
from sampan.builder.files.placement import (
    CopyFailed,
    CopyRules,
    DestinationNotDirectory,
    copy_selected,
    materialize,
)
from sampan.builder.files.selection import SourceMissing, select, select_with_parents
from sampan.builder.step_mounts import MountSourceNotFound, find_source
from sampan.errors import InvalidArgument, SampanError
from support.tarballs import bare, folder, member, packed, symlink


@pytest.fixture
def root(tmp_path):
    made = tmp_path / "root"
    for name in ("etc", "real"):
        (made / name).mkdir(parents=True)
    (made / "etc" / "passwd").write_text("me:x:7:8::/:\n")
    (made / "etc" / "group").write_text("me:x:6:\nthey:x:9:\n")
    (made / "way").symlink_to("/real")
    (made / "file").write_text("old")
    return made


FILES = (
    member("a.txt", b"a"),
    member("b.txt", b"b", mode=0o755),
    folder("dir", 0o750),
    member("dir/c", b"c"),
    folder("dir/sub"),
    symlink("dir/link", "../a.txt"),
    symlink("to-a", "a.txt"),
    symlink("to-dir", "/dir"),
)


SETTINGS = {"keyword": "COPY", "chown": "", "chmod": None, "keep_owner": False, "unpack": False}


@pytest.fixture
def copy(root, tmp_path):
    """copy(sources, destination) returns the paths that are new."""

    def run(sources, destination, members=FILES, choose=select, **more):
        before = set(root.rglob("*"))
        with read_context(io.BytesIO(packed(*members)), tmp_path) as tree:
            selections = [
                choose(tree, source, keyword="COPY", from_context=True) for source in sources
            ]
            copy_selected(
                root,
                list(chain(*selections)),
                CopyRules(**SETTINGS | more, destination=destination),
            )
        return sorted(str(path.relative_to(root)) for path in set(root.rglob("*")) - before)

    return run


@pytest.mark.parametrize(
    ("sources", "destination", "added"),
    [
        (["/a.txt"], "/x", ["x"]),
        (["dir/../a.txt"], "/x", ["x"]),
        (["*.txt"], "/t/", ["t", "t/a.txt", "t/b.txt"]),
        (["?.txt", "nosuch*"], "/t/", ["t", "t/a.txt", "t/b.txt"]),
        (["[a]*"], "/t/", ["t", "t/a.txt"]),
        (["dir"], "/d", ["d", "d/c", "d/link", "d/sub"]),
        (["dir/"], "/real", ["real/c", "real/link", "real/sub"]),
        (["a.txt"], "/t/", ["t", "t/a.txt"]),
        (["a.txt"], "/real", ["real/a.txt"]),
        (["a.txt"], "/t/u/v", ["t", "t/u", "t/u/v"]),
        (["a.txt"], "/way/", ["real/a.txt"]),
        (["a.txt"], "/way/x", ["real/x"]),
        (["to-a"], "/x", ["x"]),
        (["to-dir"], "/d", ["d", "d/c", "d/link", "d/sub"]),
        (["d*/c"], "/t/", ["t", "t/c"]),
        (["../../a.txt"], "/x", ["x"]),
        (["nosuch*"], "/t/", []),
        (["a.txt", "b.txt"], "/real", ["real/a.txt", "real/b.txt"]),
        (["dir", "a.txt"], "/d", ["d", "d/a.txt", "d/c", "d/link", "d/sub"]),
    ],
)
def test_destination_paths(copy, sources, destination, added):
    assert copy(sources, destination) == added


def test_symlinks_in_directories_are_preserved_and_symlink_sources_are_followed(root, copy):
    copy(["dir"], "/d")
    assert (root / "d" / "link").readlink() == Path("../a.txt")
    copy(["to-a"], "/x")
    assert (root / "x").read_text() == "a"
    assert not (root / "x").is_symlink()


def test_a_symlink_is_followed_as_the_destination_and_replaced_on_a_conflict(root, copy):
    (root / "old").write_text("old")
    for name in ("named", "a.txt"):
        (root / name).symlink_to("old")
    copy(["a.txt"], "/")
    assert (root / "old").read_text() == "old"
    assert not (root / "a.txt").is_symlink()
    copy(["a.txt"], "/named")
    assert (root / "old").read_text() == "a"
    assert (root / "named").is_symlink()


def test_metadata(root, copy):
    copy(["b.txt", "dir"], "/t/")
    file_stat = (root / "t" / "b.txt").stat()
    assert (file_stat.st_uid, file_stat.st_gid, stat.S_IMODE(file_stat.st_mode)) == (0, 0, 0o755)
    assert file_stat.st_mtime == 1_000_000_000
    copy(["dir"], "/m", chmod=parse_mode("u=rwX,go="), chown="me:they")
    assert ((root / "m/c").stat().st_uid, (root / "m/c").stat().st_gid) == (7, 9)
    assert stat.S_IMODE((root / "m" / "c").stat().st_mode) == 0o600
    assert stat.S_IMODE((root / "m" / "sub").stat().st_mode) == 0o700


def test_a_new_destination_has_usual_permissions_whatever_the_source_has(root, copy):
    """Of a context that was checked out with umask 077, other users could read nothing."""
    copy(["dir"], "/d")
    assert stat.S_IMODE((root / "d").stat().st_mode) == 0o755
    copy(["dir"], "/e", chmod=parse_mode("700"))
    assert stat.S_IMODE((root / "e").stat().st_mode) == 0o700


def test_hard_links_are_preserved(root, tmp_path, copy):
    members = [member("d/f", b"x"), member("d/g", kind=tarfile.LNKTYPE, link="d/f")]
    members += [member("d/empty"), member("d/h", b"x")]
    copy(["d"], "/d", members)
    inodes = {name: (root / "d" / name).stat().st_ino for name in ("f", "g", "h", "empty")}
    assert inodes["f"] == inodes["g"]
    assert len(set(inodes.values())) == 3
    target = tmp_path / "other"
    target.mkdir()
    stage = select(DirectoryTree(root), "d", keyword="COPY", from_context=False)
    copy_selected(target, stage, CopyRules(**SETTINGS, destination="/d"))
    assert (target / "d/f").stat().st_ino == (target / "d/g").stat().st_ino
    assert (target / "d/h").stat().st_nlink == 1


@pytest.mark.parametrize(
    ("sources", "destination", "error"),
    [
        (["nosuch"], "/x", SourceMissing),
        (["../x"], "/x", SourceMissing),
        (["a.txt", "b.txt"], "/x", DestinationNotDirectory),
        (["a.txt", "dir"], "/x", DestinationNotDirectory),
        (["dir"], "/file", CopyFailed),
        (["a.txt"], "/file/", CopyFailed),
        (["a.txt"], "/file/x", CopyFailed),
        (["a[b"], "/x/", InvalidArgument),
    ],
)
def test_refused(root, copy, sources, destination, error):
    with pytest.raises(error):
        copy(sources, destination)
    assert (root / "file").read_text() == "old"


# --- contexts that try to escape ------------------------------------------------------------


@pytest.fixture
def victim(tmp_path):
    made = tmp_path / "victim"
    made.mkdir()
    (made / "f").write_text("host")
    return made


@pytest.mark.parametrize("choose", [select, select_with_parents])
@pytest.mark.parametrize("way", ["absolute", "dots", "chain"])
def test_a_symlink_out_of_the_context_exposes_no_host_files(root, copy, victim, way, choose):
    members = {
        "absolute": [symlink("out", str(victim))],
        "dots": [symlink("out", "../" * 20 + str(victim)[1:])],
        "chain": [symlink("one", "/"), symlink("out", f"one{victim}")],
    }[way]
    with pytest.raises(SourceMissing):
        copy(["out/f"], "/x", members, choose)
    copy(["."], "/all/", members)
    assert (root / "all" / "out").is_symlink()
    with read_context(io.BytesIO(packed(*members)), root.parent) as tree:
        for path in ("out", "out/f"):
            with pytest.raises(MountSourceNotFound):
                find_source(tree, path)


def test_a_symlink_in_the_image_resolves_inside_the_image(root, copy, victim):
    (root / "out").symlink_to(victim)
    copy(["a.txt"], "/out/f")
    assert (victim / "f").read_text() == "host"
    assert (root / str(victim)[1:] / "f").read_text() == "a"


def test_a_symlink_among_the_copied_files_is_not_written_through(copy, victim):
    """A context may hold a link and a member below it."""
    members = [symlink("d/l", str(victim)), member("d/l/f", b"planted")]
    with pytest.raises(SampanError):
        copy(["d"], "/x", members)
    assert (victim / "f").read_text() == "host"


@pytest.mark.parametrize("name", ["../f", "a/../../f", "/../f", "a/.."])
def test_path_traversal_in_member_names(root, tmp_path, copy, name):
    with suppress(SampanError):
        copy(["."], "/x/", [member(name, b"x")])
    assert not (tmp_path / "f").exists()
    assert not (root / "f").exists()


def test_hard_links_only_to_files_of_the_context(root, copy, victim):
    for target in (str(victim / "f"), "../victim/f", "nosuch"):
        with pytest.raises(InvalidArgument):
            copy(["."], "/x/", [member("h", kind=tarfile.LNKTYPE, link=target)])
    members = [member("f", b"own"), member("h", kind=tarfile.LNKTYPE, link="f")]
    copy(["h"], "/x", members)
    assert (root / "x").read_text() == "own"


def test_archives_that_add_unpacks_stay_inside(root, tmp_path, copy, victim):
    (root / "t").mkdir()
    evil = packed(symlink("l", str(victim)), member("l/f", b"planted"))
    with pytest.raises(SampanError):
        copy(["e.tar"], "/t/", [member("e.tar", evil)], unpack=None)
    assert (victim / "f").read_text() == "host"
    climbing = packed(member("../../f", b"planted"))
    with suppress(SampanError):
        copy(["e.tar"], "/t/", [member("e.tar", climbing)], unpack=None)
    assert not (tmp_path / "f").exists()


def test_a_bind_of_the_context_is_laid_out_as_it_is(tmp_path):
    members = [folder("d", 0o700), member("d/f", b"x", mode=0o640), symlink("d/l", "/etc")]
    target = tmp_path / "laid"
    with read_context(io.BytesIO(packed(*members)), tmp_path) as tree:
        materialize(tree, "d", target)
        materialize(tree, "d/f", tmp_path / "alone")
    assert sorted(path.name for path in target.iterdir()) == ["f", "l"]
    assert (target / "l").readlink() == Path("/etc")
    assert stat.S_IMODE(target.stat().st_mode) == 0o700
    assert (tmp_path / "alone").read_bytes() == b"x"


def test_many_files(tmp_path):
    count = 20_000
    headers = [bare(f"d{at % 100}/f{at}").tobuf(tarfile.USTAR_FORMAT) for at in range(count)]
    with read_context(io.BytesIO(b"".join(headers) + bytes(1024)), tmp_path) as tree:
        [selection] = select(tree, "", keyword="COPY", from_context=True)
        assert sum(1 for _ in selection.entries()) == count + 100
