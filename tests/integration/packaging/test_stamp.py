"""Versions of builds sort by their commits, for pip and for apt, and a tag makes a release."""

import runpy
import shutil
import subprocess
import tarfile

import pytest
from packaging.version import Version

from integration.harness import ROOT
from sampan.lib.release import RELEASE

FILES = (
    ".gitattributes",
    "packaging/commit.txt",
    "packaging/stamp.py",
    "src/sampan/lib/release.py",
)


@pytest.fixture
def git(tmp_path):
    def run(*words, day=1):
        when = {"GIT_COMMITTER_DATE": f"2030-01-{day:02}T00:00:00Z"}
        who = ("-c", "user.name=a", "-c", "user.email=a@example.com")
        command = [shutil.which("git"), *who, "-C", tmp_path / "clone", *words]
        return subprocess.check_output(command, env=when, text=True).strip()

    for name in FILES:
        (tmp_path / "clone" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / "clone" / name)
    run("init", "-q", "-b", "main")
    run("add", ".")
    run("commit", "-qm", "first")
    return run


def find_build(folder):
    return runpy.run_path(folder / "packaging/stamp.py")["find_build"]()


def test_later_commits_and_then_the_release_sort_higher(git, tmp_path):
    clone = tmp_path / "clone"
    versions = [find_build(clone)[0]]
    git("commit", "-qm", "second", "--allow-empty", day=10)
    versions.append(find_build(clone)[0])
    git("tag", f"v{RELEASE}")
    versions.append(find_build(clone)[0])
    assert versions[2] == RELEASE
    assert Version("0.1.0") < Version(versions[0]) < Version(versions[1]) < Version(versions[2])
    (clone / ".gitattributes").write_text("")
    assert find_build(clone)[0] == f"{versions[1]}.changed"


def test_an_archive_of_a_commit_is_built_as_that_commit(git, tmp_path):
    git("archive", "-o", tmp_path / "archive.tar", "HEAD")
    with tarfile.open(tmp_path / "archive.tar") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path / "unpacked")
    assert find_build(tmp_path / "unpacked") == find_build(tmp_path / "clone")
    assert find_build(tmp_path / "unpacked")[1] == git("rev-parse", "HEAD")
