# ruff: noqa: PTH115, PTH208 - names are what is compared
"""Archives that mean harm change nothing outside of the tree; the others come out as they went in.

The shapes are those of known holes: CVE-2018-15664 and -2019-14271 (links while copying),
CVE-2021-30465 (mount targets), CVE-2021-41091, "zip slip", tar hard links to /etc/shadow.
"""

import io
import os
import stat
import tarfile
from concurrent.futures import ThreadPoolExecutor

import pytest

from sampan.errors import InvalidArgument, SampanError
from sampan.store.trees.apply import extract, extract_archive
from support.tarballs import bare, make_tar

DIR = tarfile.DIRTYPE


@pytest.fixture
def world(tmp_path):
    """A tree to fill, and a secret outside that nobody may touch."""
    root = tmp_path / "root"
    outside = tmp_path / "outside"
    root.mkdir()
    outside.mkdir()
    (outside / "secret").write_text("secret")
    yield root
    assert os.listdir(outside) == ["secret"]
    assert (outside / "secret").read_text() == "secret"
    assert (outside.stat().st_nlink, (outside / "secret").stat().st_nlink) == (2, 1)
    assert sorted(os.listdir(tmp_path)) == ["outside", "root"]


def soft(name, target, **facts):
    return bare(name, tarfile.SYMTYPE, linkname=str(target), **facts)


def hard(name, target):
    return bare(name, tarfile.LNKTYPE, linkname=target)


def file(name, content):
    return bare(name, size=len(content)), content


def layer(root, *members, files=None):
    return extract(io.BytesIO(make_tar(files, members)), root)


def plain(root, *members, files=None, **options):
    extract_archive(io.BytesIO(make_tar(files, members)), root, **options)


@pytest.mark.parametrize(
    ("name", "place"),
    [
        ("../outside/new", "outside/new"),
        ("a/../../outside/new", "outside/new"),
        ("/../outside/new", "outside/new"),
        ("/../../../x", "x"),
        ("./../x", "x"),
    ],
)
def test_path_traversal_stops_at_the_root(world, name, place):
    """As in dockerd, which works in a chroot."""
    for member in (bare(name), soft(name, "x")):
        layer(world, member)
        assert os.path.lexists(world / place)
        (world / place).unlink()
        (world / "deep").mkdir(exist_ok=True)
        plain(world, member, into="/deep")
        assert os.path.lexists(world / "deep" / place)
        if not name.startswith("/"):
            with pytest.raises(InvalidArgument, match="outside of the target"):
                plain(world, member, into="/deep", reject_escapes=True)


@pytest.mark.parametrize("name", ["..", "a/../..", "/.."])
def test_the_parent_of_the_root_is_the_root(world, name):
    layer(world, bare(name, DIR))
    with pytest.raises(InvalidArgument, match="is a directory"):
        layer(world, bare(name))


def test_a_hard_link_with_path_traversal_resolves_inside_the_root(world):
    layer(world, file("f", b"x"), hard("d/h", "../../f"))
    assert (world / "d/h").stat().st_ino == (world / "f").stat().st_ino


def test_absolute_names_are_relative_to_the_tree(world):
    layer(world, files={"/etc/passwd": b"mine"})
    assert (world / "etc/passwd").read_text() == "mine"


@pytest.mark.parametrize("target", ["../outside", "/../../outside", "{tmp}/outside"])
@pytest.mark.parametrize("extractor", [layer, plain])
def test_symlinks_never_escape_the_root(world, target, extractor):
    target = target.format(tmp=world.parent)
    members = [soft("way", target), file("way/secret", b"evil"), file("way/new/deep", b"evil")]
    with pytest.raises(InvalidArgument, match="open /way/secret: no such file or directory"):
        extractor(world, *members)
    # where a process chrooted to the tree finds the target, it is that one
    inside = bare(str(world.parent / "outside"), DIR)
    extractor(world, inside, bare("outside", DIR))
    extractor(world, *members)
    assert os.readlink(world / "way") == target
    secrets = [path for path in world.rglob("secret") if not path.is_symlink()]
    assert [path.read_text() for path in secrets] == ["evil"]


def test_a_symlink_is_replaced_and_not_written_through(world):
    outside = world.parent / "outside" / "secret"
    layer(world, soft("file", str(outside)), file("file", b"evil"))
    assert (world / "file").read_text() == "evil"
    assert not (world / "file").is_symlink()


def test_a_symlink_planted_before_a_directory_is_replaced(world):
    planted = bare("outside", DIR), soft("dir", "../outside"), file("dir/one", b"1")
    layer(world, *planted, bare("dir", DIR, mode=0o777), file("dir/two", b"2"))
    assert not (world / "dir").is_symlink()
    assert os.listdir(world / "dir") == ["two"]


def test_a_hard_link_to_a_symlink_links_the_symlink_itself(world):
    secret = world.parent / "outside/secret"
    layer(world, soft("soft", secret), hard("hard", "soft"), file("hard", b"evil"))
    assert (world / "hard").read_text() == "evil"


def test_whiteouts_behind_a_symlink_cannot_escape(world):
    whiteouts = bare("way/.wh.secret"), bare("way/.wh..wh..opq")
    layer(world, bare("outside", DIR), soft("way", "../outside"), *whiteouts)
    assert (world / "outside/secret").is_char_device()


def test_later_members_replace_earlier_ones(world):
    earlier = file("a/deep/file", b"1"), file("a", b"2"), bare("a", DIR), file("a/file", b"3")
    layer(world, *earlier, file("a/file", b"33"))
    assert [str(path.relative_to(world)) for path in world.rglob("*")] == ["a", "a/file"]
    assert (world / "a/file").read_text() == "33"


@pytest.mark.parametrize("target", ["../outside/secret", "{tmp}/outside/secret", "way/secret"])
def test_hard_links_out_of_the_tree_are_refused(world, target):
    with pytest.raises(InvalidArgument):
        layer(world, soft("way", "../outside"), hard("hard", target.format(tmp=world.parent)))


@pytest.mark.parametrize(
    ("members", "said"),
    [
        *(([bare(name)], None) for name in (".wh...", ".wh..", ".wh.", "a/.wh...")),
        *(([soft(root, "x")], None) for root in (".", "/", "a/..")),
        *(([hard("h", root)], None) for root in (".", "/", "a/..")),
        ([bare("n" * 300)], None),
        ([bare("file"), bare("file/below")], None),
        ([bare("a", DIR), hard("b", "a")], "operation not permitted"),
        ([bare("x", b"Z")], "unhandled tar header type"),
    ],
)
def test_bad_members_are_refused(world, members, said):
    with pytest.raises(InvalidArgument, match=said):
        layer(world, *members)


@pytest.mark.parametrize(
    "members",
    [
        [soft("a", "b"), soft("b", "a"), bare("a/file")],
        [bare("a", pax_headers={"SCHILY.xattr.security.capability": "nonsense"})],
        [bare("a", pax_headers={"SCHILY.xattr.user." + "k" * 300: "nonsense"})],
    ],
)
def test_kernel_errors_are_raised_as_sampan_errors(world, members):
    with pytest.raises(SampanError):
        layer(world, *members)


@pytest.mark.parametrize("target", ["..", "/", "../.."])
def test_a_symlink_to_the_root_is_followed_and_terminates(world, target):
    layer(world, bare("d", DIR), soft("d/up", target), file("d/up/file", b"text"))
    assert (world / "file").read_text() == "text"


def test_overlayfs_xattrs_are_dropped(world):
    keys = ["trusted.overlay.redirect", "trusted.overlay.opaque", "user.overlay.metacopy"]
    headers = {f"SCHILY.xattr.{key}": "y" for key in keys} | {"SCHILY.xattr.user.note": "n"}
    layer(world, bare("dir", DIR, pax_headers=headers))
    assert os.listxattr(world / "dir") == ["user.note"]


def test_very_deep_paths_are_refused_or_made_but_never_overflow(world):
    layer(world, files={"d/" * 1500 + "f": b"x"})
    layer(world, files={"d": b"x"})  # and it can be replaced again
    assert (world / "d").read_text() == "x"


def test_attributes_are_preserved(world):
    done = layer(
        world,
        bare("dir", DIR, mode=0o1777, uid=5, gid=6, mtime=1000),
        bare("dir/suid", mode=0o6755, uid=7, gid=8, mtime=1.25),
        soft("dir/link", "no/where", uid=9, gid=9, mtime=5),
        bare("dir/null", tarfile.CHRTYPE, devmajor=1, devminor=3, mode=0o622),
        bare("dir/pipe", tarfile.FIFOTYPE, mode=0o600),
        hard("dir/hard", "dir/suid"),
    )
    names = ("dir", "dir/suid", "dir/link", "dir/null", "dir/pipe")
    stats = [(world / name).lstat() for name in names]
    assert [
        (stat.filemode(file_stat.st_mode), file_stat.st_uid, file_stat.st_gid, file_stat.st_mtime)
        for file_stat in stats
    ] == [
        ("drwxrwxrwt", 5, 6, 1000),
        ("-rwsr-sr-x", 7, 8, 1.25),
        ("lrwxrwxrwx", 9, 9, 5),
        ("crw--w--w-", 0, 0, 0),
        ("prw-------", 0, 0, 0),
    ]
    assert (stats[1].st_nlink, stats[3].st_rdev, done.inodes) == (2, os.makedev(1, 3), 6)
    assert os.readlink(world / "dir/link") == "no/where"


def test_capabilities_survive_the_change_of_owner(world):
    value = b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0"
    headers = {"SCHILY.xattr.security.capability": value.decode("latin-1")}
    layer(world, bare("ping", uid=5, pax_headers=headers))
    assert os.getxattr(world / "ping", "security.capability") == value


def test_a_directory_over_a_directory_merges_and_takes_the_new_mode(world):
    layer(world, bare("a", DIR, mode=0o700), bare("a/x"), bare("a", DIR, mode=0o755))
    assert (world / "a/x").exists()
    assert stat.S_IMODE((world / "a").stat().st_mode) == 0o755


def test_whiteouts_become_overlayfs_devices_and_xattrs(world):
    layer(world, files={"dir/": None, "dir/.wh.gone": b"", "opq/.wh..wh..opq": b""})
    file_stat = (world / "dir/gone").stat()
    assert (stat.S_ISCHR(file_stat.st_mode), file_stat.st_rdev) == (True, 0)
    assert os.getxattr(world / "opq", "trusted.overlay.opaque") == b"y"
    assert os.listdir(world / "opq") == []


def test_whiteouts_hide_only_what_is_below_whatever_the_order(world):
    layer(world, files={"d/x": b"mine", ".wh.d": b"", ".wh.f": b"", "f": b"mine"})
    assert (world / "d/x").read_text() == "mine"
    assert os.getxattr(world / "d", "trusted.overlay.opaque") == b"y"
    assert (world / "f").read_text() == "mine"
    layer(world, files={".wh.e": b"", "e/x": b"mine"})
    assert os.getxattr(world / "e", "trusted.overlay.opaque") == b"y"


def test_plain_archives_take_whiteout_names_literally(world):
    plain(world, files={".wh.x": b"1"})
    assert (world / ".wh.x").read_text() == "1"


def test_plain_extraction_resolves_symlinks_inside_the_tree(world):
    (world / "run").mkdir()
    (world / "var").mkdir()
    (world / "var/run").symlink_to("/run")
    plain(world, files={"run/pid": b"1"}, into="/var")
    plain(world, files={"sock": b"2"}, into="/var/run")
    assert (world / "run/pid").read_text() == "1"
    assert (world / "run/sock").read_text() == "2"


def test_a_plain_target_keeps_its_attributes_and_owners_can_be_given(world):
    world.chmod(0o711)
    plain(world, bare(".", DIR, mode=0o777), bare("f", uid=3), owner=(11, 12))
    assert stat.S_IMODE(world.stat().st_mode) == 0o711
    assert ((world / "f").stat().st_uid, (world / "f").stat().st_gid) == (11, 12)


def test_directories_and_files_do_not_replace_each_other_if_asked(world):
    (world / "d").mkdir()
    (world / "f").touch()
    with pytest.raises(InvalidArgument, match='cannot overwrite directory "d" with non-directory'):
        plain(world, files={"d": b""}, keep_directories=True)
    with pytest.raises(InvalidArgument, match='cannot overwrite non-directory "f"'):
        plain(world, files={"f/": None}, keep_directories=True)


def test_many_directories_do_not_exhaust_descriptors(world):
    before = len(os.listdir("/proc/self/fd"))
    layer(world, files={f"d{number}/f": b"" for number in range(500)})
    assert len(list(world.iterdir())) == 500
    assert len(os.listdir("/proc/self/fd")) == before


def test_no_times_are_set_on_a_directory_replaced_by_a_symlink_loop(world):
    members = [bare("d/e", DIR), soft("d", "d")]
    plain(world, *members)
    assert os.readlink(world / "d") == "d"


def test_copies_of_one_name_at_the_same_time_all_succeed(world):
    data = make_tar(members=[bare("same")] * 200)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: extract_archive(io.BytesIO(data), world), range(4)))
    assert os.listdir(world) == ["same"]
