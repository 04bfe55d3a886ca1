"""Commands that work, titles that tell tabs apart, numbers of pages, and who may push what."""

import re

from sampan.hub.exchange import Paging
from unit.hub.running import digest_of
from unit.hub.whole import Tool, Visitor


def title(page: str) -> str:
    return re.search("<title>(.*?)</title>", page)[1]


def test_the_pull_command_names_what_is_there(harbour):
    alice = Visitor(harbour, "alice")
    Tool(harbour, "alice").call("POST", "/v2/repositories/", namespace="alice", name="way")
    stranger = Visitor(harbour)
    stranger.open("/r/alice/way")
    assert "docker pull" not in stranger.page
    harbour.push("alice/way", "2.0", who="alice")
    harbour.push("alice/way", f"sha256-{64 * '0'}.sig", who="alice")
    alice.open("/r/alice/way")
    assert "/alice/way:2.0</code>" in alice.page
    harbour.push("alice/way", "latest", who="alice")
    alice.open("/r/alice/way")
    assert re.search(r"docker pull \S+/alice/way</code>", alice.page)


def test_tabs_have_titles(harbour):
    root = Visitor(harbour, "root-admin")
    harbour.push("alice/titles", "1", who="alice")
    tails = ("", "/tags", "/settings", "/webhooks", "/builds", "/collaborators")
    pages = [f"/r/alice/titles{tail}" for tail in tails]
    pages += ["/u/yard", "/u/yard/members", "/u/yard/teams", "/u/yard/settings"]
    pages += ["/admin", "/admin/users", "/settings", "/settings/tokens"]
    titles = []
    for page in pages:
        root.open(page)
        titles.append(title(root.page))
    assert len(set(titles)) == len([each for each in titles if "Not allowed" not in each])
    assert "Tags · alice/titles · Sampan Hub" in titles


def test_page_numbers():
    assert Paging(1, 10, 5).numbers == [1]
    assert Paging(1, 10, 45).numbers == [1, 2, 3, 0, 5]
    assert Paging(9, 10, 2510).numbers == [1, 0, 7, 8, 9, 10, 11, 0, 251]


def test_who_forgot_the_name_hears_what_to_write(harbour):
    header = harbour.token("repository:myapp:pull,push", who="alice")
    path = f"/v2/myapp/blobs/uploads/?digest={digest_of(b'x')}"
    answer = harbour.call("POST", path, b"x", Authorization=header)
    assert answer.status == 401
    said = re.search('error_description="(.*)"', answer.headers["WWW-Authenticate"])[1]
    assert said.endswith(
        f"denied: images of your own are called 127.0.0.1:{harbour.port}/alice/myapp"
    )
