"""Signing in at a real OpenID Connect provider (pyop), as a browser is sent there and back."""

import socket
import time
from unittest.mock import patch

import jwt
import pytest
from sqlalchemy import select, update

from sampan.hub.accounts import links, users
from sampan.hub.accounts.login_tables import OIDC, outside_logins
from sampan.hub.sso.suspension import suspend_unconfirmed
from unit.hub.sso.provider import BACK, CLIENT, Company, query_of
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub

EVENTS = {"http://schemas.openid.net/event/backchannel-logout": {}}
PEOPLE = {
    "1": {
        "preferred_username": "Jane.Doe",
        "name": "Jane Doe",
        "email": "jane@example.org",
        "email_verified": True,
        "groups": ["Sailors", "others"],
    },
    "2": {"preferred_username": "alice", "email": "alice@example.org", "email_verified": False},
    "3": {"preferred_username": "carla", "email": "confirmed@b.c", "email_verified": True},
    "4": {"preferred_username": "!", "email": "x"},
    "5": {"preferred_username": "dan"},
}


@pytest.fixture(scope="module")
def company():
    with Company(PEOPLE) as company:
        yield company


@pytest.fixture(scope="module")
def hub(tmp_path_factory, company):
    root = tmp_path_factory.mktemp("hub")
    more = """
        title = "Yard account"
        scopes = ["openid", "profile", "email", "groups"]
        link = "email"
        [[teams]]
        group = "sailors"
        team = "yard/crew"
        [[teams]]
        group = "cooks"
        team = "yard/galley"
    """
    company.configure(root, more)
    with WholeHub(root, "alice", admin="root-admin") as hub:
        company.register(f"http://127.0.0.1:{hub.port}{BACK}")
        hub.organise("yard", "root-admin")
        yield hub


def _go(hub, company, person, visitor=None, start="/login/company"):
    """Signs in there; the visitor and the answer to coming back."""
    company.person = person
    visitor = visitor or Visitor(hub)
    sent = visitor.open(start)
    assert sent.status == 303, visitor.page
    return visitor, visitor.open(company.visit(sent.headers["Location"]))


def test_a_new_user_gets_an_account_and_the_teams_of_their_groups(hub, company):
    visitor, answer = _go(hub, company, "1", start="/login/company?next=/u/yard/members")
    assert (answer.status, answer.headers["Location"]) == (303, "/u/yard/members")
    assert 'href="/u/jane.doe"' in visitor.open("/u/yard/members")
    assert '<span class="badge">crew</span>' in visitor.page
    assert "You sign in with your company" in visitor.open("/settings")
    assert "jane@example.org" in visitor.page
    assert hub.knock("jane.doe", "").status == 401


def test_groups_are_synced_at_each_sign_in_and_keys_may_rotate(hub, company, monkeypatch):
    _go(hub, company, "1")
    company.rotate()
    PEOPLE["1"]["groups"] = ["cooks"]
    monkeypatch.setattr("sampan.hub.sso.oidc.KEY_REFETCH_INTERVAL_S", 0)
    visitor, answer = _go(hub, company, "1")
    assert answer.status == 303, visitor.page
    assert '<span class="badge">galley</span>' in visitor.open("/u/yard/members")
    assert '<span class="badge">crew</span>' not in visitor.page
    PEOPLE["1"]["groups"] = []
    _go(hub, company, "1")
    assert visitor.open("/u/yard/members").status == 404, "the last team was the way in"


def test_teams_are_unchanged_while_the_provider_sends_no_groups(hub, company):
    PEOPLE["1"]["groups"] = ["Sailors"]
    _go(hub, company, "1")
    PEOPLE["1"]["groups"] = []
    untold = {"_claim_names": {"groups": "src1"}}
    with patch.object(company, "tamper", lambda shape: untold | shape):
        visitor, _ = _go(hub, company, "1")
    assert '<span class="badge">crew</span>' in visitor.open("/u/yard/members")
    _go(hub, company, "1")
    assert visitor.open("/u/yard/members").status == 404


def test_only_its_owner_can_link_an_existing_account(hub, company):
    visitor, answer = _go(hub, company, "2")
    assert answer.status == 401
    assert "Another account named alice" in visitor.page
    alice = Visitor(hub, "alice")
    sent = alice.send("/settings/company", follow=False)
    url = sent.headers["Refresh"].partition("url=")[2]
    alice.open(company.visit(url))
    assert "linked" in alice.open("/settings/codes")
    again, _ = _go(hub, company, "2")
    assert 'value="alice"' in again.open("/settings")
    again.send("/settings/company", action="unlink")
    assert _go(hub, company, "2")[1].status == 401


def test_a_verified_email_address_links_an_existing_account(hub, company):
    hub.user("somebody")
    profile = {"full_name": "", "email": "confirmed@b.c", "private_by_default": False}
    hub.write(users.set_profile, hub.account("somebody").id, **profile)
    hub.write(links.set_confirmed, hub.account("somebody"))
    visitor, _ = _go(hub, company, "3")
    assert "linked" in visitor.open("/settings/codes")
    assert Tool(hub, "somebody", PASSWORD).header, "its password goes on"


def test_the_callback_works_once_and_only_in_the_initiating_browser(hub, company):
    company.person = "5"
    visitor = Visitor(hub)
    url = visitor.open("/login/company").headers["Location"]
    back = company.visit(url)
    assert {"state", "nonce", "code_challenge"} <= set(query_of(url))
    assert Visitor(hub).open(back).status == 401, "somebody else's browser"
    other = Visitor(hub)
    other.open("/login/company")
    assert other.open(back).status == 401, "another sign-in's state"
    assert visitor.open(back).status == 303
    assert visitor.open(back).status == 401, "a code counts once"
    visitor.open("/login/company")
    assert visitor.open(f"{BACK}?error=access_denied&state=x").status == 401


def test_tampered_responses_are_refused(hub, company):
    def swap(shape):
        if "id_token" in shape:
            head, body, _ = shape["id_token"].split(".")
            return {**shape, "id_token": f"{head}.{body}.AAAA"}
        return shape

    with patch.object(company, "tamper", swap):
        visitor, answer = _go(hub, company, "5")
    assert answer.status == 401
    assert "Signature" in visitor.page


def test_an_invalid_username_is_reported(hub, company):
    visitor, answer = _go(hub, company, "4")
    assert answer.status == 401
    assert "names have 2 to 30" in visitor.page
    for name in ("Alice", "x"):
        assert _choose(company, visitor, name).status == 401, "somebody else's, and a bad one"
    assert _choose(company, visitor, "Exclaimer").status == 303
    assert 'href="/u/exclaimer"' in visitor.open("/settings")
    again, _ = _go(hub, company, "4")
    assert 'href="/u/exclaimer"' in again.open("/settings")


def _choose(company, visitor, name):
    sent = visitor.send("/login/company", account=name, next="/", follow=False)
    return visitor.open(company.visit(sent.headers["Refresh"].partition("url=")[2]))


def test_signing_out_offers_to_sign_out_at_the_provider(hub, company):
    visitor, _ = _go(hub, company, "1")
    assert f"{company.issuer}/leave?client_id={CLIENT}" in visitor.send("/logout")


def _say_farewell(hub, company, claims):
    key = company.provider.signing_key
    head = {"kid": key.kid}
    token = jwt.encode(claims, key.key.export_key(), algorithm="RS256", headers=head)
    return hub.post_form("/logout/company", {"logout_token": token}).status


def test_provider_logout_revokes_the_sessions_of_the_user(hub, company):
    visitor, _ = _go(hub, company, "5")
    dans = select(outside_logins.c.subject).filter_by(account_id=hub.account("dan").id)
    [(subject,)] = hub.select(dans)
    claims = {"iss": company.issuer, "aud": CLIENT, "iat": time.time(), "sub": subject}

    def tell(**more):
        return _say_farewell(hub, company, claims | more)

    assert tell() == 400, "no such event"
    assert tell(events=EVENTS, nonce="x") == 400, "an ID token"
    assert tell(events=EVENTS, aud="another") == 400
    assert tell(events=EVENTS, iat=time.time() - 3600) == 400
    assert visitor.open("/settings").status == 200
    assert tell(events=EVENTS) == 200
    assert visitor.open("/settings").status == 303


def test_provider_logout_revokes_one_specified_session(hub, company):
    PEOPLE["5"]["sid"] = "phone"
    company.id_token_claims = ("sid",)
    phone, _ = _go(hub, company, "5")
    PEOPLE["5"]["sid"] = "desk"
    desk, _ = _go(hub, company, "5")
    company.id_token_claims = ()
    claims = {"iss": company.issuer, "aud": CLIENT, "iat": time.time(), "events": EVENTS}
    assert _say_farewell(hub, company, claims) == 400, "of nobody"
    assert _say_farewell(hub, company, {**claims, "sid": "phone"}) == 200
    assert (phone.open("/settings").status, desk.open("/settings").status) == (303, 200)


def test_an_unreachable_provider_does_not_affect_password_login(tmp_path):
    with socket.socket() as mine:  # a port of ours on which nobody listens
        mine.bind(("127.0.0.1", 0))
        issuer = f"https://127.0.0.1:{mine.getsockname()[1]}"
        (tmp_path / "logins.toml").write_text(f'[oidc]\nissuer = "{issuer}"\nclient-id = "x"\n')
        with WholeHub(tmp_path, "bob") as hub:
            assert "identity provider is unavailable" in Visitor(hub).open("/login/company")
            assert Visitor(hub, "bob").open("/settings").status == 200


def test_tokens_of_a_long_inactive_user_are_suspended_until_the_next_sign_in(hub, company):
    visitor, _ = _go(hub, company, "5")
    token = visitor.make_token(life="90")

    def rest(days):
        hub.write(suspend_unconfirmed, OIDC, days)
        return hub.knock("dan", token).status

    assert rest(30) == 200
    hub.execute(update(outside_logins).values(seen_ns=1))
    assert rest(30) == 401
    assert Tool(hub, "alice", PASSWORD).header, "who has a password of the hub stays"
    assert _go(hub, company, "5")[1].status == 303
    assert hub.knock("dan", token).status == 200
