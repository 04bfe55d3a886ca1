"""Lost passwords, confirmed addresses, signing in by e-mail address; with and without mail."""

import re

import pytest

from sampan.hub.accounts import links, users
from unit.hub.mail.receiver import Receiver
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub

NEW = "new-Password-9"


@pytest.fixture(scope="module")
def mailing(tmp_path_factory):
    """A hub with a mail server, and that server."""
    root = tmp_path_factory.mktemp("hub")
    with Receiver() as receiver:
        (root / "logins.toml").write_text(
            f'\ufeff[mail]\r\nserver = "smtp-plain://127.0.0.1:{receiver.port}"\r\n'
            'from = "hub@example.org"\r\n'
        )
        with WholeHub(root, admin="root-admin", public_url="http://hub.example:5000") as hub:
            yield hub, receiver


def _link(letter):
    """The path that the letter's link leads to."""
    match = re.search(r"http://hub\.example:5000(/\S+)", letter.get_content())
    assert match, letter.get_content()
    return match[1]


def _sign_up(hub, name):
    visitor = Visitor(hub)
    visitor.submit("/signup", name=name, password=PASSWORD, email=f"{name}@Example.org")
    return visitor


def test_an_address_is_confirmed_once_through_the_confirmation_email(mailing):
    hub, receiver = mailing
    alice = _sign_up(hub, "alice")
    letter = receiver.next()
    assert letter["To"] == "alice@Example.org"
    assert "Not confirmed yet" in (alice.open("/settings") and alice.page)
    anybody = Visitor(hub)
    path = _link(letter)
    for _ in range(2):  # a mail program that looks at the link changes nothing
        assert anybody.open(path).status == 200
    assert "address is confirmed" in anybody.send(path)
    assert anybody.open(path).status == 404
    assert "Not confirmed yet" not in alice.open("/settings")
    alice.send("/settings", email="other@example.org")
    assert "Not confirmed yet" in alice.open("/settings")
    assert receiver.next()["To"] == "other@example.org"


def test_a_lost_password_is_reset_with_a_single_use_link(mailing):
    hub, receiver = mailing
    carol = _sign_up(hub, "carol")
    receiver.next()
    lost = Visitor(hub)
    lost.submit("/forgot", name="carol@example.org")
    path = _link(receiver.next())
    assert lost.submit(path, new_password="short").status == 400
    assert "Your new password is set" in lost.send(path, new_password=NEW)
    assert lost.open(path).status == 404
    assert carol.open("/settings").status == 303, "older sessions have ended"
    assert Tool(hub, "carol", NEW).get("/v2/user").json["username"] == "carol"


def test_a_newer_password_or_address_voids_the_link(mailing):
    hub, receiver = mailing
    dave = _sign_up(hub, "dave")
    receiver.next()
    for change in ({"email": "new@example.org"}, {"password": PASSWORD, "new_password": NEW}):
        lost = Visitor(hub)
        lost.submit("/forgot", name="dave")
        path = _link(receiver.next())
        dave.send("/settings/password" if "password" in change else "/settings", **change)
        if "email" in change:
            receiver.next()
        assert lost.open(path).status == 404


def test_the_response_does_not_reveal_whether_an_account_exists(mailing):
    hub, receiver = mailing
    pages = []
    for name in ("root-admin", "nobody", "nobody@example.org"):
        visitor = Visitor(hub)
        assert visitor.submit("/forgot", name=name).status == 200
        pages.append(re.sub(r'value="[0-9a-f]{64}"', "", visitor.page).replace(name, "NAME"))
    assert pages[0] == pages[1] == pages[2]
    assert receiver.is_empty


def test_an_email_address_works_as_a_username_everywhere(mailing):
    hub, receiver = mailing
    _sign_up(hub, "erin")
    receiver.next()
    visitor = Visitor(hub)
    visitor.submit("/login", name="Erin@example.org", password=PASSWORD)
    assert "sampan_session" in visitor.cookies
    tool = Tool(hub, "erin@example.org")
    assert tool.get("/v2/user").json["username"] == "erin"
    made = tool.make_token("repo:read", "ci")
    for secret in (PASSWORD, made.json["token"]):
        answer = hub.knock("erin@example.org", secret)
        assert answer.status == 200, answer.body


def test_a_shared_email_address_belongs_to_the_account_that_confirmed_it(mailing):
    hub, _ = mailing
    for name in ("twin-a", "twin-b"):
        hub.write(users.create, name, password_hash="x", email="twin@b.c")
    assert hub.read(users.find_by_email, "twin@b.c") is None
    hub.write(links.set_confirmed, hub.account("twin-b"))
    assert hub.read(users.find_by_email, "TWIN@b.c").name == "twin-b"


def test_without_a_mail_server_the_page_explains_the_alternative(harbour):
    visitor = Visitor(harbour)
    assert "An administrator can set a new password" in visitor.open("/forgot")
    assert visitor.send("/forgot", name="alice").status == 501


def test_an_invitation_is_sent_by_email(mailing):
    hub, receiver = mailing
    admin = Visitor(hub, "root-admin")
    assert "share these links" not in admin.send("/admin/invitations", emails="frank@b.c")
    letter = receiver.next()
    assert (letter["To"], "root-admin invites you" in letter.get_content()) == ("frank@b.c", True)
    assert Visitor(hub).open(_link(letter)).status == 200
