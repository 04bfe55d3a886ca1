"""Copies between two hubs: one's rules, the other is a registry like any other."""

import asyncio
import io
import socket
import sys
import time
from unittest.mock import patch

import pytest
from sqlalchemy import text

from sampan.errors import Conflict
from sampan.hub.accounts.ownership import check_deletable, create_namespace
from sampan.hub.commands.copies import copy_entry
from sampan.hub.db.schema import ORGANISATION
from sampan.hub.replication import rules, runner
from sampan.hub.replication_setup import make_replication_runner
from sampan.lib.concurrency.tasks import TaskGroup
from unit.hub.running import INDEX, MANIFEST, descriptor, digest_of, index_of
from unit.hub.servers import wait_until
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub


@pytest.fixture(scope="module")
def hubs(tmp_path_factory):
    """Ours and another."""
    folder = tmp_path_factory.mktemp("hubs")
    with (
        patch.object(runner, "POLL_INTERVAL_S", 9999.0),  # the tests say when
        WholeHub(folder / "ours", "crew", admin="captain") as ours,
        WholeHub(folder / "other", "crew", admin="captain") as other,
    ):
        yield ours, other


def copy(hub, *words, name="rule", password=""):
    """Make a rule by command, do what is due, and return the rule."""
    if password:
        words = ("--user", "captain", "--password-stdin", *words)
    with patch.object(sys, "stdin", io.StringIO(password + "\n")):
        assert copy_entry(["add", "--root", str(hub.root), *words[:-2], name, *words[-2:]]) == 0
    run_due(hub)
    return read_rule(hub, name)


def read_rule(hub, name="rule"):
    return hub.read(rules.get_rule, name)


def run_due(hub):
    start_due(hub).result(60)


def start_due(hub):
    copies = make_replication_runner(hub.config, hub.database, hub.services.signer)

    async def run():
        async with TaskGroup() as tasks:
            await copies.start_due(tasks)

    return asyncio.run_coroutine_threadsafe(run(), hub.loop)


@pytest.fixture(autouse=True)
def no_rules(hubs):
    yield
    for rule in hubs[0].read(rules.list_rules):
        hubs[0].write(rules.remove, rule.name)


def get_digest(hub, name, reference):
    docker = hub.docker(name, "captain", "pull")
    answer = docker.get(f"/v2/{name}/manifests/{reference}", Accept=f"{MANIFEST}, {INDEX}")
    return digest_of(answer.body) if answer.status == 200 else None


def test_images_are_replicated_to_another_registry_with_their_signatures(hubs):
    ours, other = hubs
    image, _ = ours.push("crew/app", "v1", who="crew", layer=b"one")
    ours.push("crew/app", "dev", who="crew", layer=b"two")
    docker = ours.docker("crew/app", "crew")
    manifest = docker.get(f"/v2/crew/app/manifests/{image}")
    entry = descriptor(manifest.body, MANIFEST)
    index = docker.push_manifest(index_of() | {"manifests": [entry]}, "v2")
    cosign_tag = image.replace(":", "-") + ".sig"
    signature = docker.push_manifest(manifest.json | {"subject": entry}, cosign_tag)
    target = f"127.0.0.1:{other.port}/crew/copied-*"
    words = ("--tags", "v*", "crew/*", target)
    rule = copy(ours, *words, password=PASSWORD)
    assert (rule.state, rule.copied, rule.problem) == ("done", 2, "")
    assert get_digest(other, "crew/copied-app", "v1") == image
    assert get_digest(other, "crew/copied-app", "v2") == index
    assert get_digest(other, "crew/copied-app", "dev") is None
    assert get_digest(other, "crew/copied-app", signature) == signature
    assert get_digest(other, "crew/copied-app", cosign_tag) == signature

    ours.write(rules.schedule_now, "rule")
    run_due(ours)
    again = read_rule(ours)
    assert again.copied == 0
    assert "crew/app:v1 is the same in crew/copied-app" in again.log


def test_images_are_replicated_from_another_registry(hubs):
    ours, other = hubs
    image, _ = other.push("crew/base", "1", who="crew", layer=b"base")
    rule = copy(ours, f"http://127.0.0.1:{other.port}/crew/base", "crew/mirrored")
    assert rule.problem == ""
    assert get_digest(ours, "crew/mirrored", "1") == image
    pattern = f"127.0.0.1:{other.port}/crew/ba*"
    anonymous = copy(ours, pattern, "crew/all-*", name="anonymous")
    assert "doesn't list its repositories" in anonymous.problem
    listed = copy(ours, pattern, "crew/all-*", name="all", password=PASSWORD)
    assert (listed.problem, listed.copied) == ("", 1)
    assert get_digest(ours, "crew/all-se", "1") == image


def test_a_push_triggers_replication(hubs):
    ours, other = hubs
    target = f"127.0.0.1:{other.port}/crew/live"
    copy(ours, "--at-push", "crew/live", target, password=PASSWORD)
    image, _ = ours.push("crew/live", "1", who="crew", layer=b"live")
    run_due(ours)
    assert get_digest(other, "crew/live", "1") == image

    assert Tool(ours, "crew").patch("/v2/repositories/crew/live", name="renamed").status == 200
    image, _ = ours.push("crew/renamed", "2", who="crew", layer=b"renamed")
    run_due(ours)
    assert get_digest(other, "crew/live", "2") == image


def test_a_wrong_password_is_reported(hubs):
    ours, other = hubs
    ours.push("crew/shut", "1", who="crew")
    target = f"127.0.0.1:{other.port}/captain/shut"
    rule = copy(ours, "crew/shut", target, password="wrong")
    assert rule.state == "failed"
    assert rule.problem


def test_administrators_configure_replication_in_the_web_ui(hubs):
    ours, other = hubs
    ours.push("crew/paged", "1", who="crew")
    visitor = Visitor(ours, "captain")
    wrong = {"name": "odd", "source": "a/b", "target": "c/d"}
    assert visitor.send("/admin/copies", **wrong).status == 400
    assert "both are on this hub" in visitor.page
    target = f"127.0.0.1:{other.port}/crew/paged"
    account = {"username": "captain", "password": PASSWORD, "every": "6"}
    given = {"name": "nightly", "source": "crew/paged", "target": target}
    assert visitor.send("/admin/copies", **given, **account).status == 200
    run_due(ours)
    assert "1 tag copied" in visitor.open("/admin/copies")
    assert "every 6 h" in visitor.page
    assert "nightly" not in visitor.send("/admin/copies/change", name="nightly", do="remove")
    assert Visitor(ours, "crew").open("/admin/copies").status == 403
    assert ours.get("/admin/copies").status == 303


def test_commands_report_errors(hubs, capsys):
    root = ["--root", str(hubs[0].root)]
    assert copy_entry(["add", *root, "x", "a/b", "c/d"]) == 1
    assert "both are on this hub" in capsys.readouterr().err
    assert copy_entry(["add", *root, "--at-push", "x", "x.y/b", "c/d"]) == 1
    assert copy_entry(["add", *root, "--user", "me", "x", "x.y/b", "c/d"]) == 125
    assert copy_entry(["run", *root, "nobody"]) == 1
    assert "no such copy: nobody" in capsys.readouterr().err
    assert copy_entry(["list", *root]) == 0
    assert capsys.readouterr().out.startswith("NAME")


def test_a_replication_begun_by_a_crashed_hub_is_completed_by_the_next(hubs, monkeypatch):
    ours, other = hubs
    image, _ = other.push("crew/left", "1", who="crew", layer=b"left")
    source = f"127.0.0.1:{other.port}/crew/left"
    words = ["--root", str(ours.root), "rule", source, "crew/left"]
    assert copy_entry(["add", *words]) == 0
    assert ours.write(rules.claim_due) is not None  # and then it is killed
    assert not ours.read(rules.has_due_rule)
    monkeypatch.setattr(rules, "CLAIM_TTL_NS", 0)
    assert ours.read(rules.has_due_rule)
    monkeypatch.undo()
    ours.execute(text("UPDATE copies SET claimed_ns = 1"))
    run_due(ours)
    assert get_digest(ours, "crew/left", "1") == image
    assert not ours.read(rules.has_due_rule)
    month_ns = time.time_ns() + 30 * 86400 * 10**9  # as a clock that was ahead leaves it
    ours.execute(text("UPDATE copies SET claimed_ns = :at, due_ns = :at").bindparams(at=month_ns))
    assert ours.read(rules.has_due_rule)
    run_due(ours)
    assert not ours.read(rules.has_due_rule)


def test_a_stalled_registry_delays_no_other_replication(hubs):
    ours, other = hubs
    other.push("crew/quick", "1", who="crew")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for name, port in (("stalled", silent.getsockname()[1]), ("quick", other.port)):
            words = [name, f"http://127.0.0.1:{port}/crew/quick", f"crew/{name}"]
            assert copy_entry(["add", "--root", str(ours.root), *words]) == 0
        running = start_due(ours)
        wait_until(lambda: read_rule(ours, "quick").state == "done")
        assert read_rule(ours, "stalled").state == "copying"
        running.cancel()


@pytest.mark.parametrize(
    ("owner", "source", "target"),
    [("inward", "reg.example/app", "inward/app"), ("outward", "outward/*", "reg.example/*")],
)
def test_a_name_used_by_a_replication_is_not_freed_for_other_users(hubs, owner, source, target):
    ours, _ = hubs
    namespace_id = ours.write(create_namespace, owner, ORGANISATION)
    ours.write(
        rules.add, rules.NewReplicationRule(name="rule", source=source, target=target), "captain"
    )
    with pytest.raises(Conflict, match="the replication rule rule"):
        ours.read(check_deletable, owner, namespace_id)
    ours.write(rules.remove, "rule")
    ours.read(check_deletable, owner, namespace_id)


@pytest.mark.parametrize("signed", ["image", "platform"])
def test_signatures_that_follow_a_push_are_copied(hubs, signed):
    ours, other = hubs
    name = f"crew/signed-{signed}"
    image, _ = ours.push(name, "image", who="crew")
    docker = ours.docker(name, "crew")
    manifest = docker.get(f"/v2/{name}/manifests/{image}")
    entry = descriptor(manifest.body, MANIFEST)
    docker.push_manifest(index_of() | {"manifests": [entry]}, "platform")
    target = f"127.0.0.1:{other.port}/{name}"
    copy(ours, "--at-push", "--tags", signed, name, target, password=PASSWORD)

    cosign_tag = image.replace(":", "-") + ".sig"
    signature, _ = ours.push(name, cosign_tag, who="crew", layer=b"signature")
    run_due(ours)
    assert get_digest(other, name, cosign_tag) == signature

    referrer = docker.push_manifest(manifest.json | {"subject": entry}, "sbom")
    run_due(ours)
    assert get_digest(other, name, referrer) == referrer
