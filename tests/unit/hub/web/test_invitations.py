"""Inviting people, with and without mail; organisations that need two-factor codes."""

import re

import pytest

from sampan.hub.accounts import organisations, two_factor, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.accounts.two_factor import make_totp
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub, basic


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """A hub that nobody may sign up to, and that sends no mail; alice owns the yard."""
    with WholeHub(
        tmp_path_factory.mktemp("hub"), "alice", admin="root-admin", sign_up="closed"
    ) as hub:
        alice = Visitor(hub, "alice")
        alice.submit("/organisations/new", name="yard")
        alice.submit("/u/yard/teams", team="crew")
        yield hub, alice


def _links(page: str) -> list[str]:
    return re.findall(r"http://[^/]+(/invitation/[\w-]+)", page)


def test_who_is_invited_signs_up_where_nobody_else_may(closed):
    hub, alice = closed
    alice.open("/u/yard/members")
    alice.send("/u/yard/invitations", emails="bob@b.c; carol@b.c,", role="member", team="crew")
    path, unused = _links(alice.page)
    bob = Visitor(hub)
    assert bob.open("/signup").status == 403
    bob.open(path)
    assert "the organisation <strong>yard</strong>" in bob.page
    bob.open(path.replace("/invitation/", "/signup?invitation="))
    assert 'value="bob@b.c"' in bob.page
    secret = path.rpartition("/")[2]
    bob.send("/signup", name="bob", password=PASSWORD, email="bob@b.c", invitation=secret)
    assert "Welcome aboard" in bob.page
    alice.open("/u/yard/teams/crew")
    assert 'href="/u/bob"' in alice.page
    assert bob.open(path).status == 404, "once"
    alice.open("/u/yard/members")
    assert "carol@b.c" in alice.page
    number = re.search(r'name="withdraw" value="([\w-]+)"', alice.page)[1]
    alice.send("/u/yard/invitations", withdraw=number)
    assert Visitor(hub).open(unused).status == 404


def test_an_account_that_is_there_joins_by_a_button(closed):
    hub, _ = closed
    hub.user("dora")
    admin, dora = Visitor(hub, "root-admin"), Visitor(hub, "dora")
    admin.open("/admin/users")
    admin.send("/admin/invitations", emails="somebody@b.c")
    (path,) = _links(admin.page)
    dora.open(path)
    assert "Join as dora" in dora.page
    assert dora.send(path).status == 200
    assert dora.open("/admin/users").status == 403


def test_invitations_by_docker_hub_s_api(closed):
    hub, _ = closed
    owner = Tool(hub, "alice")
    given = {"org": "yard", "role": "editor", "invitees": ["erin@b.c", "alice", "nobody-such"]}
    answer = owner.call("POST", "/v2/invites/bulk", **given)
    assert answer.status == 202
    invited, member, unknown = answer.json["invitees"]
    assert (member["status"], unknown["status"]) == (
        "existing_org_member",
        "invalid_email_or_docker_id",
    )
    assert invited["invite"]["inviter_username"] == "alice"
    pending = owner.call("GET", "/v2/orgs/yard/invites").json["data"]
    assert [each["invitee"] for each in pending] == ["erin@b.c"]
    one = f"/v2/invites/{pending[0]['id']}"
    hub.user("stranger")
    assert Tool(hub, "stranger").call("DELETE", one).status == 404
    again = owner.call("PATCH", one + "/resend").json
    assert again["invite_url"] != invited["invite"]["invite_url"]
    assert owner.call("DELETE", one).status == 204
    assert owner.call("GET", "/v2/orgs/yard/invites").json == {"data": []}


def _guard(hub, name: str) -> None:
    """Two-factor codes for an account."""
    known = hub.services.second_step.codes

    def work(connection):
        account = users.get(connection, name)
        now = known._clock()
        code = make_totp(known.begin(connection, account)).generate(now).decode()
        known.turn_on(connection, account, code)

    hub.database.write_now(work)


def test_an_organisation_can_need_codes(harbour):
    harbour.push("yard/secret", "1", who="alice")
    owner, member = Tool(harbour, "alice"), Tool(harbour, "edith")
    owner.call("PATCH", "/v2/repositories/yard/secret", is_private=True)
    refused = owner.call("PATCH", "/v2/orgs/yard", two_factor_required=True)
    assert refused.status == 403, "who has none doesn't lock themselves out"
    made = member.call("POST", "/v2/access-tokens", token_label="x", scopes=["repo:write"])
    secret = made.json["token"]
    _guard(harbour, "alice")
    alice = Tool(harbour, "root-admin")
    assert alice.call("PATCH", "/v2/orgs/yard", two_factor_required=True).status == 200
    path = "/v2/repositories/yard/secret"
    assert member.call("GET", path).status == 404
    assert member.call("GET", "/v2/orgs/yard/members").status == 403
    header = {"Authorization": basic("edith", secret)}
    assert harbour.call("GET", "/v2/yard/secret/manifests/1", **header).status == 404
    listed = member.call("GET", "/v2/repositories/yard").json["results"]
    assert "secret" not in [each["name"] for each in listed]
    robot = Tool(harbour, "root-admin").call(
        "POST",
        "/v2/orgs/yard/access-tokens",
        label="ci",
        resources=[{"type": "TYPE_REPO", "path": "yard/*", "scopes": ["scope-image-pull"]}],
    )
    own = {"Authorization": basic("yard", robot.json["token"])}
    assert harbour.call("GET", "/v2/yard/secret/manifests/1", **own).status == 200
    _guard(harbour, "edith")
    assert harbour.call("GET", "/v2/yard/secret/manifests/1", **header).status == 200
    admin = Visitor(harbour, "root-admin")
    admin.open("/u/yard/members")
    assert admin.page.count("no two-factor codes") == 1, "max has none"


def test_an_administrator_helps_who_can_t_sign_in(harbour):
    harbour.user("lost")
    _guard(harbour, "lost")
    admin = Visitor(harbour, "root-admin")
    admin.open("/admin/users/lost")
    admin.send("/admin/users/lost/codes")
    assert "codes are off" in admin.page
    assert admin.send("/admin/users/lost/password", new_password="x").status == 400
    admin.send("/admin/users/lost/password", new_password="brand-New-1")
    assert Tool(harbour, "lost", "brand-New-1").header
    admin.open("/admin/audit")
    assert "turned two-factor codes off for lost" in admin.page
    eve = Visitor(harbour, "eve")
    assert eve.open("/admin/users/lost").status == 403
    eve.open("/settings")
    assert eve.send("/admin/users/lost/password", new_password="brand-New-2").status == 403
    with pytest.raises(two_factor.NoCodes):
        harbour.database.write_now(lambda c: two_factor.turn_off(c, users.get(c, "lost")))


def _invite(tool: Tool, org: str, email: str, role: str = "owner") -> str:
    """The path of the link."""
    given = {"org": org, "role": role, "invitees": [email]}
    answer = tool.call("POST", "/v2/invites/bulk", **given)
    return _links(answer.json["invitees"][0]["invite"]["invite_url"])[0]


@pytest.fixture
def shared(closed):
    """An organisation of alice's and mallory's."""
    hub, _ = closed
    hub.user("mallory")

    def organise(connection):
        made = organisations.create(connection, "dock", owner=users.get(connection, "alice"))
        mallory = users.get(connection, "mallory")
        organisations.set_member(connection, made, mallory, OrgRole.OWNER)
        return made

    yield hub, hub.database.write_now(organise)

    def clear(connection):
        organisations.remove(connection, "dock")
        users.remove(connection, "mallory")

    hub.database.write_now(clear)


def test_an_owner_who_was_removed_doesn_t_come_back_by_an_own_invitation(shared):
    hub, dock = shared
    mallory = Visitor(hub, "mallory")
    path = _invite(Tool(hub, "mallory"), "dock", "m@b.c")
    hub.database.write_now(lambda c: organisations.remove_member(c, dock, users.get(c, "mallory")))
    assert mallory.open(path).status == 404
    assert "mallory may no longer invite" in mallory.page
    mallory.open("/settings")
    assert mallory.send(path).status == 404
    assert mallory.open("/u/dock/members").status == 404
    owner = Tool(hub, "alice")
    assert owner.call("GET", "/v2/orgs/dock/invites").json == {"data": []}


@pytest.mark.parametrize(
    "lose",
    [
        lambda c, dock, who: organisations.set_member(c, dock, who, OrgRole.EDITOR),
        lambda c, _, who: users.set_flags(c, who.id, is_active=False),
        lambda c, dock, _: organisations.require_codes(c, dock, True),
    ],
)
def test_an_invitation_holds_while_its_inviter_could_make_it(shared, lose):
    hub, dock = shared
    path = _invite(Tool(hub, "mallory"), "dock", "m@b.c", role="member")
    assert Visitor(hub).open(path).status == 200
    hub.database.write_now(lambda c: lose(c, dock, users.get(c, "mallory")))
    assert Visitor(hub).open(path).status == 404


def test_an_invitation_ends_with_the_access_token_that_made_it(shared):
    hub, _ = shared
    tool = Tool(hub, "mallory")
    made = tool.call("POST", "/v2/access-tokens", token_label="ci", scopes=["repo:admin"]).json
    path = _invite(Tool(hub, "mallory", made["token"]), "dock", "m@b.c")
    assert Visitor(hub).open(path).status == 200
    tool.call("DELETE", f"/v2/access-tokens/{made['uuid']}")
    assert Visitor(hub).open(path).status == 404


def test_an_invitation_sent_again_is_whose_who_sent_it(shared):
    hub, dock = shared
    _invite(Tool(hub, "mallory"), "dock", "m@b.c", role="member")
    owner = Tool(hub, "alice")
    (pending,) = owner.call("GET", "/v2/orgs/dock/invites").json["data"]
    again = owner.call("PATCH", f"/v2/invites/{pending['id']}/resend").json
    hub.database.write_now(lambda c: organisations.remove_member(c, dock, users.get(c, "mallory")))
    assert Visitor(hub).open(_links(again["invite_url"])[0]).status == 200


def test_an_invitation_to_the_hub_ends_with_the_administrator_s_rights(closed):
    hub, _ = closed
    hub.user("deputy", admin=True)
    deputy = Visitor(hub, "deputy")
    deputy.open("/admin/users")
    deputy.send("/admin/invitations", emails="late@b.c")
    (path,) = _links(deputy.page)
    signing_up = path.replace("/invitation/", "/signup?invitation=")
    assert Visitor(hub).open(signing_up).status == 200
    hub.database.write_now(lambda c: users.set_flags(c, users.get(c, "deputy").id, is_admin=False))
    assert Visitor(hub).open(signing_up).status == 404
