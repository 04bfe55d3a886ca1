"""Why an access token opens nothing any more: told to whoever has it."""

import pytest
from sqlalchemy import select, update

from sampan.hub.accounts.schema import access_tokens, accounts
from sampan.hub.db.schema import audit_log
from unit.hub.whole import Tool, WholeHub

EXPIRE = update(access_tokens).values(expires_ns=5)


@pytest.fixture
def hub(tmp_path):
    with WholeHub(tmp_path, "dan") as found:
        yield found


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (EXPIRE, "this access token has expired: make another one at http://127.0.0.1"),
        (update(access_tokens).values(is_active=False), "this access token is switched off"),
        (update(accounts).values(is_active=False), "the account dan is switched off"),
    ],
)
def test_a_token_that_was_right_once_is_refused_with_the_reason(hub, change, reason):
    token = Tool(hub, "dan").make_token("repo:read").json["token"]
    hub.execute(change)
    assert hub.knock("dan", token).json["details"].startswith(reason)
    for name, secret in (("somebody", token), ("dan", token + "x")):
        assert hub.knock(name, secret).json["details"] == "incorrect username or password"


def test_a_program_with_an_old_token_doesn_t_lock_its_owner_out(hub):
    token = Tool(hub, "dan").make_token("repo:read").json["token"]
    hub.execute(EXPIRE)
    assert {hub.knock("dan", token).status for _ in range(50)} == {401}
    noted = hub.select(select(audit_log).where(audit_log.c.action.like("%failed")))
    assert len(noted) == 1, "one line a minute"
    assert hub.knock("dan").status == 200
