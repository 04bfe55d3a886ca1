"""A first push makes a private repository if its owner wants that, in any order of requests."""

import os

from sampan.hub.accounts import users
from unit.hub.running import digest_of, index_of
from unit.hub.whole import Tool, Visitor, WholeHub, basic


def test_a_repository_is_created_with_the_owner_defaults_even_by_an_empty_index(harbour, bob):
    harbour.push("bob/before", "v1", who="bob")
    harbour.prefer_private("bob")
    harbour.docker("bob/first", "bob").push_manifest(index_of(), "latest")
    harbour.push("bob/after", "v1", who="bob")
    for name, is_private in (("before", False), ("first", True), ("after", True)):
        assert bob.get(f"/v2/repositories/bob/{name}").json["is_private"] is is_private
        assert harbour.get(f"/v2/repositories/bob/{name}").status == (404 if is_private else 200)


def test_database_errors_expose_no_values(harbour):
    assert harbour.database._engine.hide_parameters


def _begin(hub, name, who):
    """A push that brings a blob and then no more."""
    hub.docker(name, who).push_blob(b"layer")


def test_an_interrupted_push_leaves_no_repository(harbour, bob):
    _begin(harbour, "bob/half", "bob")
    assert bob.get("/v2/repositories/bob/half").status == 404
    names = [repository["name"] for repository in bob.get("/v2/repositories/bob").json["results"]]
    assert "half" not in names
    assert "bob/half" not in harbour.list_catalog("bob")
    harbour.push("bob/half", "1", who="bob")
    assert bob.get("/v2/repositories/bob/half").status == 200


def test_a_pending_repository_can_be_created_manually_with_the_requested_settings(harbour, eve):
    _begin(harbour, "eve/half", "eve")
    made = eve.post("/v2/repositories", name="half", is_private=True)
    assert (made.status, made.json["is_private"]) == (201, True)
    assert Tool(harbour).get("/v2/repositories/eve/half").status == 404


def test_a_setting_changed_between_two_push_attempts_applies(harbour):
    _begin(harbour, "edith/half", "edith")
    harbour.prefer_private("edith")
    harbour.push("edith/half", "1", who="edith")
    assert Tool(harbour).get("/v2/repositories/edith/half").status == 404


def test_a_pending_repository_does_not_block_account_removal(harbour):
    harbour.user("gone")
    _begin(harbour, "gone/half", "gone")
    harbour.write(users.remove, "gone")


def test_images_whose_tag_was_moved_or_deleted_free_quota(tmp_path):
    with WholeHub(tmp_path, "alice", account_quota=50_000) as hub:
        docker = hub.docker("alice/app", "alice")
        visitor = Visitor(hub, "alice")
        for _ in range(2):
            docker.push_image("latest", os.urandom(20_000))
        assert "1 image without a tag" in visitor.open("/r/alice/app/tags")
        assert "without a tag" not in visitor.send("/r/alice/app/tags/remove-untagged")
        docker.push_image("next", os.urandom(20_000))
        alice = Tool(hub, "alice")
        tags = "/v2/repositories/alice/app/tags"
        assert alice.get(tags).json["count"] == 2
        assert alice.delete(f"{tags}/next").status == 204
        docker.push_image("last", os.urandom(20_000))


def test_the_data_of_an_unfinished_push_can_be_removed(harbour):
    _begin(harbour, "bob/begun", "bob")
    path = f"/v2/bob/begun/blobs/{digest_of(b'layer')}"
    assert harbour.docker("bob/begun", "eve", "delete").delete(path).status == 401
    docker = harbour.docker("bob/begun", "bob", "pull,delete")
    assert (docker.delete(path).status, docker.head(path).status) == (202, 404)
    _begin(harbour, "bob/begun", "bob")
    assert harbour.delete(path, Authorization=basic("bob")).status == 202


def test_a_repository_without_manifests_has_no_referrers(harbour):
    path = f"/v2/bob/never/referrers/{digest_of(b'x')}"
    assert harbour.docker("bob/never", "bob", "pull").get(path).json["manifests"] == []
    assert harbour.docker("bob/never", "eve", "pull").get(path).status == 401
