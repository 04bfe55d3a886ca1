"""A first push makes a private repository if its owner wants that, in any order of requests."""

import os

from sampan.hub.accounts import users
from unit.hub.running import digest_of, index_of
from unit.hub.whole import Tool, Visitor, WholeHub, basic


def test_a_repository_is_made_as_its_owner_wants_even_by_an_empty_index(harbour, bob):
    harbour.push("bob/before", "v1", who="bob")
    harbour.prefer_private("bob")
    harbour.docker("bob/first", "bob").push_manifest(index_of(), "latest")
    harbour.push("bob/after", "v1", who="bob")
    for name, is_private in (("before", False), ("first", True), ("after", True)):
        assert bob.get(f"/v2/repositories/bob/{name}").json["is_private"] is is_private
        assert Tool(harbour).get(f"/v2/repositories/bob/{name}").status == (
            404 if is_private else 200
        )


def test_a_number_of_too_many_digits_is_refused(harbour):
    assert harbour.get("/v1/search?q=x&n=" + "9" * 5000).status == 400


def test_failures_of_the_database_name_no_values(harbour):
    assert harbour.database._engine.hide_parameters


def _begin(hub, name, who):
    """A push that brings a blob and then no more."""
    hub.docker(name, who).push_blob(b"layer")


def test_a_push_that_was_broken_off_leaves_no_repository(harbour):
    _begin(harbour, "bob/half", "bob")
    bob = Tool(harbour, "bob")
    assert bob.get("/v2/repositories/bob/half").status == 404
    names = [each["name"] for each in bob.get("/v2/repositories/bob").json["results"]]
    assert "half" not in names
    catalog = harbour.token("registry:catalog:*", who="bob")
    listed = harbour.get("/v2/_catalog", Authorization=catalog).json["repositories"]
    assert "bob/half" not in listed
    harbour.push("bob/half", "1", who="bob")
    assert bob.get("/v2/repositories/bob/half").status == 200


def test_it_can_still_be_made_by_hand_and_is_then_as_asked(harbour):
    _begin(harbour, "eve/half", "eve")
    eve = Tool(harbour, "eve")
    made = eve.post("/v2/repositories", name="half", is_private=True)
    assert (made.status, made.json["is_private"]) == (201, True)
    assert Tool(harbour).get("/v2/repositories/eve/half").status == 404


def test_a_setting_between_two_attempts_counts(harbour):
    _begin(harbour, "edith/half", "edith")
    harbour.prefer_private("edith")
    harbour.push("edith/half", "1", who="edith")
    assert Tool(harbour).get("/v2/repositories/edith/half").status == 404


def test_nor_does_it_keep_an_account_from_being_removed(harbour):
    harbour.user("gone")
    _begin(harbour, "gone/half", "gone")
    harbour.write(users.remove, "gone")


def test_images_whose_tag_was_moved_are_shown_and_make_room(tmp_path):
    with WholeHub(tmp_path, "alice", account_quota=50_000) as hub:
        for _ in range(2):
            hub.push("alice/app", "latest", who="alice", layer=os.urandom(20_000))
        visitor = Visitor(hub, "alice")
        assert "1 image without a tag" in visitor.open("/r/alice/app/tags")
        assert "without a tag" not in visitor.send("/r/alice/app/tags/remove-untagged")
        hub.push("alice/app", "next", who="alice", layer=os.urandom(20_000))
        assert Tool(hub, "alice").get("/v2/repositories/alice/app/tags").json["count"] == 2


def test_a_tag_deleted_by_the_api_makes_room_under_a_quota(tmp_path):
    with WholeHub(tmp_path, "alice", account_quota=30_000) as hub:
        hub.push("alice/app", "1", who="alice", layer=os.urandom(20_000))
        assert Tool(hub, "alice").delete("/v2/repositories/alice/app/tags/1").status == 204
        hub.push("alice/app", "2", who="alice", layer=os.urandom(20_000))


def test_what_a_push_has_begun_can_be_taken_away_again(harbour):
    _begin(harbour, "bob/begun", "bob")
    digest = digest_of(b"layer")
    path = f"/v2/bob/begun/blobs/{digest}"
    stranger = harbour.token("repository:bob/begun:delete", who="eve")
    assert harbour.delete(path, Authorization=stranger).status == 401
    header = harbour.token("repository:bob/begun:pull,delete", who="bob")
    assert harbour.delete(path, Authorization=header).status == 202
    assert harbour.head(path, Authorization=header).status == 404
    _begin(harbour, "bob/begun", "bob")
    assert harbour.delete(path, Authorization=basic("bob")).status == 202


def test_nothing_refers_to_a_manifest_where_none_is(harbour):
    header = harbour.token("repository:bob/never:pull", who="bob")
    path = f"/v2/bob/never/referrers/{digest_of(b'x')}"
    answer = harbour.get(path, Authorization=header)
    assert (answer.status, answer.json["manifests"]) == (200, [])
    stranger = harbour.token("repository:bob/never:pull", who="eve")
    assert harbour.get(path, Authorization=stranger).status == 401
