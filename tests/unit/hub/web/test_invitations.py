"""Inviting people, with and without mail; organisations that need two-factor codes."""

import re

import pytest

from sampan.hub.accounts import organisations, two_factor, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.two_factor import make_totp
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub, basic, resource


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """A hub that nobody may sign up to, and that sends no mail; alice owns the yard."""
    root = tmp_path_factory.mktemp("hub")
    with WholeHub(root, "alice", admin="root-admin", sign_up="closed") as hub:
        alice = Visitor(hub, "alice")
        alice.submit("/organisations/new", name="yard")
        alice.submit("/u/yard/teams", team="crew")
        yield hub, alice


def _links(page):
    return re.findall(r"http://[^/]+(/invitation/[\w-]+)", page)


def test_an_invited_user_can_sign_up_when_sign_up_is_closed(closed):
    hub, alice = closed
    alice.send("/u/yard/invitations", emails="bob@b.c; carol@b.c,", role="member", team="crew")
    path, unused = _links(alice.page)
    bob = Visitor(hub)
    assert "/signup" not in bob.open("/")
    assert bob.open("/signup").status == 403
    assert "the organization <strong>yard</strong>" in bob.open(path)
    assert 'value="bob@b.c"' in bob.open(path.replace("/invitation/", "/signup?invitation="))
    secret = path.rpartition("/")[2]
    bob.send("/signup", name="bob", password=PASSWORD, email="bob@b.c", invitation=secret)
    assert "Welcome aboard" in bob.page
    assert 'href="/u/bob"' in alice.open("/u/yard/teams/crew")
    assert bob.open(path).status == 404, "once"
    assert "carol@b.c" in alice.open("/u/yard/members")
    number = re.search(r'name="withdraw" value="([\w-]+)"', alice.page)[1]
    alice.send("/u/yard/invitations", withdraw=number)
    assert Visitor(hub).open(unused).status == 404


def test_a_closed_hub_has_no_first_account_either(tmp_path):
    with WholeHub(tmp_path, sign_up="closed") as hub:
        assert Visitor(hub).submit("/signup", name="carol", password=PASSWORD).status == 403


def test_an_existing_account_joins_with_a_button(closed):
    hub, _ = closed
    hub.user("dora")
    admin = Visitor(hub, "root-admin")
    dora = Visitor(hub, "dora")
    admin.send("/admin/invitations", emails="somebody@b.c")
    (path,) = _links(admin.page)
    assert "Join as dora" in dora.open(path)
    assert dora.send(path).status == 200
    assert dora.open("/admin/users").status == 403


def test_invitations_by_docker_hub_s_api(closed):
    hub, _ = closed
    owner = Tool(hub, "alice")
    given = {"org": "yard", "role": "editor", "invitees": ["erin@b.c", "alice", "nobody-such"]}
    answer = owner.post("/v2/invites/bulk", **given)
    assert answer.status == 202
    invited, member, unknown = answer.json["invitees"]
    assert member["status"] == "existing_org_member"
    assert unknown["status"] == "invalid_email_or_docker_id"
    assert invited["invite"]["inviter_username"] == "alice"
    pending = owner.get("/v2/orgs/yard/invites").json["data"]
    assert [invitation["invitee"] for invitation in pending] == ["erin@b.c"]
    invitation_path = f"/v2/invites/{pending[0]['id']}"
    hub.user("stranger")
    assert Tool(hub, "stranger").delete(invitation_path).status == 404
    again = owner.patch(invitation_path + "/resend").json
    assert again["invite_url"] != invited["invite"]["invite_url"]
    assert owner.delete(invitation_path).status == 204
    assert owner.get("/v2/orgs/yard/invites").json == {"data": []}


def _guard(hub, name):
    """Turn two-factor codes on for an account."""
    known = hub.services.two_factor.codes
    account = hub.account(name)
    code = make_totp(hub.write(known.begin_setup, account)).generate(known._clock()).decode()
    hub.write(known.enable, account, code)


def test_an_organisation_can_require_two_factor_authentication(harbour):
    harbour.push("yard/secret", "1", who="alice")
    owner = Tool(harbour, "alice")
    member = Tool(harbour, "edith")
    owner.patch("/v2/repositories/yard/secret", is_private=True)
    refused = owner.patch("/v2/orgs/yard", two_factor_required=True)
    assert refused.status == 403, "who has none doesn't lock themselves out"
    secret = member.make_token("repo:write").json["token"]
    _guard(harbour, "alice")
    root = Tool(harbour, "root-admin")
    assert root.patch("/v2/orgs/yard", two_factor_required=True).status == 200
    path = "/v2/repositories/yard/secret"
    assert member.get(path).status == 404
    assert member.get("/v2/orgs/yard/members").status == 403
    header = {"Authorization": basic("edith", secret)}
    assert harbour.get("/v2/yard/secret/manifests/1", **header).status == 404
    listed = member.get("/v2/repositories/yard").json["results"]
    assert "secret" not in [invitation["name"] for invitation in listed]
    robot = root.post(
        "/v2/orgs/yard/access-tokens", label="ci", resources=[resource("yard/*", "pull")]
    )
    own = {"Authorization": basic("yard", robot.json["token"])}
    assert harbour.get("/v2/yard/secret/manifests/1", **own).status == 200
    _guard(harbour, "edith")
    assert harbour.get("/v2/yard/secret/manifests/1", **header).status == 200
    admin = Visitor(harbour, "root-admin")
    admin.open("/u/yard/members")
    assert admin.page.count("no 2FA") == 1, "max has none"


def test_an_administrator_can_recover_a_locked_out_account(harbour):
    harbour.user("lost")
    _guard(harbour, "lost")
    admin = Visitor(harbour, "root-admin")
    assert "authentication is disabled" in admin.send("/admin/users/lost/codes")
    assert admin.send("/admin/users/lost/password", new_password="x").status == 400
    admin.send("/admin/users/lost/password", new_password="brand-New-1")
    assert Tool(harbour, "lost", "brand-New-1").header
    assert "disabled 2FA for lost" in admin.open("/admin/audit")
    eve = Visitor(harbour, "eve")
    assert eve.open("/admin/users/lost").status == 403
    assert eve.send("/admin/users/lost/password", new_password="brand-New-2").status == 403
    with pytest.raises(two_factor.TwoFactorNotEnabled):
        harbour.write(two_factor.disable, harbour.account("lost"))


def _invite(tool, org, email, role="owner"):
    """The path of the link."""
    given = {"org": org, "role": role, "invitees": [email]}
    answer = tool.post("/v2/invites/bulk", **given)
    return _links(answer.json["invitees"][0]["invite"]["invite_url"])[0]


@pytest.fixture
def shared(closed):
    """An organisation of alice's and mallory's."""
    hub, _ = closed
    hub.user("mallory")
    yield hub, hub.organise("dock", "alice", mallory="owner")
    hub.write(organisations.remove, "dock")
    hub.write(users.remove, "mallory")


def test_a_removed_owner_cannot_rejoin_through_their_own_invitation(shared):
    hub, dock = shared
    mallory = Visitor(hub, "mallory")
    path = _invite(Tool(hub, "mallory"), "dock", "m@b.c")
    hub.write(organisations.remove_member, dock, hub.account("mallory"))
    assert mallory.open(path).status == 404
    assert "mallory may no longer invite" in mallory.page
    assert mallory.send(path).status == 404
    assert mallory.open("/u/dock/members").status == 404
    owner = Tool(hub, "alice")
    assert owner.get("/v2/orgs/dock/invites").json == {"data": []}


@pytest.mark.parametrize(
    "lose",
    [
        lambda c, dock, who: organisations.set_member(c, dock, who, OrgRole.EDITOR),
        lambda c, _, who: users.set_flags(c, who.id, is_active=False),
        lambda c, dock, _: organisations.set_two_factor_required(c, dock, True),
    ],
)
def test_an_invitation_is_valid_only_while_its_inviter_has_permission(shared, lose):
    hub, dock = shared
    path = _invite(Tool(hub, "mallory"), "dock", "m@b.c", role="member")
    assert Visitor(hub).open(path).status == 200
    hub.write(lose, dock, hub.account("mallory"))
    assert Visitor(hub).open(path).status == 404


def test_an_invitation_is_revoked_with_the_access_token_that_created_it(shared):
    hub, _ = shared
    tool = Tool(hub, "mallory")
    made = tool.make_token("repo:admin", "ci").json
    path = _invite(Tool(hub, "mallory", made["token"]), "dock", "m@b.c")
    assert Visitor(hub).open(path).status == 200
    tool.delete(f"/v2/access-tokens/{made['uuid']}")
    assert Visitor(hub).open(path).status == 404


def test_a_resent_invitation_belongs_to_the_user_who_resent_it(shared):
    hub, dock = shared
    _invite(Tool(hub, "mallory"), "dock", "m@b.c", role="member")
    owner = Tool(hub, "alice")
    (pending,) = owner.get("/v2/orgs/dock/invites").json["data"]
    again = owner.patch(f"/v2/invites/{pending['id']}/resend").json
    hub.write(organisations.remove_member, dock, hub.account("mallory"))
    assert Visitor(hub).open(_links(again["invite_url"])[0]).status == 200


def test_a_hub_invitation_is_revoked_when_its_inviter_loses_admin_rights(closed):
    hub, _ = closed
    hub.user("deputy", admin=True)
    deputy = Visitor(hub, "deputy")
    deputy.send("/admin/invitations", emails="late@b.c")
    (path,) = _links(deputy.page)
    signing_up = path.replace("/invitation/", "/signup?invitation=")
    assert Visitor(hub).open(signing_up).status == 200
    hub.write(users.set_flags, hub.account("deputy").id, is_admin=False)
    assert Visitor(hub).open(signing_up).status == 404
