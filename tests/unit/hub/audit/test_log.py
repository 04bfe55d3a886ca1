"""The audit log with addresses and access tokens: by API, on pages, as JSON lines."""

import json

from sampan.hub.accounts import users
from sampan.hub.commands.audit import audit_entry
from unit.hub.whole import PASSWORD, Tool, Visitor, basic


def lines(hub, capsys, *words):
    assert audit_entry(["--root", hub.services.root_path, *words]) == 0
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


def test_a_push_by_token_and_its_removal(harbour, alice):
    made = alice.make_token("repo:write", "CI of the shop").json
    digest, _ = harbour.push("alice/shop", "v1", who="alice")
    harbour.docker("alice/shop", "alice", secret=made["token"]).push_image("v2")
    alice.delete("/v2/repositories/alice/shop/tags/v1")
    logs = alice.get("/v2/auditlogs/alice?name=shop").json["logs"]
    assert [log["action"] for log in logs] == ["repo.tag.delete", *2 * ["repo.tag.push"]]
    pushed = logs[1]
    assert (pushed["actor"], pushed["name"]) == ("alice", "alice/shop")
    sender = {"address": "127.0.0.1", "token": "CI of the shop"}
    assert pushed["data"] == {"tag": "v2", "digest": digest, **sender}
    assert pushed["action_description"] == "pushed the tag v2 to alice/shop"
    page = alice.get("/v2/auditlogs/alice?action=repo.tag.delete&page_size=1").json["logs"]
    assert len(page) == 1
    assert alice.get("/v2/auditlogs/alice?from=2999-01-01T00:00:00Z").json == {"logs": []}
    assert alice.get("/v2/auditlogs/alice?from=soon").status == 400


def test_actions_are_listed_and_unauthorized_users_see_nothing(harbour, alice, eve):
    actions = alice.get("/v2/auditlogs/alice/actions").json["actions"]
    pushed = {"name": "tag.push", "label": "Tag pushed", "description": "Tag pushed events"}
    assert pushed in actions["repo"]["actions"]
    for path in ("/v2/auditlogs/alice", "/v2/auditlogs/yard", "/v2/auditlogs/alice/actions"):
        assert eve.get(path).status == 403
        assert Tool(harbour).get(path).status == 401


def test_sign_ins_and_failed_ones(harbour, capsys):
    visitor = Visitor(harbour)
    visitor.submit("/login", name="bob", password="wrong-one")
    visitor.send("/login", name="bob", password=PASSWORD)
    docker = harbour.get("/token?service=sampan-hub", Authorization=basic("bob"))
    assert docker.status == 200
    harbour.token("repository:bob/x:pull", who="bob")  # a pull is no login
    entries = lines(harbour, capsys, "--since", "1h", "bob")[-3:]
    seen = [(entry["action"], entry["actor"]) for entry in entries]
    assert seen == [("user.login.failed", ""), ("user.login", "bob"), ("user.login", "bob")]
    assert {entry["address"] for entry in entries} == {"127.0.0.1"}
    assert lines(harbour, capsys, "--action", "repo.rename") == []


def test_settings_are_logged_and_secrets_are_not(harbour, alice, capsys):
    alice.post("/v2/repositories/", namespace="alice", name="kept", is_private=True)
    alice.patch("/v2/repositories/alice/kept", is_private=False, description="new")
    alice.put("/v2/orgs/yard/members/bob", role="editor")
    alice.post("/v2/orgs/yard/groups", name="deck")
    token = alice.make_token("repo:read").json
    alice.delete(f"/v2/access-tokens/{token['uuid']}")
    alice.delete("/v2/repositories/alice/kept")
    entries = lines(harbour, capsys, "--actor", "alice")
    assert {
        *("repo.create", "repo.edit", "repo.change_privacy", "repo.delete", "org.member.role"),
        *("org.team.create", "token.create", "token.delete"),
    } <= {entry["action"] for entry in entries}
    assert token["token"] not in json.dumps(entries)


def test_the_audit_log_is_shown_in_the_web_ui(harbour):
    root = Visitor(harbour, "root-admin")
    assert "signed in" in root.open("/admin/audit?action=user.login&actor=root-admin")
    assert "127.0.0.1" in root.page
    answer = root.open("/admin/audit.jsonl?actor=root-admin")
    assert {json.loads(line)["actor"] for line in answer.body.splitlines()} == {"root-admin"}
    alice = Visitor(harbour, "alice")
    assert alice.open("/admin/audit").status == 403
    assert alice.open("/admin/audit.jsonl").status == 403
    assert alice.open("/u/alice/activity").status == 200
    assert alice.open("/u/yard/activity").status == 200
    assert Visitor(harbour, "eve").open("/u/yard/activity").status == 403


def test_the_new_owner_of_a_name_does_not_see_earlier_entries(harbour):
    harbour.user("shared")
    Tool(harbour, "shared")
    harbour.write(users.remove, "shared")
    harbour.user("shared")
    logs = Tool(harbour, "shared").get("/v2/auditlogs/shared").json["logs"]
    assert [log["action"] for log in logs] == ["user.login", "user.create"]
    assert "removed the account" not in Visitor(harbour, "shared").open("/u/shared/activity")
    assert "removed the account" in Visitor(harbour, "root-admin").open("/admin/audit?name=shared")
