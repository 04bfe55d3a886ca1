"""Sources that try to lead git somewhere else than where the hub has looked."""

import asyncio

import pytest

from sampan.hub.automation.builds.remotes import BadSourceUrl, parse_remote
from sampan.lib.git import Git, GitFailed
from unit.hub.automation.local_git import git, init
from unit.hub.automation.test_sources import check_out, link


@pytest.mark.parametrize(
    "url",
    [
        "https://x%2ey.h.example/a",  # git decodes it, the resolver doesn't
        "http://%31%32%37.0.0.1/a",
        "https://fa\u00df.h.example/a",  # two versions of IDNA, two names
        "https://h.example./a",
        "https://h.example\\.i.example/a",
        "https://[::1%25eth0]/a",
        "ssh://git@%68.example/a",
    ],
)
def test_hosts_that_git_would_parse_differently(url):
    with pytest.raises(BadSourceUrl):
        parse_remote(url)


@pytest.mark.parametrize(
    "tail", ["open/%2e%2e/closed", "open/%2E./closed", "open/../x", "open/out"]
)
def test_a_file_url_can_t_leave_its_directory(tmp_path, tail):
    (tmp_path / "open").mkdir()
    (tmp_path / "open" / "out").symlink_to(init(tmp_path / "closed"))
    with pytest.raises(BadSourceUrl, match="disabled on this hub"):
        parse_remote(f"file://{tmp_path}/{tail}", [tmp_path / "open"])


def test_a_file_url_names_no_host_and_keeps_odd_names(tmp_path):
    place = init(tmp_path / "open" / "100% mine")
    with pytest.raises(BadSourceUrl, match="file:///path"):
        parse_remote(f"file://etc{tmp_path}/open", [tmp_path / "open"])
    remote = parse_remote(f"file://{tmp_path}/open/100%25%20mine", [tmp_path / "open"])
    assert remote.path == str(place)
    assert parse_remote(remote.url, [tmp_path / "open"]) == remote
    assert git(tmp_path, "ls-remote", remote.url)


def test_passwords_in_urls_are_redacted_in_hub_messages(tmp_path, repository):
    link(repository, "s", "s", repository, "https://ann:ahoy@h.example/s")
    with pytest.raises(BadSourceUrl, match=r"submodule https://\w+:\w+@h\.example/s") as refused:
        check_out(tmp_path, repository)
    assert "ahoy" not in refused.value.message


def test_git_output_is_shown_without_passwords(tmp_path):
    folder = init(tmp_path / "x")
    with pytest.raises(GitFailed, match="No such remote 'https://") as failed:
        asyncio.run(Git(folder, home=tmp_path).run("remote", "get-url", "https://ann:ahoy@h/x"))
    assert "ahoy" not in failed.value.message


def test_a_local_file_submodule_is_refused_without_affecting_other_submodules(tmp_path, repository):
    link(repository, "first", "? ", init(tmp_path / "open" / "good", file="good"))
    link(repository, "second", "z", init(tmp_path / "closed", file="secret"))
    with pytest.raises(BadSourceUrl, match="file URLs are disabled on this hub"):
        check_out(tmp_path, repository)
    tree = tmp_path / "scratch" / "tree"
    assert (tree / "? " / "file").read_text() == "good"
    assert not (tree / "z" / "file").exists(), "fetched before it was looked at"
