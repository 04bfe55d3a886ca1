from pathlib import Path

from sampan.runtime.placeholders import create_placeholders, find_placeholders


def _tree(root, *names):
    root.mkdir()
    for name in names:
        folder, _, file = name.rpartition("/")
        (root / folder).mkdir(parents=True, exist_ok=True)
        if file:
            (root / name).touch()
    return root


def test_empty_mount_points_are_listed_as_placeholders(tmp_path):
    lower = _tree(tmp_path / "lower", "etc/passwd")
    upper = _tree(
        tmp_path / "upper", "etc/hosts", "etc/resolv.conf", "proc/", "dev/pts/", "dev/shm/"
    )
    assert find_placeholders(upper, [lower]) == {
        *("etc", "etc/hosts", "etc/resolv.conf"),
        *("proc", "dev", "dev/pts", "dev/shm"),
    }


def test_user_files_are_never_listed_as_placeholders(tmp_path):
    lower = _tree(tmp_path / "lower", "etc/hostname", "srv/")
    upper = _tree(tmp_path / "upper", "etc/hosts", "etc/hostname", "etc/mine", "dev/mine", "srv/")
    (upper / "etc/hosts").write_text("written by hand")
    assert find_placeholders(upper, [lower]) == frozenset()


def test_a_directory_with_other_attributes_is_a_change(tmp_path):
    lower = _tree(tmp_path / "lower", "etc/")
    upper = _tree(tmp_path / "upper", "etc/hosts")
    (upper / "etc").chmod(0o700)
    assert find_placeholders(upper, [lower]) == {"etc/hosts"}


def test_an_empty_directory_of_the_users_is_not_hidden_by_a_placeholder_elsewhere(tmp_path):
    upper = _tree(tmp_path / "upper", ".dockerenv", "sbin/")
    assert find_placeholders(upper, [_tree(tmp_path / "lower")]) == {".dockerenv"}


def test_created_placeholders_match_docker_and_are_listed(tmp_path):
    upper = _tree(tmp_path / "upper")
    create_placeholders(upper)
    laid = {".dockerenv", "etc/hosts", "etc/hostname", "etc/resolv.conf"}
    assert {path: (upper / path).stat().st_mode for path in laid} == dict.fromkeys(laid, 0o100755)
    assert (upper / "etc/mtab").readlink() == Path("/proc/mounts")
    create_placeholders(upper)
    assert find_placeholders(upper, [_tree(tmp_path / "lower")]) == laid | {"etc", "etc/mtab"}


def test_image_files_are_unchanged_and_image_symlinks_cannot_escape(tmp_path):
    outside = _tree(tmp_path / "outside")
    root = _tree(tmp_path / "root", "real/hosts")
    (root / "real/hosts").write_text("mine")
    (root / "etc").symlink_to("/real")
    (root / ".dockerenv").symlink_to(outside / "made")
    (root / "real/hostname").symlink_to(outside / "made")
    create_placeholders(root)
    assert (root / "real/hosts").read_text() == "mine"
    assert (root / "real/resolv.conf").exists()
    assert not list(outside.iterdir())


def test_a_root_whose_etc_is_a_file_gets_no_etc_placeholders(tmp_path):
    root = _tree(tmp_path / "root", "etc")
    create_placeholders(root)
    assert (root / "etc").is_file()
