"""The registry on PostgreSQL: the same answers, gc beside pushes, a restarted server."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from sampan.hub.accounts.quota_settings import DefaultQuotas
from sampan.hub.audit import entries
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.migrations import migrate
from sampan.hub.retention import enforcement, rules
from sampan.hub.retention.retention import RetentionRule
from sampan.hub.tables import SCHEMA_PARTS
from sampan.lib.concurrency.workers import Workers
from unit.hub.running import LEASE_S, RunningRegistry, digest_of


@pytest.fixture
def hub(postgresql, tmp_path):
    with RunningRegistry(tmp_path, database_url=postgresql.make_database()) as running:
        yield running


@pytest.fixture
def command(hub):
    """The database as a command beside the hub has it."""
    with closing(HubDatabase(hub.config.database, Workers())) as database:
        yield database


def test_push_and_pull(hub):
    migrate(hub.database, SCHEMA_PARTS)  # a second time, which changes nothing
    digest = hub.push_image("v1", b"layer")
    assert hub.push_image("v1", b"layer") == digest
    assert hub.get("/v2/team/app/manifests/v1").headers["Docker-Content-Digest"] == digest
    assert hub.get(f"/v2/team/app/blobs/{digest_of(b'layer')}").body == b"layer"
    assert hub.mount(digest_of(b"layer"), "team/b").status == 201
    subject = {"mediaType": "x", "digest": digest, "size": 1}
    hub.push_image("", b"signature", subject=subject)
    assert len(hub.get(f"/v2/team/app/referrers/{digest}").json["manifests"]) == 1
    assert hub.delete(f"/v2/team/app/manifests/{digest}").status == 202


def test_lists_are_sorted_bytewise_on_postgresql(hub):
    for name in ("a-b/x", "a/x", "a/X".lower() + "y", "b/x"):
        for tag in ("b", "B", "a", "a-1"):
            hub.push_image(tag, name=name)
    assert hub.get("/v2/a/x/tags/list?n=3").json["tags"] == ["B", "a", "a-1"]
    assert hub.get("/v2/a/x/tags/list?n=3&last=a-1").json["tags"] == ["b"]
    assert hub.get("/v2/_catalog").json["repositories"] == ["a-b/x", "a/x", "a/xy", "b/x"]


def test_a_tag_pushed_while_its_retention_rule_runs_is_retained(hub, command, monkeypatch):
    """The rule is run by `sampan hub rules apply`, beside the hub."""
    hub.push_image("new", b"1")
    hub.push_image("old", b"2")
    hub.push_image("new", b"3")
    push = threading.Thread(target=hub.push_image, args=("old", b"4"))
    look = enforcement.preview

    def look_slowly(*arguments):
        result = look(*arguments)
        if not push.ident:
            push.start()
            push.join(0.5)
        return result

    monkeypatch.setattr(enforcement, "preview", look_slowly)
    hub.write(rules.set_namespace_retention, "team", RetentionRule(newest=1))
    enforcement.RetentionEnforcer(command, DefaultQuotas()).apply()
    push.join()
    assert hub.get("/v2/team/app/manifests/old").status == 200


def test_pushes_during_garbage_collection_lose_nothing(hub):
    """Every blob counts as garbage at once, but for what a push relies on at that moment."""
    begun_ns = [time.time_ns()] * 6  # each pusher's present push; all earlier leases are over
    collector = hub.collector(lambda: min(begun_ns) + (LEASE_S - 1) * 10**9)

    def push(number: int) -> None:
        name = f"team/app{number % 2}"
        for turn in range(6):
            begun_ns[number] = time.time_ns()
            hub.push_image(f"t{number}", f"shared {turn}".encode(), name)
            got = hub.get(f"/v2/{name}/manifests/t{number}").json
            for part in [got["config"], *got["layers"]]:
                assert hub.get(f"/v2/{name}/blobs/{part['digest']}").status == 200

    with ThreadPoolExecutor(6) as pool:
        pushes = [pool.submit(push, number) for number in range(6)]
        while not all(push.done() for push in pushes):
            collector.collect()
    assert [push.exception() for push in pushes] == [None] * 6


def test_writes_become_visible_in_order(hub, command):
    """Two processes write, and a reader who follows the audit log by its numbers misses nothing."""

    def write_later() -> None:
        command.write_now(
            lambda connection: entries.audit_action(connection, "user.create", "later")
        )
        seen.extend(command.read_now(lambda c: entries.list_after(c, entries.AuditFilter(), 0)))

    def write(connection):
        entries.audit_action(connection, "user.create", "first")
        later.start()
        later.join(0.5)

    seen: list[entries.AuditEntry] = []
    later = threading.Thread(target=write_later)
    hub.write(write)
    later.join()
    assert [entry.name for entry in seen] == ["first", "later"]


def test_the_server_may_be_restarted(hub, postgresql):
    hub.push_image("before")
    postgresql.stop()
    postgresql.start()
    assert hub.get("/v2/team/app/manifests/before").status == 200
    hub.push_image("after", b"other")
    postgresql.stop()
    answer = hub.get("/v2/team/app/manifests/before")
    postgresql.start()
    assert (answer.status, answer.code) == (503, "UNAVAILABLE")
    assert hub.get("/v2/team/app/tags/list").json["tags"] == ["after", "before"]
