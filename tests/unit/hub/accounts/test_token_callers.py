"""Why an access token opens nothing any more: told to whoever has it."""

import pytest
from sqlalchemy import select, update

from sampan.hub.accounts import users
from sampan.hub.accounts.schema import access_tokens
from sampan.hub.db.schema import audit_log
from unit.hub.whole import PASSWORD, Tool, WholeHub, basic


@pytest.fixture
def hub(tmp_path):
    with WholeHub(tmp_path, "dan") as found:
        yield found


def _end(**values):
    return lambda c: c.execute(update(access_tokens).values(**values))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (_end(expires_ns=5), "this access token has expired: make another one at http://127.0.0.1"),
        (_end(is_active=False), "this access token is switched off"),
        (
            lambda c: users.set_flags(c, users.get(c, "dan").id, is_active=False),
            "the account dan is switched off",
        ),
    ],
)
def test_a_token_that_was_right_once_is_refused_with_the_reason(hub, change, reason):
    made = Tool(hub, "dan").call("POST", "/v2/access-tokens", token_label="x", scopes=["repo:read"])
    token = made.json["token"]
    hub.database.write_now(change)

    def knock(name: str, secret: str) -> str:
        return hub.call("GET", "/token", Authorization=basic(name, secret)).json["details"]

    assert knock("dan", token).startswith(reason)
    assert knock("somebody", token) == "incorrect username or password"
    assert knock("dan", token + "x") == "incorrect username or password"


def test_a_program_with_an_old_token_doesn_t_lock_its_owner_out(hub):
    made = Tool(hub, "dan").call("POST", "/v2/access-tokens", token_label="x", scopes=["repo:read"])
    header = basic("dan", made.json["token"])
    hub.database.write_now(_end(expires_ns=5))
    assert {hub.call("GET", "/token", Authorization=header).status for _ in range(50)} == {401}
    noted = hub.database.read_now(
        lambda c: c.execute(select(audit_log.c.action).where(audit_log.c.action.like("%failed")))
    )
    assert len(noted.all()) == 1, "one line a minute"
    assert hub.call("GET", "/token", Authorization=basic("dan", PASSWORD)).status == 200
