"""Sign-up policies and limits, the quota of private repositories, and private pushes by default."""

from functools import partial

import pytest

from sampan.hub.accounts.signup import SignUpPolicy, TooManySignUps
from sampan.hub.accounts.throttle import make_address_key
from sampan.hub.commands.accounts import user_entry
from unit.hub.running import Clock
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub


def test_accounts_of_one_address_are_counted_for_an_hour():
    clock = Clock()
    sign_ups = SignUpPolicy("open", per_hour=3, clock=clock)
    for _ in range(3):
        sign_ups.count("203.0.113.5")
        clock.now_s += 60
    with pytest.raises(TooManySignUps) as caught:
        sign_ups.count("203.0.113.5")
    assert caught.value.wait_s == 3600 - 180
    sign_ups.count("203.0.113.6")
    clock.now_s += caught.value.wait_s
    sign_ups.count("203.0.113.5")
    with pytest.raises(TooManySignUps):
        sign_ups.count("203.0.113.5")


def test_a_network_of_ipv6_is_one_address():
    assert make_address_key("2001:db8:1:2::5") == make_address_key("2001:db8:1:2:ffff::9")
    assert make_address_key("2001:db8:1:2::5") != make_address_key("2001:db8:1:3::5")
    assert make_address_key("::ffff:203.0.113.5") == make_address_key("203.0.113.5")
    assert make_address_key("fe80::1%eth0") == make_address_key("fe80::2")
    assert make_address_key("") == ""


def test_a_form_sent_too_often_is_rate_limited(tmp_path):
    with WholeHub(tmp_path, sign_ups_per_hour=2) as hub:
        for name in ("carol", "dave"):
            visitor = Visitor(hub)
            assert visitor.submit("/signup", name=name, password="short").status == 400
            assert visitor.send("/signup", name=name, password=PASSWORD).status == 200
        visitor = Visitor(hub)
        refused = visitor.submit("/signup", name="erin", password=PASSWORD)
        assert refused.status == 429
        assert int(refused.headers["Retry-After"]) > 3000
        assert hub.get("/v2/users/erin").status == 404


def test_an_administrator_switches_new_accounts_on(tmp_path):
    with WholeHub(tmp_path, sign_up="approval") as hub:
        captain = Visitor(hub)
        captain.submit("/signup", name="captain", password=PASSWORD)
        assert captain.open("/admin/users").status == 200, "the first account needs no approval"
        mate = Visitor(hub)
        mate.submit("/signup", name="mate", password=PASSWORD)
        assert "after an administrator approves it" in mate.page
        assert "sampan_session" not in mate.cookies
        assert hub.knock("mate").status == 401
        captain.send("/admin/users/mate", action="on")
        assert "sampan_session" in Visitor(hub, "mate").cookies


@pytest.fixture
def small(tmp_path):
    plan = {"private_repositories_per_account": 1, "account_quota": 5_000_000}
    with WholeHub(tmp_path, "alice", **plan) as hub:
        yield hub


def test_one_private_repository_on_the_plan(small):
    alice = Tool(small, "alice")
    visitor = Visitor(small, "alice")
    path = "/v2/repositories/alice/"
    make = partial(alice.post, "/v2/repositories")
    limit = "t most one private repository"
    assert make(name="one", is_private=True).status == 201
    assert make(name="two", is_private=True).says(403, limit)
    assert make(name="open").status == 201
    for tail in ("open", "open/privacy"):
        assert alice.patch(path + tail, is_private=True).status == 403
    assert alice.get(path + "open").json["is_private"] is False
    assert alice.patch(path + "one", is_private=True, description="x").status == 200
    assert visitor.send("/r/alice/open/visibility", visibility="private").says(409, limit)
    assert visitor.submit("/new", name="three", visibility="private").status == 400
    assert alice.patch(path + "one/privacy", is_private=False).status == 200
    assert alice.patch(path + "open/privacy", is_private=True).status == 200


def test_a_push_never_falls_back_to_creating_a_public_repository(small):
    Visitor(small, "alice").submit("/settings", visibility="private")
    small.push("alice/one", "1", who="alice")
    answer = small.docker("alice/two", "alice").begin()
    assert (answer.status, answer.code) == (403, "DENIED")
    assert "private" in answer.json["errors"][0]["message"]
    assert Tool(small, "alice").get("/v2/repositories/alice/two").status == 404


def test_the_account_page_shows_the_usage(small, tmp_path, capsys):
    small.push("alice/app", "1", who="alice", layer=b"x" * 2_000_000)
    visitor = Visitor(small, "alice")
    assert "2.0 MB of 5.0 MB" in visitor.open("/settings")
    assert "0 of 1" in visitor.page
    assert user_entry(["quota", "--root", str(tmp_path), "alice", "1m"]) == 0
    assert capsys.readouterr().out == "alice\n"
    assert "2.0 MB of 1.0 MB" in visitor.open("/settings")
    for name in ("alice/app", "alice/another"):
        answer = small.docker(name, "alice").begin()
        assert (answer.status, answer.code) == (403, "DENIED")
    assert small.get("/v2/repositories/alice/another").status == 404, "not begun either"


def is_public(hub, name):
    hub.push(name, "1", who="alice")
    return Visitor(hub).open(f"/r/{name}").status == 200


def test_a_new_hub_is_private_until_an_owner_chooses_public(tmp_path):
    with WholeHub(tmp_path, admin="alice", public_by_default=False) as hub:
        alice = Visitor(hub, "alice")
        alice.submit("/organisations/new", name="crew")
        assert not any(is_public(hub, f"{owner}/app") for owner in ("alice", "crew", "library"))
        alice.submit("/settings", visibility="public")
        assert is_public(hub, "alice/open")
        assert not is_public(hub, "crew/other")


def test_the_flag_for_public_pushes_is_remembered(tmp_path):
    with WholeHub(tmp_path, public_by_default=True):
        pass
    with WholeHub(tmp_path, admin="alice", public_by_default=False) as hub:
        assert is_public(hub, "alice/app")
        assert is_public(hub, "library/app")
