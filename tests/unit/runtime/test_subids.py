"""The machine's own accounts are used as far as every machine has them: root and nobody."""

import grp
import pwd

import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.linux.idmap import IdMap, IdRange
from sampan.runtime import subids
from sampan.runtime.subids import list_warnings, resolve_remap

NOBODY = pwd.getpwnam("nobody")
GROUP = grp.getgrgid(NOBODY.pw_gid).gr_name


@pytest.fixture
def find(tmp_path):
    """`find(value, subuid, subgid)`: the files are written as given; None is no file."""
    made = []

    def run(text, subuid=None, subgid=None):
        for name, content in (("subuid", subuid), ("subgid", subgid)):
            if content is not None:
                (tmp_path / name).write_bytes(content.encode())
        return resolve_remap(text, made.append, tmp_path)

    run.made = made
    run.etc = tmp_path
    return run


def simple(first, count=65536):
    return IdMap((IdRange(0, first, count),), (IdRange(0, first, count),))


def test_a_user_is_found_by_name_and_by_number(find):
    row = "other:1:2\nnobody:100000:65536\n"
    for text in ("nobody", str(NOBODY.pw_uid), f"nobody:{GROUP}", f"nobody:{NOBODY.pw_gid}"):
        assert find(text, row, row) == simple(100000)
    by_number = f"{NOBODY.pw_uid}:100000:65536\n"
    assert find("nobody", by_number, by_number) == simple(100000)


def test_ranges_are_concatenated_in_file_order(find):
    rows = f"nobody:300000:1000\n{NOBODY.pw_uid}:100000:64536\n"
    assert find("nobody", rows, "nobody:5000:65536").uids == (
        IdRange(0, 300000, 1000),
        IdRange(1000, 100000, 64536),
    )


def test_files_as_editors_save_them(find):
    saved = "\ufeffnobody : 100000 : 65536 \r\n\r\n# a comment\r\nbroken:line\r\n"
    assert find("nobody", saved, saved) == simple(100000)


def test_the_group_ranges_apply_if_the_user_has_none(find):
    mapping = find(f"nobody:{GROUP}", "nobody:100000:65536", f"{GROUP}:7000:65536")
    assert mapping.gids == (IdRange(0, 7000, 65536),)


def test_a_range_needs_no_files(find):
    assert find("100000-165535") == simple(100000)


@pytest.mark.parametrize("text", ["", "root", "0", "root:root"])
def test_root_is_not_remapped(find, text):
    assert find(text) is None


def test_default_creates_a_user_with_unused_ranges(find, monkeypatch):
    monkeypatch.setattr(subids, "DEFAULT_USER", "sampan-test-nobody")
    mapping = find("default", "joe:100000:65536\nann:165536:65536", None)
    assert find.made == ["sampan-test-nobody"]
    assert (mapping.uids, mapping.gids) == (simple(231072).uids, simple(100000).gids)
    assert (find.etc / "subuid").read_text().endswith("65536\nsampan-test-nobody:231072:65536\n")
    assert find("default") == mapping


@pytest.mark.parametrize(
    ("text", "kind", "message"),
    [
        ("a:b:c", InvalidArgument, "Invalid user/group specification"),
        ("nobody:", InvalidArgument, "Invalid user/group specification"),
        ("5-4", InvalidArgument, "5-4 is not a range"),
        ("0-65535", InvalidArgument, "not a range of user IDs above 0"),
        ("no-such-user", NotFound, "there is no user no-such-user"),
        ("nobody:no-such-group", NotFound, "there is no group no-such-group"),
        ("nobody", NotFound, "subuid has no range for the user nobody"),
    ],
)
def test_missing_entries_are_reported(find, text, kind, message):
    with pytest.raises(kind) as caught:
        find(text, "", "")
    assert message in caught.value.message


def test_all_ranges_are_found_by_the_one_that_root_is_in(find):
    rows = "other:1:2\nnobody:300000:1000\nnobody:100000:64536\n"
    known = find("nobody", rows, rows)
    assert subids.resolve_ids_for_root(300000, 300000, find.etc) == known
    assert subids.resolve_ids_for_root(5000, 5000, find.etc) == simple(5000)


def test_a_small_range_is_warned_of():
    assert not list_warnings(simple(100000))
    assert "1000 users and not the usual 65536" in list_warnings(simple(100000, 1000))[0]
