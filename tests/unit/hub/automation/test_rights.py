"""Automation acts with the rights that an account has at that moment, not once had."""

import pytest

from sampan.hub.accounts import users
from sampan.hub.accounts.permissions import Role
from sampan.hub.accounts.scopes import Grant
from unit.hub.automation.local_git import tell
from unit.hub.whole import Tool, Visitor, WholeHub

BASE = "/v2/repositories/alice/app"
SOURCE = "https://git.example.org/a.git"


@pytest.fixture
def yard(tmp_path):
    """bob administers alice's private repository, and links his source to it."""
    with WholeHub(tmp_path, "alice bob", private_by_default=True) as hub:
        hub.push("alice/app", "1.0", who="alice")
        let(hub, Role.ADMIN)
        hub.source = Tool(hub, "bob").put(f"{BASE}/autobuild", source_url=SOURCE).json
        yield hub


def let(hub, role):
    hub.share("alice/app", "bob", role)


WAYS = {
    "collaborator no more": lambda hub: let(hub, None),
    "may only push": lambda hub: let(hub, Role.WRITE),
    "switched off": lambda hub: hub.write(users.set_flags, hub.account("bob").id, is_active=False),
    "removed": lambda hub: hub.write(users.remove, "bob"),
}


@pytest.mark.parametrize("way", WAYS)
def test_the_source_of_a_user_who_lost_permission_is_not_built(yard, way):
    assert tell(yard).status == 202
    WAYS[way](yard)
    assert tell(yard).status == 403
    alice = Tool(yard, "alice")
    assert alice.get(f"{BASE}/builds").json["count"] == 1
    refused = alice.post(f"{BASE}/builds", source_name="main")
    assert refused.status == 400
    assert "bob linked the source and may no longer change alice/app" in refused.json["message"]
    # until somebody who may takes it over
    visitor = Visitor(yard, "alice")
    assert "bob linked the source" in visitor.open("/r/alice/app/builds")
    assert visitor.send("/r/alice/app/builds/source", url=SOURCE).status == 200
    assert tell(yard).status == 202


def test_resubmitting_the_same_url_does_not_take_a_source_from_an_authorized_user(yard):
    Tool(yard, "alice").put(f"{BASE}/autobuild", source_url=SOURCE, envvars={"A": "1"})
    let(yard, None)
    assert tell(yard).status == 403, "it still was bob's"


def test_a_token_for_a_long_push_is_revoked_with_the_permission(yard):
    def put(life_s):
        grant = Grant("repository", "alice/app", ("pull", "push"))
        token = yard.services.signer.sign_registry_token("bob", "sampan-hub", [grant], ttl_s=life_s)
        return yard.post("/v2/alice/app/blobs/uploads/", Authorization=f"Bearer {token}").status

    assert put(1800) == 202
    let(yard, Role.READ)
    assert put(1800) == 403
    let(yard, None)
    assert put(1800) == 404
