"""Addresses of sources, checkouts and build contexts, with local and with hostile repositories."""

import asyncio
import os
import socket
import tarfile

import pytest

from sampan.hub.automation.addresses import AddressNotAllowed
from sampan.hub.automation.builds.checkout import RefNotFound
from sampan.hub.automation.builds.context import ContextDirectoryMissing, DockerfileMissing, pack
from sampan.hub.automation.builds.remotes import BadSourceUrl, GitRemote, parse_remote
from sampan.hub.automation.builds.rules import SourceRef
from sampan.lib.git import GitFailed
from unit.hub.automation.local_git import checkout, git, init, scratch
from unit.hub.automation.test_addresses import Receiver, allowing

MAIN = SourceRef("branch", "main")


def check_out(tmp_path, folder, ref=MAIN, into="scratch"):
    remote = parse_remote(f"file://{folder}", [tmp_path / "open"])
    return asyncio.run(checkout(tmp_path).check_out(remote, ref, scratch(tmp_path, into), key=""))


def link(outer, name, path, source, url=""):
    """Commit a submodule as a hostile author writes it: with an index entry made by hand."""
    head = git(source, "rev-parse", "HEAD")
    git(outer, "update-index", "--add", "--cacheinfo", f"160000,{head},{path}")
    with (outer / ".gitmodules").open("a") as out:
        out.write(f'[submodule "{name}"]\n\tpath = "{path}"\n\turl = "{url or source.as_uri()}"\n')
    git(outer, "add", ".gitmodules")
    git(outer, "commit", "-q", "-m", name)


def test_checking_out_branches_tags_and_submodules(tmp_path, repository):
    link(repository, "module", "module", init(tmp_path / "open" / "inner", deep="deep"))
    tree = check_out(tmp_path, repository)
    assert tree.commit == git(repository, "rev-parse", "HEAD")
    assert (tree.path / "module" / "deep").read_text() == "deep"
    assert not list(tree.path.rglob(".git"))
    old = check_out(tmp_path, repository, SourceRef("tag", "v1"), "b")
    assert old.commit == git(repository, "rev-parse", "v1^{commit}")
    assert not (old.path / "module").exists()
    with pytest.raises(RefNotFound, match="no branch gone"):
        check_out(tmp_path, repository, SourceRef("branch", "gone"), "c")
    remote = parse_remote(f"file://{repository}", [tmp_path / "open"])
    refs = asyncio.run(checkout(tmp_path).list_refs(remote, scratch(tmp_path, "d"), key=""))
    assert refs["refs/tags/v1"] == old.commit, "the commit, not the annotated tag"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_local_repository_may_have_any_owner(tmp_path, repository):
    for path in [repository, *repository.rglob("*")]:
        os.chown(path, 65534, 65534, follow_symlinks=False)
    assert (check_out(tmp_path, repository).path / "sub" / "x.txt").read_text() == "x"


@pytest.mark.parametrize("start", ["http://127.0.0.1", "https://127.1", "ssh://localhost"])
def test_sources_on_this_machine_are_refused(tmp_path, start):
    with socket.create_server(("127.0.0.1", 0)) as own, pytest.raises(AddressNotAllowed):
        remote = parse_remote(f"{start}:{own.getsockname()[1]}/x.git")
        asyncio.run(checkout(tmp_path).list_refs(remote, scratch(tmp_path), key=""))


async def test_git_goes_to_the_address_that_was_checked(tmp_path):
    """The name means nothing to this machine's resolver: only what the guard found is used."""
    clone = checkout(tmp_path)
    clone.guard = allowing([["127.0.0.2"]])
    async with Receiver(302, headers={"Location": "/elsewhere"}) as server:
        remote = parse_remote(f"http://git.invalid:{server.port}/app.git")
        with pytest.raises(GitFailed, match=r"302|redirect"):
            await clone.list_refs(remote, scratch(tmp_path), key="")
    assert [headers["Host"] for headers in server.headers] == [f"git.invalid:{server.port}"]


@pytest.mark.parametrize(
    "text",
    [
        *("", "ext::sh -c x", "--upload-pack=x", "file:///etc", "https://u:p@h/x", "https://h/"),
        *("https://u@h/x", "ssh://-oProxyCommand=x/y", "ssh://-x@h/y", "git://h/x", "/etc"),
        *("https://h/x y", "https://h/x?y", "https://h:0/x", "-x@h:y", "h:x", "https://h/x#y"),
    ],
)
def test_invalid_source_urls(text):
    with pytest.raises(BadSourceUrl):
        parse_remote(text)


def test_addresses_of_sources():
    assert parse_remote("https://h.example/a/b.git").port == 443
    short = "git@h.example:a/b.git"
    assert parse_remote(short) == GitRemote(short, "ssh", "h.example", 22, "/a/b.git")
    assert parse_remote("ssh://git@h.example:2222/a").port == 2222
    for url in ("https://h-1.example/a", "http://[2001:db8::1]:80/a"):
        assert parse_remote(url).url == url


def test_packing_a_context(tmp_path, repository):
    (repository / ".dockerignore").write_text("sub\nDockerfile\n")
    target = tmp_path / "c.tar"
    pack(repository, "/", "Dockerfile", target)
    with tarfile.open(target) as packed:
        names = {path.name: path for path in packed if not path.name.startswith(".git/")}
    assert names.keys() - {".git"} == {".dockerignore", "Dockerfile", "out"}
    assert names["out"].issym()
    assert names["Dockerfile"].uid == 0
    with pytest.raises(ContextDirectoryMissing):
        pack(repository, "/nowhere", "Dockerfile", target)
    with pytest.raises(ContextDirectoryMissing):
        pack(repository, "/out", "Dockerfile", target)  # a link to /etc ends inside the tree
    with pytest.raises(DockerfileMissing):
        pack(repository, "/sub", "Dockerfile", target)


def test_every_user_may_run_the_programs_of_a_context(tmp_path):
    tree = tmp_path / "tree"
    tree.mkdir()
    (tree / "Dockerfile").touch(mode=0o600)
    (tree / "start.sh").touch(mode=0o700)  # as git writes it under the hub's umask
    pack(tree, ".", "Dockerfile", tmp_path / "context.tar")
    with tarfile.open(tmp_path / "context.tar") as archive:
        modes = {member.name: member.mode for member in archive}
    assert modes == {"Dockerfile": 0o644, "start.sh": 0o755}


def test_packing_names_the_lfs_pointers_that_are_not_ignored(tmp_path):
    tree = tmp_path / "tree"
    tree.mkdir()
    (tree / "Dockerfile").touch()
    (tree / ".dockerignore").write_text("demo.mp4")
    for name in ("logo.png", "demo.mp4"):
        (tree / name).write_text("version https://git-lfs.github.com/spec/v1\noid sha256:0\n")
    assert pack(tree, ".", "Dockerfile", tmp_path / "context.tar") == ["logo.png"]
