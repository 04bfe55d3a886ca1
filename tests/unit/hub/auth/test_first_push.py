"""A first push makes a private repository if its owner wants that, in any order of requests."""

import json
import os

from sampan.hub.accounts import users
from unit.hub.running import INDEX, digest_of
from unit.hub.whole import Tool, Visitor, WholeHub, basic


def test_an_index_of_nothing_is_private_too(harbour):
    def choose(connection):
        bob = users.get(connection, "bob")
        users.set_profile(connection, bob.id, full_name="", email="", private_by_default=True)

    harbour.database.write_now(choose)
    header = harbour.token("repository:bob/first:pull,push", who="bob")
    body = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": []}).encode()
    path = "/v2/bob/first/manifests/latest"
    assert harbour.call("PUT", path, body, Authorization=header, Content_Type=INDEX).status == 201
    assert Tool(harbour, "bob").call("GET", "/v2/repositories/bob/first").json["is_private"]
    assert Tool(harbour).call("GET", "/v2/repositories/bob/first").status == 404


def test_a_number_of_too_many_digits_is_refused(harbour):
    assert harbour.call("GET", "/v1/search?q=x&n=" + "9" * 5000).status == 400


def test_failures_of_the_database_name_no_values(harbour):
    assert harbour.database._engine.hide_parameters


def _begin(hub, name, who):
    """A push that brings a blob and then no more."""
    header = hub.token(f"repository:{name}:pull,push", who=who)
    path = f"/v2/{name}/blobs/uploads/?digest={digest_of(b'layer')}"
    assert hub.call("POST", path, b"layer", Authorization=header).status == 201


def test_a_push_that_was_broken_off_leaves_no_repository(harbour):
    _begin(harbour, "bob/half", "bob")
    bob = Tool(harbour, "bob")
    assert bob.call("GET", "/v2/repositories/bob/half").status == 404
    names = [each["name"] for each in bob.call("GET", "/v2/repositories/bob").json["results"]]
    assert "half" not in names
    catalog = harbour.token("registry:catalog:*", who="bob")
    listed = harbour.call("GET", "/v2/_catalog", Authorization=catalog).json["repositories"]
    assert "bob/half" not in listed
    harbour.push("bob/half", "1", who="bob")
    assert bob.call("GET", "/v2/repositories/bob/half").status == 200


def test_it_can_still_be_made_by_hand_and_is_then_as_asked(harbour):
    _begin(harbour, "eve/half", "eve")
    eve = Tool(harbour, "eve")
    made = eve.call("POST", "/v2/repositories", name="half", is_private=True)
    assert (made.status, made.json["is_private"]) == (201, True)
    assert Tool(harbour).call("GET", "/v2/repositories/eve/half").status == 404


def test_a_setting_between_two_attempts_counts(harbour):
    _begin(harbour, "edith/half", "edith")

    def choose(connection):
        edith = users.get(connection, "edith")
        users.set_profile(connection, edith.id, full_name="", email="", private_by_default=True)

    harbour.database.write_now(choose)
    harbour.push("edith/half", "1", who="edith")
    assert Tool(harbour).call("GET", "/v2/repositories/edith/half").status == 404


def test_nor_does_it_keep_an_account_from_being_removed(harbour):
    harbour.user("gone")
    _begin(harbour, "gone/half", "gone")
    harbour.database.write_now(lambda connection: users.remove(connection, "gone"))


def test_images_whose_tag_was_moved_are_shown_and_make_room(tmp_path):
    with WholeHub(tmp_path, "alice", account_quota=50_000) as hub:
        for _ in range(2):
            hub.push("alice/app", "latest", who="alice", layer=os.urandom(20_000))
        visitor = Visitor(hub, "alice")
        visitor.open("/r/alice/app/tags")
        assert "1 image without a tag" in visitor.page
        visitor.send("/r/alice/app/tags/remove-untagged")
        assert "without a tag" not in visitor.page
        hub.push("alice/app", "next", who="alice", layer=os.urandom(20_000))
        assert Tool(hub, "alice").call("GET", "/v2/repositories/alice/app/tags").json["count"] == 2


def test_a_tag_deleted_by_the_api_makes_room_under_a_quota(tmp_path):
    with WholeHub(tmp_path, "alice", account_quota=30_000) as hub:
        hub.push("alice/app", "1", who="alice", layer=os.urandom(20_000))
        assert Tool(hub, "alice").call("DELETE", "/v2/repositories/alice/app/tags/1").status == 204
        hub.push("alice/app", "2", who="alice", layer=os.urandom(20_000))


def test_what_a_push_has_begun_can_be_taken_away_again(harbour):
    _begin(harbour, "bob/begun", "bob")
    digest = digest_of(b"layer")
    path = f"/v2/bob/begun/blobs/{digest}"
    stranger = harbour.token("repository:bob/begun:delete", who="eve")
    assert harbour.call("DELETE", path, Authorization=stranger).status == 401
    header = harbour.token("repository:bob/begun:pull,delete", who="bob")
    assert harbour.call("DELETE", path, Authorization=header).status == 202
    assert harbour.call("HEAD", path, Authorization=header).status == 404
    _begin(harbour, "bob/begun", "bob")
    assert harbour.call("DELETE", path, Authorization=basic("bob")).status == 202


def test_nothing_refers_to_a_manifest_where_none_is(harbour):
    header = harbour.token("repository:bob/never:pull", who="bob")
    path = f"/v2/bob/never/referrers/{digest_of(b'x')}"
    answer = harbour.call("GET", path, Authorization=header)
    assert (answer.status, answer.json["manifests"]) == (200, [])
    stranger = harbour.token("repository:bob/never:pull", who="eve")
    assert harbour.call("GET", path, Authorization=stranger).status == 401
