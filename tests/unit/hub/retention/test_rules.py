"""Rules by the API, on pages, by command line, and as docker meets them."""

import html
import re
from functools import partial

import pytest

from sampan.hub.accounts.quota_settings import DefaultQuotas
from sampan.hub.commands.tag_rules import rules_entry
from sampan.hub.retention import rules
from sampan.hub.retention.enforcement import RetentionEnforcer
from sampan.hub.v2.repositories import find_id
from unit.hub.running import index_of
from unit.hub.whole import Tool, Visitor


def names(tool, path):
    listed = tool.get(f"/v2/repositories/{path}/tags?page_size=100&ordering=name")
    return [tag["name"] for tag in listed.json["results"]]


def test_immutable_tags_as_docker_hub_has_them(harbour, alice):
    path = "/v2/namespaces/alice/repositories/firm"
    for tag in ("v1", "dev"):
        harbour.push("alice/firm", tag, who="alice")
    rules = {"immutable_tags": True, "immutable_tags_rules": ["v.*"]}
    assert Tool(harbour, "eve").patch(path + "/immutabletags", **rules).status == 403
    changed = alice.patch(path + "/immutabletags", **rules)
    assert changed.json["immutable_tags_settings"] == {"enabled": True, "rules": ["v.*"]}
    assert alice.post(path + "/immutabletags/verify", regex="v.*").json == {"tags": ["v1"]}
    harbour.push("alice/firm", "v1", who="alice")  # the same image
    harbour.push("alice/firm", "dev", who="alice", layer=b"new")
    with pytest.raises(AssertionError, match="the tag v1 is immutable"):
        harbour.push("alice/firm", "v1", who="alice", layer=b"new")
    docker = harbour.docker("alice/firm", "alice", "delete,pull")
    digest = docker.head("/v2/alice/firm/manifests/v1").headers["Docker-Content-Digest"]
    for reference in ("v1", digest):
        assert docker.delete(f"/v2/alice/firm/manifests/{reference}").status == 403
    assert alice.delete("/v2/repositories/alice/firm/tags/v1").status == 403
    off = alice.patch("/v2/repositories/alice/firm", immutable_tags_settings={"enabled": False})
    assert off.json["immutable_tags_settings"] == {"enabled": False, "rules": []}
    assert alice.delete("/v2/repositories/alice/firm/tags/v1").status == 204
    bad = {"immutable_tags": True, "immutable_tags_rules": ["("]}
    assert alice.patch(path + "/immutabletags", **bad).status == 400


def test_retention_is_previewed_and_applied(harbour, alice):
    for number in range(4):
        harbour.push("alice/many", f"v{number}", who="alice", layer=bytes([number]))
    place = "/v2/namespaces/alice/repositories/many/retention"
    seen = alice.post(place + "/preview", newest=2, keep=["v0"]).json
    assert seen["removed"] == ["v1"]
    assert {"name": "v0", "kept_by": "its name"} in seen["kept"]
    assert alice.put(place, keep=["v0"]).status == 400
    assert alice.put("/v2/namespaces/alice/retention", newest=3).status == 200
    assert alice.get(place).json == {"retention": {"newest": 3}, "is_inherited": True}
    assert alice.put(place, newest=2, keep=["v0"]).status == 200
    tidier = RetentionEnforcer(harbour.database, DefaultQuotas())
    assert tidier.apply("alice/many") == {"alice/many": ["v1"]}
    assert names(alice, "alice/many") == ["v0", "v2", "v3"]
    for path in (place, "/v2/namespaces/alice/retention"):
        assert alice.delete(path).status == 204
    assert tidier.apply("alice") == {}
    for method in ("GET", "PUT"):
        refused = Tool(harbour, "eve").call(method, "/v2/namespaces/alice/retention")
        assert refused.status == 403


def test_library_has_a_rule_before_its_first_push(harbour):
    root = Tool(harbour, "root-admin")
    assert root.put("/v2/namespaces/library/retention", newest=1).status == 200
    for number in range(2):
        harbour.push("fresh", f"v{number}", who="root-admin", layer=bytes([number]))
    assert RetentionEnforcer(harbour.database, DefaultQuotas()).apply("library") == {
        "library/fresh": ["v0"]
    }
    assert root.delete("/v2/namespaces/library/retention").status == 204
    assert root.put("/v2/namespaces/nowhere/retention", newest=1).status == 403


def rules_of(hub):
    return hub.read(rules.read_immutable, hub.read(find_id, "alice/paged"))


def test_rules_are_managed_in_the_web_ui_without_javascript(harbour):
    visitor = Visitor(harbour, "alice")
    for number in range(3):
        harbour.push("alice/paged", f"v{number}", who="alice", layer=bytes([number]))
    retain = partial(visitor.send, "/r/alice/paged/rules/retention", action="save")
    protect = partial(visitor.send, "/r/alice/paged/rules/immutable")
    assert "2 of 3 tags would be removed" in retain(newest="1", action="preview")
    assert 'value="1"' in visitor.page, "what was typed stays"
    assert retain(newest="x").status == 400
    assert "2 of 3 tags would be removed" in retain(newest="1"), (
        "no rule takes effect before it was seen"
    )
    assert "Remove this rule" not in visitor.page
    seen = html.unescape(re.search('name="seen" value="([^"]+)"', visitor.page)[1])
    assert "1 of 3 tags would be removed" in retain(newest="2", seen=seen), "another one was"
    assert "Remove this rule" in retain(newest="1", seen=seen)
    assert "3 of the existing tags match" in protect(immutable="v* w*")
    assert rules_of(harbour) == ()
    protect(immutable="v* w*", seen="v* w*")
    assert rules_of(harbour) == ("v*", "w*")
    assert "No existing tag matches" in protect(immutable="nothing")
    assert protect(immutable="(").status == 400
    retain(action="remove")
    assert "alice/paged" in visitor.submit("/u/alice/rules", newest="1", action="preview")
    assert Visitor(harbour, "eve").open("/u/alice/rules").status == 403
    assert Visitor(harbour, "alice").open("/u/yard/rules").status == 200


def test_garbage_collection_applies_rules(harbour, alice):
    harbour.push("alice/swept", "1", who="alice")
    harbour.push("alice/swept", "2", who="alice", layer=b"2")
    alice.put("/v2/namespaces/alice/repositories/swept/retention", newest=1)
    root = Visitor(harbour, "root-admin")
    root.send("/admin/collect")
    assert names(alice, "alice/swept") == ["2"]


def test_rules_are_managed_through_the_cli(harbour, capsys):
    harbour.push("bob/app", "1", who="bob")
    harbour.push("bob/app", "2", who="bob", layer=b"2")
    root = ["--root", harbour.services.root_path]
    assert rules_entry(["retention", *root, "--newest", "1", "bob"]) == 0
    assert "garbage collection removes: 1 " in capsys.readouterr().err
    assert rules_entry(["immutable", *root, "--tags", "2", "bob/app"]) == 0
    assert rules_entry(["apply", *root, "--dry-run", "bob"]) == 0
    assert capsys.readouterr().out.endswith("bob/app:1\n")
    assert rules_entry(["list", *root]) == 0
    assert 'bob\t{"newest":1}\t\n' in capsys.readouterr().out
    assert rules_entry(["immutable", *root, "--none", "bob/none"]) == 1
    assert rules_entry(["immutable", *root, "bob/app"]) == 125
    assert rules_entry(["retention", *root, "--none", "bob"]) == 0


def test_an_immutable_tag_keeps_the_images_of_its_index(harbour, alice):
    docker = harbour.docker("alice/both", "alice", "pull,push,delete")
    digest = docker.push_image("v1-arm64")
    docker.push_manifest(index_of(digest), "v1")
    rules = {"immutable_tags": True, "immutable_tags_rules": ["v1"]}
    alice.patch("/v2/namespaces/alice/repositories/both/immutabletags", **rules)
    place = f"/v2/alice/both/manifests/{digest}"
    assert docker.delete(place).status == 403
    alice.delete("/v2/repositories/alice/both/tags/v1-arm64")
    assert docker.get(place).status == 200
