"""A repository goes to another owner with everything, and is found by its old name."""

import pytest

from sampan.hub.accounts import organisations, quota_settings, teams, users
from sampan.hub.accounts.permissions import Role
from sampan.hub.accounts.repository_access import find_repository
from unit.hub.automation.test_handover import press
from unit.hub.running import digest_of
from unit.hub.whole import Tool, Visitor, WholeHub

APP = "/v2/repositories/bob/app"


@pytest.fixture
def yard(tmp_path):
    """bob has an image, and crew is olga's."""
    with WholeHub(tmp_path, "bob olga", admin="admiral", private_repositories_per_account=1) as hub:
        hub.database.write_now(
            lambda c: organisations.create(c, "crew", owner=users.get(c, "olga"))
        )
        hub.push("bob/app", "1", who="bob")
        yield hub


def test_pages_hand_over_what_somebody_leaves_behind(yard):
    admiral = Visitor(yard, "admiral")
    admiral.open("/admin/users")
    admiral.send("/admin/users/bob", action="remove")
    press(admiral, "/admin/users/bob", action="remove")
    assert "still owns 1 repository (transfer or remove them first)" in admiral.page
    admiral.open("/r/bob/app/settings")
    assert admiral.send("/r/bob/app/transfer", owner="nobody").status == 400
    assert "No such account or organisation: nobody" in admiral.page
    assert admiral.send("/r/bob/app/transfer", owner="crew").status == 200
    assert "Transferred." in admiral.page
    pull = yard.token("repository:bob/app:pull", who="olga")
    assert yard.call("GET", "/v2/bob/app/manifests/1", Authorization=pull).status == 200
    said = Tool(yard, "olga").call("GET", "/v2/auditlogs/crew?action=repo.transfer").json["logs"]
    assert said[0]["action_description"] == "transferred the repository bob/app to crew"


def test_the_rights_are_those_of_the_new_owner(yard):
    bob, olga = Tool(yard, "bob"), Tool(yard, "olga")
    assert bob.call("PATCH", APP, namespace="crew").status == 403, "who may make none there"
    olga.call("PUT", "/v2/orgs/crew/members/bob", role="editor")
    assert bob.call("PATCH", f"{APP}/privacy", is_private=True).status == 200
    answer = bob.call("PATCH", APP, namespace="crew")
    assert (answer.status, answer.json["namespace"]) == (200, "crew")
    olga.call("DELETE", "/v2/orgs/crew/members/bob")
    assert bob.call("GET", APP).status == 404, "the old name gives nothing"
    assert olga.call("GET", APP).json["namespace"] == "crew"
    assert bob.call("POST", "/v2/repositories", name="app").status == 201, "it is free again"
    assert olga.call("GET", "/v2/repositories/crew/app").json["is_private"]
    assert olga.call("PATCH", "/v2/repositories/crew/app", namespace="crew").status == 200


def test_roles_of_the_old_owner_s_teams_end(yard):
    yard.push("crew/shop", "1", who="olga")

    def work(connection):
        crew = organisations.get(connection, "crew")
        organisations.set_member(
            connection, crew, users.get(connection, "bob"), organisations.OrgRole.MEMBER
        )
        team = teams.create(connection, crew, "yard", "")
        teams.add_member(connection, crew, team, users.get(connection, "bob"))
        shop = find_repository(connection, "crew", "shop")
        teams.set_team_role(connection, shop.id, team, Role.ADMIN)

    yard.database.write_now(work)
    shop = "/v2/repositories/crew/shop"
    assert Tool(yard, "bob").call("PATCH", shop, description="x").status == 200
    assert Tool(yard, "olga").call("PATCH", shop, namespace="olga").status == 200
    assert Tool(yard, "bob").call("PATCH", shop, description="y").status == 403


def test_limits_are_the_new_owner_s(yard):
    """Also for pushes by the old name."""
    olga = Tool(yard, "olga")
    olga.call("POST", "/v2/repositories", name="one", namespace="crew", is_private=True)
    olga.call("PUT", "/v2/orgs/crew/members/bob", role="editor")
    bob = Tool(yard, "bob")
    bob.call("PATCH", f"{APP}/privacy", is_private=True)
    refused = bob.call("PATCH", APP, namespace="crew")
    assert refused.status == 403
    assert "at most one private repository" in refused.json["message"]
    bob.call("PATCH", f"{APP}/privacy", is_private=False)
    crew = yard.database.read_now(lambda c: organisations.get(c, "crew"))
    yard.database.write_now(lambda c: quota_settings.set_quota(c, crew.id, 10))
    assert "storage quota of crew" in bob.call("PATCH", APP, namespace="crew").json["message"]
    yard.database.write_now(lambda c: quota_settings.set_quota(c, crew.id, 5000))
    assert bob.call("PATCH", APP, namespace="crew").status == 200
    header = yard.token("repository:bob/app:pull,push", who="bob")
    layer = bytes(6000)
    path = f"/v2/bob/app/blobs/uploads/?digest={digest_of(layer)}"
    answer = yard.call("POST", path, layer, Authorization=header)
    assert (answer.status, answer.code) == (403, "DENIED")


def test_webhooks_and_builds_go_on(yard):
    bob = Tool(yard, "bob")
    hooks = [{"name": "deploy", "hook_url": "https://ci.example.org/x"}]
    bob.call("POST", f"{APP}/webhook_pipeline", name="deploy", webhooks=hooks)
    assert Tool(yard, "admiral").call("PATCH", APP, namespace="crew").status == 200
    olga = Visitor(yard, "olga")
    olga.open("/r/crew/app/webhooks")
    assert "deploy" in olga.page
    assert "may no longer" not in olga.page


def test_an_administrator_makes_an_image_official_before_any_other_is(yard):
    answer = Tool(yard, "admiral").call("PATCH", APP, namespace="library")
    assert (answer.status, answer.json["namespace"]) == (200, "library")
