"""An organisation's webhooks and builds go on when their maker leaves, or an owner is told."""

import pytest
from sqlalchemy import update

from sampan.hub.accounts import organisation_tokens
from sampan.hub.accounts.permissions import Role
from sampan.hub.automation import schema
from sampan.hub.automation.builds.executor import BuildTokens
from sampan.hub.commands.accounts import LINGERING_ACCESS_WARNING, organisation_entry
from unit.hub.automation.local_git import tell
from unit.hub.whole import Tool, Visitor, WholeHub, resource

BASE = "/v2/repositories/crew/shop"
SOURCE = "https://git.example.org/shop.git"
HOOK = "https://ci.example.org/deploy"


@pytest.fixture
def yard(tmp_path):
    """olga owns crew, eddy is its editor; both are for its shop."""
    with WholeHub(tmp_path, "olga eddy", admin="admiral") as hub:
        hub.organise("crew", "olga", eddy="editor")
        hub.push("crew/shop", "1.0", who="eddy")
        yield hub


def set_up(hub, who):
    tool = Tool(hub, who)
    hub.source = tool.put(f"{BASE}/autobuild", source_url=SOURCE).json
    assert tool.add_webhook("crew/shop", "deploy", HOOK).status == 201


def is_on(hub):
    """Return whether a push is delivered to a webhook."""
    page = Visitor(hub, "olga").open("/r/crew/shop/webhooks")
    return "deploy" in page and "may no longer" not in page


def test_builds_of_an_editor_are_taken_over_at_the_removal(yard):
    set_up(yard, "eddy")
    olga = Visitor(yard, "olga")
    assert SOURCE in olga.submit("/u/crew/members", member="eddy", role="none")
    assert HOOK not in olga.page, "the webhook is the organisation's already"
    assert tell(yard).status == 202, "nothing is done before the answer"
    assert "/u/eddy" not in olga.press("/u/crew/members", automation="take")
    assert tell(yard).status == 202
    assert is_on(yard)


def test_builds_stop_if_the_owner_requests_it(yard):
    set_up(yard, "eddy")
    olga = Visitor(yard, "olga")
    olga.submit("/u/crew/members", member="eddy", role="member")
    assert "Change the role of eddy?" in olga.page
    olga.press("/u/crew/members", automation="leave")
    assert tell(yard).status == 403


def test_automation_of_an_owner_needs_no_confirmation_but_their_tokens_are_shown(yard):
    set_up(yard, "olga")
    yard.user("otto")
    olga = Tool(yard, "olga")
    otto = Visitor(yard, "otto")
    crew = "/v2/orgs/crew"
    olga.put(f"{crew}/members/otto", role="owner")
    assert "/u/olga" not in otto.submit("/u/crew/members", member="olga", role="none")
    assert tell(yard).status == 202
    otto.submit("/u/crew/members", member="olga", role="owner")
    given = [resource("crew/*", "pull")]
    assert olga.post(f"{crew}/access-tokens", label="CI", resources=given).status == 201
    assert "crew: CI" in otto.submit("/u/crew/members", member="olga", role="none")
    assert "/u/olga" not in otto.press("/u/crew/members", automation="leave")


def test_webhooks_that_older_hubs_stored_per_user_belong_to_the_organisation(yard):
    set_up(yard, "eddy")
    yard.execute(update(schema.webhooks).values(creator="eddy"))
    yard.write(schema._transfer_webhooks_to_organisations)
    assert Tool(yard, "olga").delete("/v2/orgs/crew/members/eddy").status == 204
    assert is_on(yard)
    (said,) = Tool(yard, "olga").get("/v2/auditlogs/crew?action=repo.stopped").json["logs"]
    assert said["action_description"] == "stopped automated builds of crew/shop: eddy lost access"


def test_requiring_two_factor_prompts_about_automation_of_members_without_it(yard):
    set_up(yard, "eddy")
    admiral = Visitor(yard, "admiral")
    assert SOURCE in admiral.send("/u/crew/codes", needed="yes")
    assert tell(yard).status == 202
    admiral.press("/u/crew/codes", automation="take")
    assert tell(yard).status == 202
    assert "Required" in admiral.page


@pytest.mark.parametrize("action", ["off", "remove"])
def test_an_administrator_is_shown_the_automation_that_a_removed_account_leaves(yard, action):
    """In somebody else's own repository it waits for that owner."""
    set_up(yard, "eddy")
    yard.push("olga/own", "1", who="olga")
    yard.share("olga/own", "eddy", Role.ADMIN)
    assert Tool(yard, "eddy").add_webhook("olga/own", "private", HOOK).status == 201
    admiral = Visitor(yard, "admiral")
    assert SOURCE in admiral.send("/admin/users/eddy", action=action, sure="yes")
    assert "olga can enable it again" in admiral.page
    admiral.press("/admin/users/eddy", automation="take")
    assert tell(yard).status == 202
    olga = Visitor(yard, "olga")
    assert "eddy may no longer change this repository" in olga.open("/r/olga/own/webhooks")


def test_the_api_can_report_affected_automation_before_a_removal(yard):
    set_up(yard, "eddy")
    olga = Tool(yard, "olga")
    member = "/v2/orgs/crew/members/eddy"
    asked = olga.delete(f"{member}?automation=ask")
    assert asked.status == 409
    assert "automated builds of crew/shop" in asked.json["message"]
    admiral = Tool(yard, "admiral")
    codes = "/v2/orgs/crew?automation=ask"
    assert admiral.patch(codes, two_factor_required=True).status == 409
    assert olga.delete(f"{member}?automation=perhaps").status == 400
    assert tell(yard).status == 202
    assert olga.delete(f"{member}?automation=take").status == 204
    assert tell(yard).status == 202
    said = olga.get("/v2/auditlogs/crew?action=repo.taken").json["logs"]
    assert "automated builds of crew/shop from eddy to crew" in said[0]["action_description"]


def test_the_organisation_builds_with_its_own_images_only(yard):
    for name in ("olga/secret", "crew/base"):
        yard.push(name, "1", who="olga")
        Tool(yard, "olga").patch(f"/v2/repositories/{name}", is_private=True)
    caller = yard.read(organisation_tokens.find_build_principal, "crew")
    tokens = BuildTokens(yard.services.signer)
    pull = tokens.sign_pull_token(caller, 600)

    def reads(name):
        form = {"grant_type": "refresh_token", "refresh_token": pull}
        token = yard.post_form("/token", form | {"scope": f"repository:{name}:pull"}).json["token"]
        return yard.get(f"/v2/{name}/manifests/1", Authorization=f"Bearer {token}").status

    assert (reads("crew/base"), reads("olga/secret")) == (200, 401)
    push = f"Bearer {tokens.sign_push_token(caller, 'crew/shop', 1800)}"
    start = "/v2/crew/shop/blobs/uploads/"
    assert yard.post(start, Authorization=push).status == 202
    assert yard.post("/v2/crew/base/blobs/uploads/", Authorization=push).status == 401


@pytest.mark.parametrize("more", [[], ["--take-over"]])
def test_commands_report_the_automation_that_they_stop(yard, tmp_path, more, capsys):
    set_up(yard, "eddy")
    words = ["member", "--root", str(tmp_path), "--role", "none", *more, "crew", "eddy"]
    assert organisation_entry(words) == 0
    said = "" if more else "stopped: automated builds of crew/shop\n"
    assert capsys.readouterr() == ("eddy\n", said + LINGERING_ACCESS_WARNING)
    assert tell(yard).status == (202 if more else 403)
