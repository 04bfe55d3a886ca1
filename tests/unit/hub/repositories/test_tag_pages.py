"""A page of tags: the same few queries and a bounded amount of data, whatever was pushed."""

import json
from functools import partial

from sqlalchemy import event

from sampan.hub.accounts import users
from sampan.hub.accounts.users import Principal
from sampan.hub.db.schema import manifests, tags
from sampan.hub.repositories import catalog
from sampan.hub.repositories import tags as pages
from unit.hub.running import INDEX, MANIFEST, Rows, shown_repository
from unit.hub.whole import Tool

INDEX_BYTES = 2 << 20
PAGE = 100


def _fill(connection, indexes):
    """Insert tagged indexes, each padded to INDEX_BYTES, with two platforms."""
    rows = Rows()
    repository_id = shown_repository(connection, "alice/many")
    add = partial(rows.add, manifests, repository_id=repository_id, os="", architecture="")
    for number in range(indexes):
        children = []
        for arch in ("amd64", "arm64"):
            digest = f"sha256:{arch}{number}"
            platform = {"os": "linux", "architecture": arch}
            children.append({"digest": digest, "platform": platform})
            add(digest=digest, media_type=MANIFEST, **platform)
        body = json.dumps({"manifests": children, "annotations": {"pad": "x" * INDEX_BYTES}})
        digest = f"sha256:index{number}"
        add(digest=digest, media_type=INDEX, payload=body.encode(), size=len(body))
        rows.add(tags, repository_id=repository_id, name=f"t{number:03}", digest=digest)
    rows.write(connection)
    return repository_id


def test_a_page_of_large_indexes_is_bounded(harbour, monkeypatch):
    repository_id = harbour.write(_fill, 30)
    decoded = []
    plain = pages._decode
    monkeypatch.setattr(pages, "_decode", lambda body: decoded.append(len(body)) or plain(body))
    statements = []

    def work(connection):
        event.listen(connection, "before_cursor_execute", lambda *words: statements.append(words))
        return pages.list_tags(connection, repository_id, ordering="name", limit=PAGE)

    listed_tags, count = harbour.read(work)
    assert (len(listed_tags), count) == (30, 30)
    assert 0 < sum(decoded) <= pages.MAX_PAGE_PAYLOAD_BYTES
    assert len(statements) <= 5
    assert [platform.name for platform in listed_tags[0].platforms] == [
        "linux/amd64",
        "linux/arm64",
    ]
    assert listed_tags[-1].platforms == ()
    last = Tool(harbour, "alice").get("/v2/repositories/alice/many/tags/t029").json
    assert [image["architecture"] for image in last["images"]] == ["amd64", "arm64"]


def test_the_api_reports_automated_builds_and_size(harbour, alice):
    harbour.push("alice/plain", "1", who="alice", layer=b"x" * 1000)
    harbour.push("alice/built", "1", who="alice", layer=b"x" * 1000)
    alice.put("/v2/repositories/alice/built/autobuild", source_url="https://git.example.org/a")
    for name, expected in (("built", True), ("plain", False)):
        assert alice.get(f"/v2/repositories/alice/{name}").json["is_automated"] is expected
    searched = alice.get("/v1/search?q=built").json["results"]
    assert [repository["is_automated"] for repository in searched] == [True]
    searched = alice.get("/v2/search/repositories?query=alice").json["results"]
    known = {repository["repo_name"]: repository["is_automated"] for repository in searched}
    assert known["alice/built"]
    assert not known["alice/plain"]
    listed = alice.get("/v2/repositories/alice").json["results"]
    sizes = {repository["name"]: repository["storage_size"] for repository in listed}
    assert sizes["plain"] == sizes["built"] > 1000
    caller = Principal(harbour.read(users.get, "alice"))
    repositories, _ = harbour.read(catalog.list_for_account, caller)
    assert harbour.read(lambda c: len(catalog.filter_automated(c, repositories))) == 1
