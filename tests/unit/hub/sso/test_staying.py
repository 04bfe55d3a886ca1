"""Accounts of people whom only the OpenID provider knows, and a provider that moves."""

import asyncio

import pytest
from sqlalchemy import update

from sampan.hub.accounts.login_tables import outside_logins
from sampan.hub.login_setup import LoginProviders
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.concurrency.workers import Workers
from unit.hub.mail.receiver import Receiver
from unit.hub.sso.provider import BACK, Company
from unit.hub.whole import Visitor, WholeHub

DAY_NS = 24 * 3600 * 10**9


def _person(name):
    return {"preferred_username": name, "email": f"{name}@b.c", "email_verified": True}


def _come(hub, company):
    company.register(hub.config.url + BACK)
    visitor = Visitor(hub)
    there = visitor.open("/login/company").headers["Location"]
    assert visitor.open(company.visit(there)).status == 303, visitor.page
    return visitor


class Desk:
    """A hub with mail, dan of the company, and his access token in daily use."""

    def __init__(self, hub, company, receiver):
        self.hub = hub
        self.company = company
        self.receiver = receiver
        self.log_ins = LoginProviders(hub.config, hub.database)
        self.oidc = hub.config.login_settings.oidc
        self.token = _come(hub, company).make_token(life="365")

    def use_token(self):
        return self.hub.knock("dan", self.token)

    def pass_days(self, days):
        seen = outside_logins.c.seen_ns
        self.hub.execute(update(outside_logins).values(seen_ns=seen - days * DAY_NS))

    def look(self):
        """Run the hub's hourly check, and return the status that the token gets then."""
        self.hub.run(self.log_ins.check_inactive_users(Workers(1), self.oidc))
        return self.use_token().status


@pytest.fixture
def desk(tmp_path, request):
    with Company({"dan": _person("dan")}) as company, Receiver() as receiver:
        company.refresh_s = getattr(request, "param", None)
        mail = f'[mail]\nserver = "smtp-plain://127.0.0.1:{receiver.port}"\nfrom = "hub@b.c"'
        company.configure(tmp_path, mail)
        with WholeHub(tmp_path, public_url="http://hub.example") as hub:
            yield Desk(hub, company, receiver)


@pytest.mark.parametrize("desk", [10**9], indirect=True)
def test_a_token_remains_valid_while_the_provider_confirms_its_owner(desk):
    for _ in range(3):
        desk.pass_days(29)
        assert desk.look() == 200
    desk.company.is_away = True
    desk.pass_days(60)
    assert desk.look() == 200, "nobody is switched off because the provider doesn't answer"
    desk.company.is_away = False
    desk.company.provider.authz_state.refresh_tokens.clear()
    assert desk.look() == 401


def test_a_token_is_suspended_with_advance_notice_and_a_reason(desk):
    desk.pass_days(26)
    assert desk.look() == 200
    desk.pass_days(2)

    async def run_jobs() -> str:
        async with background_tasks() as tasks:
            desk.log_ins.start(tasks)
            desk.log_ins.start_jobs(tasks)
            return (await asyncio.to_thread(desk.receiver.next)).get_content()

    assert "http://hub.example/login" in asyncio.run(run_jobs())
    assert desk.look() == 200
    desk.pass_days(3)
    assert desk.look() == 401
    refusal = desk.use_token().json["details"]
    assert refusal.startswith("dan must sign in again at http://hub.example/login")
    _come(desk.hub, desk.company)
    assert desk.use_token().status == 200


@pytest.mark.parametrize(
    ("setting", "email", "account"),
    [
        ("", "bert@b.c", "bert"),
        ('former-issuer = "{}/"', "bert@b.c", "anna"),
        ('link = "email"', "anna@b.c", "anna"),
    ],
    ids=["another provider", "the same one moved", "by address"],
)
def test_users_of_a_new_provider_get_existing_accounts_only_if_configured(
    tmp_path, setting, email, account
):
    bert = _person("bert") | {"email": email}
    with Company({"5": _person("anna")}) as old, Company({"5": bert}) as new:
        old.configure(tmp_path)
        with WholeHub(tmp_path) as hub:
            _come(hub, old)
        new.configure(tmp_path, setting.format(old.issuer))
        with WholeHub(tmp_path) as hub:
            assert f'href="/u/{account}"' in _come(hub, new).open("/settings")
