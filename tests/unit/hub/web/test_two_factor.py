"""Two-factor codes: pages, API, docker's login; each code once."""

import re
import time

import pytest
from cryptography.fernet import Fernet

from sampan.hub.accounts.two_factor import STEP_S, make_totp
from sampan.hub.automation.encryption import SecretCipher
from unit.hub.whole import PASSWORD, Tool, Visitor, basic


class Phone:
    """An app for codes; it waits for the next one where a code was used."""

    def __init__(self, hub, secret):
        self._codes = hub.services.two_factor.codes
        self._totp = make_totp(secret)
        self._now = time.time()
        self._codes._clock = lambda: self._now

    def code(self):
        self._now += STEP_S
        return self._totp.generate(self._now).decode()


@pytest.fixture
def guarded(harbour):
    """Somebody with codes, signed in; their phone and recovery codes."""
    name = f"g{time.time_ns()}"
    harbour.user(name)
    visitor = Visitor(harbour, name)
    visitor.send("/settings/codes/begin")
    secret = re.search(r'<code class="break">([A-Z2-7]{32})</code>', visitor.page)[1]
    assert "data:image/svg+xml" in visitor.page
    phone = Phone(harbour, secret)
    assert visitor.send("/settings/codes/on", code="000000").status == 400
    assert secret in visitor.page, "a mistyped code doesn't ask to scan again"
    assert visitor.send("/settings/codes/on", code=phone.code()).status == 200
    recovery = re.findall(r"<code>([a-z2-7]{4}(?:-[a-z2-7]{4}){3})</code>", visitor.page)
    assert len(recovery) == 10
    assert visitor.open("/settings/codes").status == 200, "this session goes on"
    return name, visitor, phone, recovery


def _sign_in(hub, name):
    visitor = Visitor(hub)
    visitor.submit("/login", name=name, password=PASSWORD, next="/settings")
    assert "sampan_session" not in visitor.cookies
    return visitor


def test_signing_in_requires_a_single_use_code(harbour, guarded):
    name, _, phone, recovery = guarded
    visitor = _sign_in(harbour, name)
    code = phone.code()
    assert visitor.press("/login/code", code="123456").status == 401
    visitor.press("/login/code", code=f"{code[:3]} {code[3:]}", next="/settings")
    assert (visitor.path, "sampan_session" in visitor.cookies) == ("/settings", True)
    again = _sign_in(harbour, name)
    assert again.press("/login/code", code=code).status == 401
    for expected in (200, 401):
        signing_in = _sign_in(harbour, name)
        answer = signing_in.press("/login/code", code=recovery[0].upper(), next="/settings")
        assert answer.status == expected, "a recovery code, once"


def test_api_clients_need_an_access_token(harbour, guarded):
    name, _visitor, phone, _ = guarded
    refused = harbour.knock(name)
    assert refused.status == 401
    assert "use an access token" in refused.json["details"]
    assert harbour.get("/v2/", Authorization=basic(name)).status == 401
    tool = Tool(harbour)
    asked = tool.post("/v2/users/login", username=name, password=PASSWORD)
    assert asked.status == 401
    given = {"login_2fa_token": asked.json["login_2fa_token"]}
    wrong = tool.post("/v2/users/2fa-login", code="1", **given)
    assert (wrong.status, wrong.json["login_2fa_token"]) == (401, given["login_2fa_token"])
    answer = tool.post("/v2/users/2fa-login", code=phone.code(), **given)
    tool.header = "Bearer " + answer.json["token"]
    made = tool.make_token("repo:write", "docker")
    assert made.status == 201, made.body
    value = made.json["token"]
    assert harbour.knock(name, value).status == 200


def test_code_guesses_are_throttled(harbour, guarded):
    name, *_ = guarded
    visitor = _sign_in(harbour, name)
    statuses = [visitor.press("/login/code", code="1").status for _ in range(6)]
    assert statuses == [401] * 5 + [429]


def test_disabling_two_factor_requires_a_code_and_is_audited(harbour, guarded):
    name, visitor, phone, _ = guarded
    assert visitor.send("/settings/codes", code="1", action="off").status == 400
    visitor.send("/settings/codes", code=phone.code(), action="renew")
    assert "Keep these recovery codes" in visitor.page
    assert "authentication is disabled" in visitor.send(
        "/settings/codes", code=phone.code(), action="off"
    )
    assert Tool(harbour, name).header
    visitor.open(f"/u/{name}/activity")
    for told in ("enabled 2FA", "disabled 2FA", "recovery codes"):
        assert told in visitor.page


def test_secrets_are_encrypted_in_the_database(harbour, guarded):
    _, _, _phone, recovery = guarded
    stored = b"".join(path.read_bytes() for path in harbour.root.glob("hub.db*"))
    assert recovery[1].replace("-", "").encode() not in stored


def test_recovery_codes_work_after_the_encryption_key_is_lost(harbour, guarded, monkeypatch):
    name, _, phone, recovery = guarded
    monkeypatch.setattr(phone._codes, "_cipher", SecretCipher(Fernet.generate_key()))
    for code, status in ((phone.code(), 401), (recovery[2], 200)):
        assert _sign_in(harbour, name).press("/login/code", code=code).status == status
