import re
from pathlib import Path

import pytest

from sampan.lib import dependencies
from sampan.lib.dependencies import (
    DEPENDENCIES,
    find_package_manager,
    list_packages,
    make_install_command,
)

ROOT = Path(__file__).parents[3]


def release(folder, text):
    path = folder / "os-release"
    path.write_text(text)
    return path


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("ID=debian\n", "apt"),
        ('NAME="Ubuntu"\nID=ubuntu\nID_LIKE=debian\n', "apt"),
        ("ID=linuxmint\nID_LIKE='ubuntu debian'\n", "apt"),
        ("ID=fedora\n", "dnf"),
        ('ID="rocky"\nID_LIKE="rhel centos fedora"\n', "dnf"),
        ("ID=alpine\n", "apk"),
        ("ID=plan9\n", ""),
        ("", ""),
    ],
)
def test_a_distribution_belongs_to_a_family(tmp_path, text, expected):
    assert find_package_manager(release(tmp_path, text)) == expected


def test_without_os_release_nothing_is_guessed(tmp_path):
    assert find_package_manager(tmp_path / "none") == ""
    assert dependencies.GIT.hint(tmp_path / "none") == "install git"


def test_a_hint_is_the_command_of_this_distribution(tmp_path):
    hint = dependencies.NFTABLES.hint(release(tmp_path, "ID=alpine\n"))
    assert hint == "install it: apk add nftables"


def test_packages_are_named_once():
    assert list_packages([dependencies.ETCD, dependencies.ETCD_RESTORE], "dnf") == ["etcd"]
    command = make_install_command(
        [dependencies.ETCD, dependencies.ETCD_RESTORE, dependencies.ETCD], "apt"
    )
    assert command[-2:] == ["etcd-server", "etcd-client"]
    assert make_install_command([dependencies.MMDEBSTRAP], "apk") == []
    assert make_install_command([dependencies.GIT], "") == []


def test_required_dependencies_are_packaged_for_every_distribution():
    assert all(
        set(need.packages) == {"apt", "dnf", "apk"} for need in DEPENDENCIES if need.required
    )


def test_the_setup_script_installs_the_basic_dependencies():
    script = (ROOT / "scripts/setup").read_text()
    listed = re.search(r"^packages=\(([^)]*)\)$", script, re.MULTILINE)[1].split()
    assert set(listed) == set(
        list_packages([need for need in DEPENDENCIES if need.installed_by_setup], "apt")
    )


def test_documents_name_every_package():
    guide = (ROOT / "docs/install.md").read_text()
    for of_family in ("apt", "dnf", "apk"):
        for name in list_packages(DEPENDENCIES, of_family):
            assert re.search(rf"\b{re.escape(name)}\b", guide), f"{of_family}: {name}"


def test_a_bundled_program_takes_precedence_over_the_host_program(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.prefix", str(tmp_path))
    brought = tmp_path / "libexec/sampan/git"
    brought.parent.mkdir(parents=True)
    assert dependencies.GIT.find() not in {"", str(brought)}
    brought.touch(0o755)
    assert dependencies.GIT.find() == str(brought)
