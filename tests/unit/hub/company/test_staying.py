"""Accounts of people whom only the OpenID provider knows, and a provider that moves."""

import asyncio
import re

import pytest
from sqlalchemy import update

from sampan.hub.accounts.login_tables import outside_logins
from sampan.hub.login_setup import LogIns
from sampan.lib.concurrency.tasks import tasks_beside
from sampan.lib.concurrency.workers import Workers
from unit.hub.company.provider import AUTHORITY, CLIENT, SECRET, Company
from unit.hub.mail.receiver import Receiver
from unit.hub.whole import Visitor, WholeHub, basic

BACK = "/login/company/back"
DAY_NS = 24 * 3600 * 10**9


def _person(name: str) -> dict:
    return {"preferred_username": name, "email": f"{name}@b.c", "email_verified": True}


def _settings(root, company, more: str = "") -> None:
    AUTHORITY.cert_pem.write_to_path(root / "ca.pem")
    (root / "logins.toml").write_text(f"""
        [oidc]
        issuer = "{company.issuer}"
        client-id = "{CLIENT}"
        client-secret = "{SECRET}"
        ca = "{root / "ca.pem"}"
        {more}
    """)


def _come(hub, company) -> Visitor:
    company.register(f"http://127.0.0.1:{hub.port}{BACK}")
    visitor = Visitor(hub)
    there = visitor.open("/login/company").headers["Location"]
    assert visitor.open(company.visit(there)).status == 303, visitor.page
    return visitor


def _make_token(visitor: Visitor) -> str:
    visitor.submit("/settings/tokens", label="ci", scope="repo:read", life="365", repositories="")
    return re.search(r"smp_pat_[\w-]+", visitor.page)[0]


class Desk:
    """A hub with mail, dan of the company, and his access token in daily use."""

    def __init__(self, hub, company, receiver) -> None:
        self.hub, self.company, self.receiver = hub, company, receiver
        self.log_ins = LogIns(hub._config, hub.database)
        self.oidc = hub._config.login_settings.oidc
        self.token = _make_token(_come(hub, company))

    def use_token(self):
        return self.hub.call("GET", "/token", Authorization=basic("dan", self.token))

    def pass_days(self, days: int) -> None:
        seen = outside_logins.c.seen_ns
        later = update(outside_logins).values(seen_ns=seen - days * DAY_NS)
        self.hub.database.write_now(lambda c: c.execute(later))

    def look(self) -> int:
        """Run the hub's hourly check, and return the status that the token gets then."""
        self.hub.run(self.log_ins.check_unseen(Workers(1), self.oidc))
        return self.use_token().status


@pytest.fixture
def desk(tmp_path, request):
    with Company({"dan": _person("dan")}) as company, Receiver() as receiver:
        company.refresh_s = getattr(request, "param", None)
        mail = f'[mail]\nserver = "smtp-plain://127.0.0.1:{receiver.port}"\nfrom = "hub@b.c"'
        _settings(tmp_path, company, mail)
        with WholeHub(tmp_path, public_url="http://hub.example") as hub:
            company.register(f"http://hub.example{BACK}")
            company.register = lambda _: None
            yield Desk(hub, company, receiver)


@pytest.mark.parametrize("desk", [10**9], indirect=True)
def test_a_token_goes_on_while_the_provider_vouches_for_its_owner(desk):
    for _ in range(3):
        desk.pass_days(29)
        assert desk.look() == 200
    desk.company.is_away = True
    desk.pass_days(60)
    assert desk.look() == 200, "nobody is switched off because the provider doesn't answer"
    desk.company.is_away = False
    desk.company.provider.authz_state.refresh_tokens.clear()
    assert desk.look() == 401


def test_a_token_rests_with_a_word_before_and_a_reason(desk):
    desk.pass_days(26)
    assert desk.look() == 200
    desk.pass_days(2)

    async def run_jobs() -> str:
        async with tasks_beside() as tasks:
            desk.log_ins.start(tasks)
            desk.log_ins.start_jobs(tasks)
            return (await asyncio.to_thread(desk.receiver.next)).get_content()

    assert "http://hub.example/login" in asyncio.run(run_jobs())
    assert desk.look() == 200
    desk.pass_days(3)
    assert desk.look() == 401
    refusal = desk.use_token().json["details"]
    assert refusal.startswith("dan has to sign in once more at http://hub.example/login")
    _come(desk.hub, desk.company)
    assert desk.use_token().status == 200


def test_another_provider_s_people_get_none_of_the_accounts_that_are_there(tmp_path):
    with Company({"5": _person("anna")}) as old, Company({"5": _person("bert")}) as new:
        _settings(tmp_path, old)
        with WholeHub(tmp_path) as hub:
            _come(hub, old)
        _settings(tmp_path, new)
        with WholeHub(tmp_path) as hub:
            visitor = _come(hub, new)
            visitor.open("/settings")
            assert 'href="/u/bert"' in visitor.page


def test_a_provider_that_moves_keeps_its_people(tmp_path):
    with Company({"5": _person("anna")}) as old, Company({"5": _person("anna-maria")}) as new:
        _settings(tmp_path, old)
        with WholeHub(tmp_path) as hub:
            _come(hub, old)
        _settings(tmp_path, new, f'former-issuer = "{old.issuer}/"')
        with WholeHub(tmp_path) as hub:
            visitor = _come(hub, new)
            visitor.open("/settings")
            assert 'href="/u/anna"' in visitor.page


def test_people_follow_to_another_provider_by_their_address(tmp_path):
    with Company({"5": _person("anna")}) as old, Company({"5": _person("x")}) as new:
        _settings(tmp_path, old)
        with WholeHub(tmp_path) as hub:
            _come(hub, old)
        new.people["5"]["email"] = "anna@b.c"
        _settings(tmp_path, new, 'link = "email"')
        with WholeHub(tmp_path) as hub:
            visitor = _come(hub, new)
            visitor.open("/settings")
            assert 'href="/u/anna"' in visitor.page
