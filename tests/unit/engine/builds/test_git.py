"""Cloning without the program, and what a clone becomes."""

import asyncio

import pytest

from sampan.builder.git_url import GitUrl
from sampan.builder.secrets import ClientSecrets
from sampan.engine.builds.git import (
    BuildNeedsGit,
    CloneFailed,
    GitClones,
    SubdirMissing,
    _finalize_checkout,
)
from sampan.lib.concurrency.workers import Workers


def clone(tmp_path, remote):
    clones = GitClones(tmp_path, Workers(), ClientSecrets())
    return asyncio.run(clones.clone(GitUrl(remote)))


def test_no_git(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BuildNeedsGit, match="need the git program, which is not installed"):
        clone(tmp_path, "https://h/r.git")


@pytest.mark.parametrize("remote", ["/etc", "file:///etc", "ext::sh -c true"])
def test_only_network_protocols(tmp_path, remote):
    with pytest.raises(CloneFailed, match="not allowed"):
        clone(tmp_path, remote)


@pytest.fixture
def repository(tmp_path):
    made = tmp_path / "r"
    (made / ".git" / "objects").mkdir(parents=True)
    (made / "sub").mkdir()
    (made / "sub" / ".git").write_text("gitdir: ../.git/modules/sub")
    (made / "way").symlink_to("/etc")
    return made


def test_a_finished_clone(repository):
    assert _finalize_checkout(repository, "", keep_git_dir=True) == repository
    assert (repository / ".git").is_dir()
    assert _finalize_checkout(repository, "sub", keep_git_dir=False) == repository / "sub"
    assert sorted(path.name for path in repository.rglob("*")) == ["sub", "way"]


@pytest.mark.parametrize("subdir", ["nosuch", "way", "way/../nosuch"])
def test_subdirectories_resolve_inside_the_clone(repository, subdir):
    with pytest.raises(SubdirMissing):
        _finalize_checkout(repository, subdir, keep_git_dir=False)


def test_a_directory_above_the_clone_resolves_to_its_root(repository):
    assert _finalize_checkout(repository, "../..", keep_git_dir=False) == repository
