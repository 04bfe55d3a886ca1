"""A repository gets another name or owner, and is found by its old name until that is taken."""

import pytest

from sampan.hub.accounts import organisations, quota_settings
from sampan.hub.accounts.permissions import Role
from unit.hub.whole import Tool, Visitor, WholeHub


def _path(name):
    return f"/v2/repositories/bob/{name}"


def test_after_a_move_through_the_api_docker_works_with_either_name(harbour, bob):
    manifest, _ = harbour.push("bob/before", "1", who="bob")
    bob.patch(f"{_path('before')}/privacy", is_private=True)
    answer = bob.patch(_path("before"), name="after", description="same")
    assert (answer.json["name"], answer.json["description"]) == ("after", "same")
    assert bob.get(_path("before")).json["name"] == "after"
    for name in ("bob/before", "bob/after"):
        assert harbour.docker(name, "bob", "pull").has_blob(b"layer")
    pushed, _ = harbour.push("bob/before", "2", who="bob", layer=b"a push under way")
    assert bob.get(f"{_path('after')}/tags/2").json["digest"] == pushed != manifest
    names = [repository["name"] for repository in bob.get("/v2/repositories/bob").json["results"]]
    assert (names.count("before"), names.count("after")) == (0, 1)
    assert Tool(harbour, "eve").get(_path("before")).status == 404, "still private"


def test_a_token_for_one_repository_follows_its_name(harbour, bob):
    for name in ("shop", "other"):
        harbour.push(f"bob/{name}", "1", who="bob")
        bob.patch(f"{_path(name)}/privacy", is_private=True)
    token = bob.make_token("repo:read", repositories=["bob/shop"]).json["token"]
    assert bob.patch(_path("shop"), name="store").status == 200
    for name, status in (("shop", 200), ("store", 200), ("other", 404)):
        assert harbour.knock("bob", token, f"/v2/bob/{name}/manifests/1").status == status


def test_a_member_who_is_removed_keeps_no_role_as_a_collaborator(harbour):
    crew = harbour.organise("leavers", "alice", eve="member")
    for path in ("leavers/secret", "alice/own"):
        harbour.push(path, "1", who="alice")
        Tool(harbour, "alice").patch(f"/v2/repositories/{path}/privacy", is_private=True)
        harbour.share(path, "eve", Role.WRITE)
    harbour.write(organisations.remove_member, crew, harbour.account("eve"))
    assert harbour.knock("eve", path="/v2/leavers/secret/manifests/1").status == 404
    assert harbour.knock("eve", path="/v2/alice/own/manifests/1").status == 200


def test_a_new_repository_takes_the_old_name(harbour, bob):
    harbour.push("bob/old", "1", who="bob")
    assert bob.patch(_path("old"), name="new").status == 200
    assert bob.post("/v2/repositories", name="old").status == 201
    assert bob.get(f"{_path('old')}/tags").json["count"] == 0
    assert bob.get(f"{_path('new')}/tags").json["count"] == 1
    assert bob.patch(_path("new"), name="old").status == 409
    assert bob.delete(_path("old")).status == 202
    assert bob.patch(_path("new"), name="newest").status == 200
    assert bob.patch(_path("new"), name="new").json["name"] == "new", "and back"
    assert bob.delete(_path("newest")).status == 202
    assert bob.get(_path("new")).status == 404


def test_who_may_move_a_repository(harbour, bob):
    harbour.push("bob/mine", "1", who="bob")
    assert Tool(harbour, "eve").patch(_path("mine"), name="hers").status == 403
    visitor = Visitor(harbour, "bob")
    assert visitor.send("/r/bob/mine/rename", name="NOT A NAME").status == 400
    assert "lower-case letters" in visitor.page
    assert visitor.send("/r/bob/mine/rename", name="ours").status == 200
    assert "Renamed." in visitor.page
    assert bob.get(_path("ours")).status == 200


APP = "/v2/repositories/bob/app"


@pytest.fixture
def yard(tmp_path):
    """bob has an image, and crew is olga's."""
    with WholeHub(tmp_path, "bob olga", admin="admiral", private_repositories_per_account=1) as hub:
        hub.organise("crew", "olga")
        hub.push("bob/app", "1", who="bob")
        yield hub


def test_the_web_ui_transfers_the_repositories_of_a_departing_user(yard):
    admiral = Visitor(yard, "admiral")
    admiral.send("/admin/users/bob", action="remove")
    admiral.press("/admin/users/bob", action="remove")
    assert "still owns 1 repository (transfer or remove them first)" in admiral.page
    assert admiral.send("/r/bob/app/transfer", owner="nobody").status == 400
    assert "No such account or organization: nobody" in admiral.page
    assert admiral.send("/r/bob/app/transfer", owner="crew").status == 200
    assert "Transferred." in admiral.page
    assert yard.docker("bob/app", "olga", "pull").get("/v2/bob/app/manifests/1").status == 200
    said = Tool(yard, "olga").get("/v2/auditlogs/crew?action=repo.transfer").json["logs"]
    assert said[0]["action_description"] == "transferred the repository bob/app to crew"


def test_the_rights_are_those_of_the_new_owner(yard):
    bob = Tool(yard, "bob")
    olga = Tool(yard, "olga")
    assert bob.patch(APP, namespace="crew").status == 403, "who may make none there"
    olga.put("/v2/orgs/crew/members/bob", role="editor")
    assert bob.patch(f"{APP}/privacy", is_private=True).status == 200
    answer = bob.patch(APP, namespace="crew")
    assert (answer.status, answer.json["namespace"]) == (200, "crew")
    olga.delete("/v2/orgs/crew/members/bob")
    assert bob.get(APP).status == 404, "the old name gives nothing"
    assert olga.get(APP).json["namespace"] == "crew"
    assert bob.post("/v2/repositories", name="app").status == 201, "it is free again"
    assert olga.get("/v2/repositories/crew/app").json["is_private"]
    assert olga.patch("/v2/repositories/crew/app", namespace="crew").status == 200


def test_team_roles_of_the_old_owner_are_revoked(yard):
    yard.push("crew/shop", "1", who="olga")
    olga = Visitor(yard, "olga")
    olga.send("/u/crew/members", member="bob", role="member")
    olga.send("/u/crew/teams", team="yard")
    olga.send("/u/crew/teams/yard/members", member="bob")
    olga.send("/r/crew/shop/collaborators/teams", team="yard", role="admin")
    shop = "/v2/repositories/crew/shop"
    assert Tool(yard, "bob").patch(shop, description="x").status == 200
    assert Tool(yard, "olga").patch(shop, namespace="olga").status == 200
    assert Tool(yard, "bob").patch(shop, description="y").status == 403


def test_the_limits_of_the_new_owner_apply(yard):
    """Also for pushes by the old name."""
    olga = Tool(yard, "olga")
    olga.post("/v2/repositories", name="one", namespace="crew", is_private=True)
    olga.put("/v2/orgs/crew/members/bob", role="editor")
    bob = Tool(yard, "bob")
    bob.patch(f"{APP}/privacy", is_private=True)
    refused = bob.patch(APP, namespace="crew")
    assert refused.status == 403
    assert "at most one private repository" in refused.json["message"]
    bob.patch(f"{APP}/privacy", is_private=False)
    crew = yard.read(organisations.get, "crew")
    yard.write(quota_settings.set_quota, crew.id, 10)
    assert "storage quota of crew" in bob.patch(APP, namespace="crew").json["message"]
    yard.write(quota_settings.set_quota, crew.id, 5000)
    assert bob.patch(APP, namespace="crew").status == 200
    answer = yard.docker("bob/app", "bob").upload(bytes(6000))
    assert (answer.status, answer.code) == (403, "DENIED")


def test_webhooks_and_builds_continue_after_a_move(yard):
    Tool(yard, "bob").add_webhook("bob/app", "deploy", "https://ci.example.org/x")
    assert Tool(yard, "admiral").patch(APP, namespace="crew").status == 200
    olga = Visitor(yard, "olga")
    assert "deploy" in olga.open("/r/crew/app/webhooks")
    assert "may no longer" not in olga.page


def test_an_administrator_makes_an_image_official_before_any_other_is(yard):
    answer = Tool(yard, "admiral").patch(APP, namespace="library")
    assert (answer.status, answer.json["namespace"]) == (200, "library")


def test_an_old_name_refuses_pushes_from_a_user_who_left_its_namespace(yard):
    olga = Tool(yard, "olga")
    olga.put("/v2/orgs/crew/members/bob", role="owner")
    yard.push("crew/shop", "1", who="bob")
    assert Tool(yard, "bob").patch("/v2/repositories/crew/shop", namespace="bob").status == 200
    yard.push("crew/shop", "2", who="bob")
    olga.delete("/v2/orgs/crew/members/bob")
    client = yard.docker("crew/shop", "bob")
    assert client.get("/v2/crew/shop/manifests/2").status == 200
    assert client.post("/v2/crew/shop/blobs/uploads/").status in {401, 403}
    yard.push("bob/shop", "3", who="bob")
