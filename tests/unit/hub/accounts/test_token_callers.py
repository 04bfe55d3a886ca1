"""Why an access token opens nothing any more: told to whoever has it."""

import pytest
from sqlalchemy import delete, select, update

from sampan.hub.accounts import users
from sampan.hub.accounts.schema import access_tokens, accounts
from sampan.hub.db.schema import audit_log
from unit.hub.whole import Tool

EXPIRE = update(access_tokens).values(expires_ns=5)


@pytest.fixture
def token(harbour):
    harbour.user("dan")
    yield Tool(harbour, "dan").make_token("repo:read").json["token"]
    harbour.write(users.remove, "dan")


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (EXPIRE, "this access token has expired: create a new one at http://127.0.0.1"),
        (update(access_tokens).values(is_active=False), "this access token is disabled"),
        (update(accounts).values(is_active=False), "the account dan is disabled"),
    ],
)
def test_a_previously_valid_token_is_refused_with_the_reason(harbour, token, change, reason):
    harbour.execute(change)
    assert harbour.knock("dan", token).json["details"].startswith(reason)
    for name, secret in (("somebody", token), ("dan", token + "x")):
        assert harbour.knock(name, secret).json["details"] == "incorrect username or password"


def test_a_program_with_an_old_token_doesn_t_lock_its_owner_out(harbour, token):
    harbour.execute(delete(audit_log))
    harbour.execute(EXPIRE)
    assert {harbour.knock("dan", token).status for _ in range(50)} == {401}
    noted = harbour.select(select(audit_log).where(audit_log.c.action.like("%failed")))
    assert len(noted) == 1, "one line a minute"
    assert harbour.knock("dan").status == 200
