"""The registry on PostgreSQL: the same answers, gc beside pushes, a restarted server."""

import threading
import time

import pytest
from sqlalchemy import inspect

from sampan.hub.accounts.quota_settings import DefaultQuotas
from sampan.hub.audit import entries
from sampan.hub.db import schema
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.migrations import migrate
from sampan.hub.tidying import rules, tidier
from sampan.hub.tidying.retention import Retention
from sampan.lib.concurrency.workers import Workers
from unit.hub.running import LEASE_S, RunningRegistry, digest_of

pytestmark = pytest.mark.integration


@pytest.fixture
def hub(postgresql, tmp_path):
    with RunningRegistry(tmp_path, url=postgresql.make_database()) as running:
        yield running


def test_schema_is_made_once(hub):
    migrate(hub.database, [schema.PART])
    names = hub.database.read_now(lambda c: set(inspect(c).get_table_names()))
    assert {"manifests", "push_events", "schema_versions"} <= names


def test_push_and_pull(hub):
    digest = hub.push_image("v1", b"layer")
    assert hub.push_image("v1", b"layer") == digest
    assert hub.call("GET", "/v2/team/app/manifests/v1").headers["Docker-Content-Digest"] == digest
    assert hub.call("GET", f"/v2/team/app/blobs/{digest_of(b'layer')}").body == b"layer"
    path = f"/v2/team/b/blobs/uploads/?mount={digest_of(b'layer')}&from=team/app"
    assert hub.call("POST", path).status == 201
    subject = {"mediaType": "x", "digest": digest, "size": 1}
    hub.push_image("", b"signature", subject=subject)
    assert len(hub.call("GET", f"/v2/team/app/referrers/{digest}").json["manifests"]) == 1
    assert hub.call("DELETE", f"/v2/team/app/manifests/{digest}").status == 202


def test_lists_are_sorted_by_bytes_here_too(hub):
    for name in ("a-b/x", "a/x", "a/X".lower() + "y", "b/x"):
        for tag in ("b", "B", "a", "a-1"):
            hub.push_image(tag, name=name)
    assert hub.call("GET", "/v2/a/x/tags/list?n=3").json["tags"] == ["B", "a", "a-1"]
    assert hub.call("GET", "/v2/a/x/tags/list?n=3&last=a-1").json["tags"] == ["b"]
    assert hub.call("GET", "/v2/_catalog").json["repositories"] == ["a-b/x", "a/x", "a/xy", "b/x"]


def test_a_tag_that_is_pushed_while_its_rule_runs_stays(hub, monkeypatch):
    """The rule is run by `sampan hub rules apply`, beside the hub."""
    command = HubDatabase(hub.database._engine.url.render_as_string(), Workers())
    hub.push_image("new", b"1")
    hub.push_image("old", b"2")
    hub.push_image("new", b"3")
    pushes = [threading.Thread(target=hub.push_image, args=("old", b"4"))]
    look = tidier.preview

    def look_slowly(*arguments):
        found = look(*arguments)
        for push in pushes:
            if not push.ident:
                push.start()
                push.join(0.5)
        return found

    monkeypatch.setattr(tidier, "preview", look_slowly)
    rule = Retention(newest=1)
    hub.database.write_now(lambda c: rules.set_namespace_retention(c, "team", rule))
    tidier.Tidier(command, DefaultQuotas()).apply()
    pushes[0].join()
    command.close()
    assert hub.call("GET", "/v2/team/app/manifests/old").status == 200


def test_pushes_beside_collections_lose_nothing(hub):
    """Every blob counts as garbage at once, but for what a push relies on at that moment."""
    stop = threading.Event()
    failures: list[BaseException] = []

    def ahead() -> int:
        return time.time_ns() + (LEASE_S - 2) * 10**9  # leases of two seconds

    def collect() -> None:
        collector = hub.collector(ahead)
        while not stop.is_set():
            collector.collect()

    def push(number: int) -> None:
        try:
            for turn in range(6):
                layer = f"shared {turn}".encode()
                hub.push_image(f"t{number}", layer, name=f"team/app{number % 2}")
                name = f"team/app{number % 2}"
                got = hub.call("GET", f"/v2/{name}/manifests/t{number}").json
                for part in [got["config"], *got["layers"]]:
                    assert hub.call("GET", f"/v2/{name}/blobs/{part['digest']}").status == 200
        except BaseException as error:
            failures.append(error)
            raise

    threads = [threading.Thread(target=push, args=(number,)) for number in range(6)]
    collecting = threading.Thread(target=collect)
    for thread in [*threads, collecting]:
        thread.start()
    for thread in threads:
        thread.join()
    stop.set()
    collecting.join()
    assert failures == []


def test_what_is_written_later_is_seen_later(hub):
    """Two processes write, and a reader who follows the audit log by its numbers misses nothing."""
    command = HubDatabase(hub.database._engine.url.render_as_string(), Workers())

    def write_later() -> None:
        command.write_now(lambda connection: entries.note(connection, "user.create", "later"))
        seen.extend(command.read_now(lambda c: entries.list_after(c, entries.AuditFilter(), 0)))

    def write(connection):
        entries.note(connection, "user.create", "first")
        later.start()
        later.join(0.5)

    seen: list[entries.AuditEntry] = []
    later = threading.Thread(target=write_later)
    hub.database.write_now(write)
    later.join()
    command.close()
    assert [each.name for each in seen] == ["first", "later"]


def test_the_server_may_be_restarted(hub, postgresql):
    hub.push_image("before")
    postgresql.restart()
    assert hub.call("GET", "/v2/team/app/manifests/before").status == 200
    hub.push_image("after", b"other")
    postgresql.stop()
    answer = hub.call("GET", "/v2/team/app/manifests/before")
    postgresql.start()
    assert (answer.status, answer.code) == (503, "UNAVAILABLE")
    assert hub.call("GET", "/v2/team/app/tags/list").json["tags"] == ["after", "before"]
