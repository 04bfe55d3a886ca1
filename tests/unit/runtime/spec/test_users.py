import os

import pytest

from sampan.errors import InvalidArgument
from sampan.runtime.spec.users import resolve_user

PASSWD = """root:x:0:0:root:/root:/bin/sh
# comment
broken line
web:x:33:34:web:/srv:/bin/false
1000:x:2000:2001::/num:/bin/sh
"""
GROUP = "root:x:0:\nwww:x:34:\nstaff:x:50:web,other\nextra:x:60:web\n"


@pytest.fixture
def rootfs(tmp_path):
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/passwd").write_text(PASSWD)
    (tmp_path / "etc/group").write_text(GROUP)
    return tmp_path


@pytest.mark.parametrize(
    ("text", "ids", "home"),
    [
        ("", (0, 0, (0,)), "/root"),
        ("web", (33, 34, (34, 50, 60)), "/srv"),
        ("33", (33, 34, (34, 50, 60)), "/srv"),
        ("web:staff", (33, 50, (50,)), "/srv"),
        ("web:99", (33, 99, (99,)), "/srv"),
        ("12345", (12345, 0, (0,)), "/"),
        ("12345:12", (12345, 12, (12,)), "/"),
        ("2000", (2000, 2001, (2001,)), "/num"),
        (":staff", (0, 50, (50,)), "/root"),
    ],
)
def test_users_and_groups(rootfs, text, ids, home):
    """The primary group is an additional one, too: CVE-2022-36109."""
    user = resolve_user(rootfs, text)
    assert (user.uid, user.gid, user.additional_gids) == ids
    assert user.home == home


@pytest.mark.parametrize("number", ["1000", "01000", "+1000"])
def test_a_number_is_never_looked_up_as_a_name(rootfs, number):
    (rootfs / "etc/passwd").write_text(f"{number}:x:0:0::/root:/bin/sh\n")
    (rootfs / "etc/group").write_text(f"{number}:x:0:\n")
    user = resolve_user(rootfs, f"{number}:{number}", [number])
    assert (user.uid, user.gid, user.additional_gids, user.home) == (1000, 1000, (1000,), "/")


@pytest.mark.parametrize("number", ["-1", "4294967296", "9" * 30])
@pytest.mark.parametrize("template", ["{}", "0:{}"])
def test_a_number_out_of_range_is_not_looked_up_as_a_name(rootfs, number, template):
    """CVE-2026-46680."""
    (rootfs / "etc/passwd").write_text(f"{number}:x:0:0::/root:/bin/sh\n")
    (rootfs / "etc/group").write_text(f"{number}:x:0:\n")
    with pytest.raises(InvalidArgument, match="must be in range"):
        resolve_user(rootfs, template.format(number))


def test_groups_can_be_added_by_name_and_number(rootfs):
    assert resolve_user(rootfs, "", ["staff", "77", "staff"]).additional_gids == (0, 50, 77)


def test_unknown_names_are_refused_as_docker_does(rootfs):
    with pytest.raises(InvalidArgument) as failure:
        resolve_user(rootfs, "nosuch")
    assert failure.value.message == (
        "unable to find user nosuch: no matching entries in passwd file"
    )
    with pytest.raises(InvalidArgument, match="unable to find group nosuch"):
        resolve_user(rootfs, "web:nosuch")


def test_images_without_files_have_only_numbers(tmp_path):
    assert resolve_user(tmp_path, "5:6").gid == 6
    with pytest.raises(InvalidArgument):
        resolve_user(tmp_path, "web")


def test_a_symlink_cannot_escape_the_image(tmp_path):
    (tmp_path / "root/etc").mkdir(parents=True)
    (tmp_path / "passwd").write_text("evil:x:7:7::/:/bin/sh\n")
    (tmp_path / "root/etc/passwd").symlink_to("../../passwd")
    with pytest.raises(InvalidArgument):
        resolve_user(tmp_path / "root", "evil")


@pytest.mark.parametrize("text", ["9" * 5000, "0:" + "9" * 5000, "4294967295", "99999999999", "-1"])
def test_huge_and_overlong_numbers_are_out_of_range(rootfs, text):
    with pytest.raises(InvalidArgument, match="uids and gids must be in range"):
        resolve_user(rootfs, text)


def test_rows_with_overlong_numbers_are_ignored(rootfs):
    (rootfs / "etc/passwd").write_text(f"evil:x:{'9' * 5000}:0::/:/bin/sh\n")
    with pytest.raises(InvalidArgument, match="unable to find user evil"):
        resolve_user(rootfs, "evil")


def test_a_device_node_at_etc_passwd_is_not_opened(rootfs):
    (rootfs / "etc/passwd").unlink()
    os.mkfifo(rootfs / "etc/passwd")
    writer = os.open(rootfs / "etc/passwd", os.O_RDWR | os.O_NONBLOCK)  # a read would wait
    try:
        assert resolve_user(rootfs, "0").uid == 0
    finally:
        os.close(writer)


@pytest.mark.parametrize("text", ["app", "1000"])
@pytest.mark.parametrize(
    ("line", "home"),
    [
        ("app:x:1000:1001::/home/app", "/home/app"),
        ("app:x:1000:1001", "/"),
        ("app:x:+1000:+1001::/home/app:/bin/sh:more", "/home/app"),
        ("app:x:1000:1001:first\flast:/home/app:/bin/sh\r", "/home/app"),
    ],
)
def test_irregular_rows_are_read_as_docker_reads_them(rootfs, text, line, home):
    (rootfs / "etc/passwd").write_text(f"{line}\n")
    (rootfs / "etc/group").write_text("staff:x:50\n  #old:x:60:app\n")
    user = resolve_user(rootfs, text, ["staff"])
    assert (user.uid, user.gid, user.additional_gids, user.home) == (1000, 1001, (1001, 50), home)
