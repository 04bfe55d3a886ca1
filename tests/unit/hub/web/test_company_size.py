"""Pages for many repositories and tags: search order, the table of tags, charts, failures."""

import re
import time

import pytest
from sqlalchemy import insert, select

from sampan.hub.automation.schema import build_sources, builds, webhook_deliveries, webhooks
from sampan.hub.copying.schema import copies
from sampan.hub.repositories import figures
from sampan.hub.repositories.tag_order import make_version_key
from sampan.hub.v2.pulls import DAYS, PullCounts, get_today, pull_days
from sampan.hub.v2.repositories import get_id
from sampan.hub.web.attention import list_troubles
from unit.hub.whole import Tool, Visitor


@pytest.fixture
def alice(harbour):
    return Visitor(harbour, "alice")


def read_names(visitor, path):
    assert visitor.open(path).status == 200
    return re.findall(r'<h2><a href="/r/[^"]+">([^<]+)', visitor.page)


def read_tags(visitor, path):
    assert visitor.open(path).status == 200
    return re.findall(r'name="tag" value="([^"]+)"', visitor.page)


def test_search_puts_the_exact_name_first_then_beginnings_then_the_last_push(harbour, alice):
    for name in ("mast", "mast-old", "mast-new", "topmast", "foremast"):
        harbour.push(f"yard/{name}", "1.0", who="edith")
    alice.submit("/r/yard/topmast/settings", description="An edit is no push")
    best = [f"yard/{name}" for name in ("mast", "mast-new", "mast-old", "foremast", "topmast")]
    for path in ("/explore?q=Mast", "/u/yard?filter=Mast", "/?filter=mast"):
        assert read_names(alice, path) == best
    assert "1.0</a>" in alice.page
    assert "by edith" in alice.page
    found = Tool(harbour).call("GET", "/v1/search?q=mast").json["results"]
    assert [each["name"] for each in found] == best
    assert read_names(alice, "/u/yard?filter=mast&sort=name") == sorted(best)
    assert read_names(alice, "/explore?q=%25") == []


def test_versions_are_ordered_by_their_numbers():
    names = ["9f3a2c1", "build-9", "build-10", "latest", "1.0", "1.0.2", "v1.0.3"]
    names += ["1.0.10-rc2", "1.0.10-rc10", "1.0.10", "2"]
    keys = [make_version_key(name) for name in names]
    assert sorted(set(keys)) == keys


def test_the_table_of_tags_sorts_and_names_tags_of_the_same_image(harbour, alice):
    for tag in ("1.0.10", "1.0.2", "a", "b", "c", "prod"):
        harbour.push("alice/table", tag, who="alice", layer=b"old" if tag == "1.0.2" else b"new")
    base = "/r/alice/table/tags"
    assert read_tags(alice, base + "?sort=version&filter=1") == ["1.0.2", "1.0.10"]
    assert re.findall(r'"same as">(.*)</td>', alice.page) == [
        'prod, c, b <span class="soft nowrap">and 1 more</span>'
    ]
    assert read_tags(alice, base + "?sort=-name")[:3] == ["1.0.10", "1.0.2", "prod"]
    assert len(read_tags(alice, base + "?sort=pulled")) == 6


def test_all_tags_of_a_page_are_removed_and_the_filter_stays(harbour, alice, monkeypatch):
    monkeypatch.setattr("sampan.hub.web.views.repository.TAGS_PER_PAGE", 2)
    for tag in ("other", "v1", "v2", "v3", "v4"):
        harbour.push("alice/pages", tag, who="alice")
    base, query = "/r/alice/pages/tags", "?filter=v&sort=version&page=2"
    assert read_tags(alice, base + query) == ["v3", "v4"]
    everything = re.search(r'name="all" value="([^"]+)"', alice.page)[1]
    alice.send(f"{base}/remove{query}", all=everything, tag="v3")
    assert "Remove 2 tags?" in alice.page
    alice.send(f"{base}/remove{query}", tag=["v3", "v4"], sure="yes")
    assert alice.path == f"{base}{query}&note=removed"
    assert read_tags(alice, alice.path) == ["v1", "v2"], "the last page that is left"


def test_pulls_are_counted_by_day(harbour, alice):
    harbour.push("alice/pulled", "1", who="alice")
    database = harbour.database
    found = database.read_now(lambda c: get_id(c, "alice/pulled"))
    old = [{"repository_id": found, "day": get_today() - ago, "pulls": 5} for ago in (3, DAYS)]
    database.write_now(lambda c: c.execute(insert(pull_days), old))
    counts = PullCounts(database)
    for _ in range(2):
        counts.count(found, "1")
        counts.count(10**6, "1")  # a repository that was removed meanwhile
        harbour.run(counts.flush())
    days = database.read_now(lambda c: figures.list_pulls(c, found))
    assert (len(days), sum(pulls for _, pulls in days)) == (DAYS, 7)
    assert (
        min(database.read_now(lambda c: c.scalars(select(pull_days.c.day)).all())) > old[1]["day"]
    )
    alice.open("/r/alice/pulled")
    assert "7 in 30 days" in alice.page
    assert ": 5</title></rect>" in alice.page


def test_an_owner_s_shared_layers_count_once(harbour, monkeypatch):
    for name in ("one", "two"):
        harbour.push(f"bob/{name}", "1", who="bob", layer=b"x" * 50_000)
    census, read = figures.StorageCensus(), harbour.database.read_now
    shares = read(census.read)
    largest = dict(shares.repositories)
    assert shares.owners[0] == ("bob", largest["bob/one"]) == ("bob", largest["bob/two"])
    harbour.push("bob/three", "1", who="bob", layer=b"y" * 60_000)
    with monkeypatch.context() as patch:
        patch.setattr(figures, "FEW_LINKS", 0)
        assert read(census.read) is shares, "a large hub shows its last count"
    assert read(census.read).repositories[0][0] == "bob/three"


def test_no_page_waits_for_the_count_of_a_large_hub(harbour, alice, monkeypatch):
    harbour.push("yard/large", "1", who="alice", layer=b"z" * 70_000)
    admin, census = Visitor(harbour, "root-admin"), harbour.services.census
    alice.open("/u/yard/settings")
    exact = re.search(r"Images of yard</dt><dd>([^<]+)", alice.page)[1]
    monkeypatch.setattr(figures, "FEW_LINKS", 1)
    monkeypatch.setattr(census, "_last", None)
    for visitor, path in ((alice, "/u/yard/settings"), (admin, "/admin")):
        visitor.open(path)
        assert "being counted" in visitor.page
    harbour.database.read_now(census.recount)
    alice.open("/u/yard/settings")
    assert f'{exact} <span class="soft">(counted ' in alice.page


def add_failures(connection):
    now, mine = time.time_ns(), {"repository_id": get_id(connection, "yard/broken")}

    def add(table, **values):
        """Insert a row, with empty values for the other required columns."""
        needed = [c for c in table.c if not (c.nullable or c.primary_key or c.server_default)]
        empty = {column.name: column.type.python_type() for column in needed}
        return connection.execute(insert(table).values(empty | values)).inserted_primary_key[0]

    for name, creator, states in (
        ("down", "yard", ("delivered", "failed")),
        ("mended", "edith", ("failed", "delivered")),
        ("orphan", "max", ()),
    ):
        hook = add(webhooks, **mine, name=name, creator=creator)
        for step, state in enumerate(states):
            sent = {"id": f"{name}{step}", "state": state, "created_ns": now + step}
            add(webhook_deliveries, webhook_id=hook, **sent)
    for tag, state in (("a", "success"), ("a", "failed"), ("b", "error"), ("b", "success")):
        add(builds, **mine, tag=tag, state=state, reason="<exit 1>", created_ns=now - 1)
    add(builds, **mine, tag="ancient", state="failed", created_ns=1)
    polled = {"poll_s": 10**6, "polled_ns": now - 2, "poll_error": "no such branch"}
    add(build_sources, **mine, linked_by="yard", **polled)
    places = {"source": "yard/broken", "target": "http://127.0.0.1:9/a/b"}
    add(copies, name="out", **places, ended_ns=now - 3, problem="refused")


def test_the_administration_begins_with_what_fails(harbour):
    admin = Visitor(harbour, "root-admin")
    admin.open("/admin")
    assert "No webhook, build or copy is failing" in admin.page
    harbour.push("yard/broken", "1", who="alice")

    def find(connection):
        connection.exec_driver_sql("DELETE FROM push_events")  # the new webhooks send nothing
        add_failures(connection)
        return [each.title for each in list_troubles(connection)]

    titles = ["Webhook down", "Build of a", "Git source", "Copy out", "Webhook orphan"]
    assert harbour.database.write_now(find) == titles
    admin.open("/admin")
    assert admin.page.index("&lt;exit 1&gt;") < admin.page.index("Storage by owner")
    assert 'href="/r/yard/broken/webhooks/' in admin.page


def test_the_log_is_filtered_by_day_and_keeps_the_tabs_of_the_settings(harbour, alice):
    harbour.push("alice/logged", "1", who="alice")
    alice.open("/u/alice/activity")
    assert 'href="/settings/codes"' in alice.page
    day = re.search(r'<time datetime="(.{10})', alice.page)[1]
    for asked, shown in ((day, True), ("2001-01-01", False), ("9999-12-31", False)):
        assert alice.open(f"/u/alice/activity?day={asked}").status == 200
        assert ("alice/logged" in alice.page) is shown
    assert alice.open("/u/alice/activity?day=soon").status == 400


def test_red_buttons_stand_behind_a_question(harbour, alice):
    harbour.push("yard/asked", "1", who="alice")
    alice.submit("/r/yard/asked/collaborators", name="bob", role="read")
    alice.submit("/settings/tokens", label="laptop", scope="repo:read", life="30")
    pages = ("/u/yard/members", "/u/yard/teams/crew", "/r/yard/asked/collaborators")
    for path in (*pages, "/settings/tokens"):
        alice.open(path)
        questions = re.findall(r'<div class="question" id="([^"]+)"', alice.page)
        assert len(set(questions)) == alice.page.count('"button bad"') > 0, path
