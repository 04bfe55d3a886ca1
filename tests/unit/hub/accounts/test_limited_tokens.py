"""Tokens for some repositories, and those of an organisation, which outlive their maker."""

import pytest

from sampan.hub.accounts import users
from sampan.hub.accounts.limits import find_scope, make_limits
from sampan.hub.accounts.names import InvalidField
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.commands.accounts import organisation_entry
from unit.hub.whole import Tool, Visitor, basic, resource


@pytest.fixture(scope="module")
def yard(harbour, alice):
    """Private repositories of the organisation and of alice."""
    for namespace, name in (("yard", "boat"), ("yard", "oar"), ("alice", "diary")):
        alice.post("/v2/repositories/", namespace=namespace, name=name, is_private=True)
        harbour.push(f"{namespace}/{name}", "1", who="alice")
    return alice


def may(hub, who, secret, path):
    """Return the actions that a registry token gets."""
    docker = hub.docker(path, who, "pull,push,delete", secret)
    tags = f"/v2/{path}/manifests"
    tried = {"pull": docker.get(f"{tags}/1"), "push": docker.begin()}
    tried["delete"] = docker.delete(f"{tags}/none")
    return " ".join(action for action, answer in tried.items() if answer.status != 401)


def test_an_organisation_token_outlives_its_creator(harbour, yard):
    harbour.user("leaver")
    yard.put("/v2/orgs/yard/members/leaver", role="owner")
    given = [resource("yard/boat", "pull", "push"), resource("yard/o*", "pull")]
    made = Tool(harbour, "leaver").post("/v2/orgs/yard/access-tokens", label="CI", resources=given)
    assert (made.status, made.json["created_by"]) == (201, "leaver")
    secret = made.json["token"]
    yard.delete("/v2/orgs/yard/members/leaver")
    harbour.write(users.remove, "leaver")
    assert may(harbour, "yard", secret, "yard/boat") == "pull push"
    assert may(harbour, "yard", secret, "yard/oar") == "pull"
    assert may(harbour, "yard", secret, "yard/other") == ""
    assert may(harbour, "yard", secret, "alice/diary") == ""
    harbour.push("yard/boat", "2", who="alice")
    machine = Tool(harbour, "yard", secret)
    listed = machine.get("/v2/repositories/yard/?page_size=50").json["results"]
    assert {"boat", "oar"} <= {token["name"] for token in listed}
    assert machine.post("/v2/repositories/yard/boat/stars").status == 403
    assert machine.get("/v2/access-tokens").status == 403
    assert machine.get("/v2/orgs/yard/members").status in {403, 404}
    assert machine.delete("/v2/repositories/yard/boat").status == 403
    assert harbour.get("/v2/_catalog", Authorization=basic("yard", secret)).status == 200
    place = f"/v2/orgs/yard/access-tokens/{made.json['id']}"
    assert yard.patch(place, is_active=False).json["is_active"] is False
    assert harbour.get("/v2/", Authorization=basic("yard", secret)).status == 401
    assert machine.get("/v2/repositories/yard/boat").status == 401
    assert yard.delete(place).status == 204
    assert yard.get(place).status == 404


def test_only_owners_create_organisation_tokens_and_only_for_its_repositories(harbour, yard):
    wanted = {"label": "x", "resources": [resource("yard/*", "pull")]}
    for name in ("edith", "max", "eve"):
        refused = Tool(harbour, name).post("/v2/orgs/yard/access-tokens", **wanted)
        assert refused.status in {403, 404}
    for bad in (
        [],
        [resource("alice/diary", "pull")],
        [resource("yard/boat", "delete")],
        [resource("yard/boat")],
        [{**resource("yard/boat", "pull"), "type": "TYPE_ORG"}],
    ):
        refused = yard.post("/v2/orgs/yard/access-tokens", label="x", resources=bad)
        assert refused.status == 400, bad


def test_a_personal_token_for_one_repository(harbour, yard):
    made = yard.make_token("repo:write", repositories=["alice/diary"]).json
    assert made["repositories"] == ["alice/diary"]
    assert may(harbour, "alice", made["token"], "alice/diary") == "pull push"
    assert may(harbour, "alice", made["token"], "yard/boat") == ""
    tool = Tool(harbour, "alice", made["token"])
    assert tool.get("/v2/repositories/alice/diary").status == 200
    assert tool.get("/v2/repositories/yard/boat").status == 404
    assert tool.get("/v2/repositories/yard/").json["count"] == 0
    assert tool.post("/v2/repositories/", namespace="alice", name="new").status == 403
    catalog = harbour.list_catalog("alice", made["token"])
    assert "alice/diary" in catalog
    assert "yard/boat" not in catalog
    assert yard.make_token("repo:admin", repositories=["alice/diary"]).status == 400


def test_tokens_are_managed_in_the_web_ui_and_the_cli(harbour, yard, capsys):
    alice = Visitor(harbour, "alice")
    reading = {"scope": "repo:read", "life": "30"}
    assert "smp_oat_" in alice.submit(
        "/u/yard/tokens", label="Server", repositories="boat", **reading
    )
    assert "yard/boat" in alice.page
    assert alice.send("/u/yard/tokens", label="", life="30").status == 400
    assert Visitor(harbour, "edith").open("/u/yard/tokens").status == 403
    assert "alice/*" in alice.submit(
        "/settings/tokens", label="y", repositories="alice/*", **reading
    )
    root = ["--root", harbour.services.root_path]
    assert organisation_entry(["token", *root, "--push", "--repository", "oar", "yard", "CI"]) == 0
    secret = capsys.readouterr().out.strip()
    assert may(harbour, "yard", secret, "yard/oar") == "pull push"


@pytest.mark.parametrize("name", ["yard/oar", "yard/o*"])
def test_the_command_takes_a_repository_s_whole_name(harbour, yard, capsys, name):
    root = ["--root", harbour.services.root_path]
    assert organisation_entry(["token", *root, "--repository", name, "yard", "server"]) == 0
    secret = capsys.readouterr().out.strip()
    assert may(harbour, "yard", secret, "yard/oar") == "pull"
    assert may(harbour, "yard", secret, "yard/boat") == ""


def test_paths():
    limits = make_limits(["yard/*"], TokenScope.READ) + make_limits(
        ["yard/app-*"], TokenScope.WRITE
    )
    assert find_scope(limits, "yard/x/y") is TokenScope.READ
    assert find_scope(limits, "yard/app-1") is TokenScope.WRITE
    assert find_scope(limits, "yard2/app-1") is TokenScope.PUBLIC_READ
    for bad in ("yard", "*/app", "yard/****", "Yard/x", "yard/'"):
        with pytest.raises(InvalidField):
            make_limits([bad], TokenScope.READ)
