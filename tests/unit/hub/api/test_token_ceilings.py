"""An access token gives no other one more than it has itself, and one that reads writes nothing."""

from datetime import UTC, datetime, timedelta

import pytest

from unit.hub.whole import Tool, basic

TOKENS = "/v2/access-tokens"


def _in_days(days):
    return (datetime.now(UTC) + timedelta(days=days)).isoformat()


@pytest.fixture
def short(harbour, alice):
    """A program with a token for everything, which ends tomorrow, and that token."""
    made = alice.make_token("repo:admin", "short", expires_at=_in_days(1)).json
    return Tool(harbour, "alice", made["token"]), made


def test_an_expiring_token_cannot_create_a_longer_lived_token(short):
    tool, own = short
    for wanted in (2, 400):
        refused = tool.make_token("repo:read", expires_at=_in_days(wanted))
        assert refused.status == 403
        assert "later expiration" in refused.json["detail"]
    sooner = tool.make_token("repo:admin", expires_at=_in_days(0.5))
    assert sooner.status == 201
    for made in (tool.make_token("repo:admin"), tool.post("/v2/api_tokens", description="x")):
        assert made.status == 201
        assert made.json["expires_at"] == own["expires_at"], "without an end: the maker's"


def test_the_expiry_limit_also_applies_to_basic_auth_and_derived_tokens(harbour, alice, short):
    tool, own = short
    child = tool.make_token("repo:admin", "c").json["token"]
    body = b'{"token_label": "x", "scopes": ["repo:admin"]}'
    for secret in (own["token"], child):
        answer = harbour.post(TOKENS, body, Authorization=basic("alice", secret))
        assert answer.json["expires_at"] == own["expires_at"]


def test_an_expiring_token_cannot_enable_a_longer_lived_token(alice, short):
    tool, _ = short
    lasting = alice.make_token("repo:read", "old").json["uuid"]
    path = f"{TOKENS}/{lasting}"
    assert tool.patch(path, is_active=False).status == 200
    assert tool.patch(path, is_active=True).status == 403
    assert alice.get(path).json["is_active"] is False
    assert tool.patch(path, token_label="renamed").status == 200
    assert alice.patch(path, is_active=True).json["is_active"] is True


def _line(harbour, alice):
    """A token, one that it made, and one that this made: their ids, values, and the last's tool."""
    maker = alice
    made = []
    for label in ("first", "second", "third"):
        made.append(maker.make_token("repo:admin", label).json)
        maker = Tool(harbour, "alice", made[-1]["token"])
    return [token["uuid"] for token in made], [token["token"] for token in made], maker


def test_derived_tokens_are_revoked_with_their_parent(harbour, alice):
    ids, secrets, last = _line(harbour, alice)
    assert [harbour.knock("alice", secret, "/v2/").status for secret in secrets] == [200, 200, 200]
    assert alice.delete(f"{TOKENS}/{ids[0]}").status == 204
    assert [harbour.knock("alice", secret, "/v2/").status for secret in secrets] == [401, 401, 401]
    assert last.get(TOKENS).status == 401, "nor what was signed for it"
    assert alice.get(f"{TOKENS}/{ids[2]}").status == 404


def test_derived_tokens_are_disabled_with_their_parent(harbour, alice):
    ids, _, last = _line(harbour, alice)

    def switch(on):
        assert alice.patch(f"{TOKENS}/{ids[1]}", is_active=on).status == 200
        return [alice.get(f"{TOKENS}/{token_id}").json["is_active"] for token_id in ids]

    assert switch(on=False) == [True, False, False]
    assert last.get(TOKENS).status == 401
    assert switch(on=True) == [True, True, False], "one by one"


@pytest.mark.parametrize("scope", ["repo:public_read", "repo:read"])
def test_a_read_only_token_cannot_star_a_repository(harbour, alice, scope):
    harbour.push("bob/lighthouse", "latest", who="bob")
    secret = alice.make_token(scope, "r").json["token"]
    reader = Tool(harbour, "alice", secret)
    stars = "/v2/repositories/bob/lighthouse/stars"
    assert reader.post(stars).status == 403
    assert alice.get("/v2/repositories/bob/lighthouse").json["star_count"] == 0
    assert alice.post(stars).status == 204
    assert reader.delete(stars).status == 403
    assert alice.get("/v2/repositories/bob/lighthouse").json["star_count"] == 1
    assert alice.delete(stars).status == 204
