"""Pages for many repositories and tags: search order, the table of tags, charts, failures."""

import re
import time

from sqlalchemy import insert, select

from sampan.hub.automation.schema import build_sources, builds, webhook_deliveries, webhooks
from sampan.hub.exchange import Paging
from sampan.hub.replication.schema import copies
from sampan.hub.repositories import stats
from sampan.hub.repositories.tag_order import make_version_key
from sampan.hub.v2.pulls import HISTORY_DAYS, PullCounts, get_today, pull_days
from sampan.hub.v2.repositories import get_id
from sampan.hub.web.attention import list_failures
from unit.hub.running import Rows
from unit.hub.whole import Tool, Visitor


def read_names(visitor, path):
    assert visitor.open(path).status == 200
    return re.findall(r'<h2><a href="/r/[^"]+">([^<]+)', visitor.page)


def read_tags(visitor, path):
    assert visitor.open(path).status == 200
    return re.findall(r'name="tag" value="([^"]+)"', visitor.page)


def test_search_ranks_by_exact_name_then_prefix_then_last_push(harbour, alice):
    for name in ("mast", "mast-old", "mast-new", "topmast", "foremast"):
        harbour.push(f"yard/{name}", "1.0", who="edith")
    alice.submit("/r/yard/topmast/settings", description="An edit is no push")
    best = [f"yard/{name}" for name in ("mast", "mast-new", "mast-old", "foremast", "topmast")]
    for path in ("/explore?q=Mast", "/u/yard?filter=Mast", "/?filter=mast"):
        assert read_names(alice, path) == best
    assert "1.0</a>" in alice.page
    assert "by edith" in alice.page
    results = Tool(harbour).get("/v1/search?q=mast").json["results"]
    assert [result["name"] for result in results] == best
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


def test_all_tags_of_a_page_are_removed_and_the_filter_is_retained(harbour, alice, monkeypatch):
    monkeypatch.setattr("sampan.hub.web.views.repository.TAGS_PER_PAGE", 2)
    for tag in ("other", "v1", "v2", "v3", "v4"):
        harbour.push("alice/pages", tag, who="alice")
    base = "/r/alice/pages/tags"
    query = "?filter=v&sort=version&page=2"
    assert read_tags(alice, base + query) == ["v3", "v4"]
    everything = re.search(r'name="all" value="([^"]+)"', alice.page)[1]
    assert "Remove 2 tags?" in alice.send(f"{base}/remove{query}", all=everything, tag="v3")
    alice.send(f"{base}/remove{query}", tag=["v3", "v4"], sure="yes")
    assert alice.path == f"{base}{query}&note=removed"
    assert read_tags(alice, alice.path) == ["v1", "v2"], "the last page that is left"


def test_pulls_are_counted_by_day(harbour, alice):
    harbour.push("alice/pulled", "1", who="alice")
    repository_id = harbour.read(get_id, "alice/pulled")
    old = [
        {"repository_id": repository_id, "day": get_today() - ago, "pulls": 5}
        for ago in (3, HISTORY_DAYS)
    ]
    harbour.execute(insert(pull_days).values(old))
    counts = PullCounts(harbour.database)
    for _ in range(2):
        counts.count(repository_id, "1")
        counts.count(10**6, "1")  # a repository that was removed meanwhile
        harbour.run(counts.flush())
    days = harbour.read(stats.list_pulls, repository_id)
    assert (len(days), sum(pulls for _, pulls in days)) == (HISTORY_DAYS, 7)
    assert min(row.day for row in harbour.select(select(pull_days))) > old[1]["day"]
    assert "7 in 30 days" in alice.open("/r/alice/pulled")
    assert ": 5</title></rect>" in alice.page


def test_an_owner_s_shared_layers_count_once(harbour, monkeypatch):
    for name in ("one", "two"):
        harbour.push(f"bob/{name}", "1", who="bob", layer=b"x" * 50_000)
    census = stats.StorageUsageCache()
    read = harbour.database.read_now
    shares = read(census.read)
    largest = dict(shares.repositories)
    assert shares.owners[0] == ("bob", largest["bob/one"]) == ("bob", largest["bob/two"])
    harbour.push("bob/three", "1", who="bob", layer=b"y" * 60_000)
    with monkeypatch.context() as patch:
        patch.setattr(stats, "MAX_LIVE_COUNT_LINKS", 0)
        assert read(census.read) is shares, "a large hub shows its last count"
    assert read(census.read).repositories[0][0] == "bob/three"


def test_no_page_waits_for_the_count_of_a_large_hub(harbour, alice, monkeypatch):
    harbour.push("yard/large", "1", who="alice", layer=b"z" * 70_000)
    admin = Visitor(harbour, "root-admin")
    census = harbour.services.storage_usage
    alice.open("/u/yard/settings")
    exact = re.search(r"Images of yard</dt><dd>([^<]+)", alice.page)[1]
    monkeypatch.setattr(stats, "MAX_LIVE_COUNT_LINKS", 1)
    monkeypatch.setattr(census, "_cached", None)
    for visitor, path in ((alice, "/u/yard/settings"), (admin, "/admin")):
        assert "being counted" in visitor.open(path)
    harbour.read(census.recount)
    assert f'{exact} <span class="soft">(counted ' in alice.open("/u/yard/settings")


def add_failures(connection):
    now = time.time_ns()
    mine = {"repository_id": get_id(connection, "yard/broken")}

    rows = Rows()
    for hook, name, creator, states in (
        (901, "down", "yard", ("delivered", "failed")),
        (902, "mended", "edith", ("failed", "delivered")),
        (903, "orphan", "max", ()),
    ):
        rows.add(webhooks, **mine, id=hook, name=name, creator=creator)
        for step, state in enumerate(states):
            sent = {"id": f"{name}{step}", "state": state, "created_ns": now + step}
            rows.add(webhook_deliveries, webhook_id=hook, **sent)
    for tag, state in (("a", "success"), ("a", "failed"), ("b", "error"), ("b", "success")):
        rows.add(builds, **mine, tag=tag, state=state, reason="<exit 1>", created_ns=now - 1)
    rows.add(builds, **mine, tag="ancient", state="failed", reason="", created_ns=1)
    polled = {"poll_s": 10**6, "polled_ns": now - 2, "poll_error": "no such branch"}
    rows.add(build_sources, **mine, linked_by="yard", **polled)
    places = {"source": "yard/broken", "target": "http://127.0.0.1:9/a/b"}
    rows.add(copies, name="out", **places, ended_ns=now - 3, problem="refused")
    rows.write(connection)


def test_the_admin_page_shows_failures_first(harbour):
    admin = Visitor(harbour, "root-admin")
    assert "No webhook, build or replication is failing" in admin.open("/admin")
    harbour.push("yard/broken", "1", who="alice")

    def find(connection):
        connection.exec_driver_sql("DELETE FROM push_events")  # the new webhooks send nothing
        add_failures(connection)
        return [trouble.title for trouble in list_failures(connection)]

    titles = ["Webhook down", "Build of a", "Git source", "Copy out", "Webhook orphan"]
    assert harbour.write(find) == titles
    admin.open("/admin")
    assert admin.page.index("&lt;exit 1&gt;") < admin.page.index("Storage by owner")
    assert 'href="/r/yard/broken/webhooks/' in admin.page


def test_the_log_is_filtered_by_day_and_keeps_the_tabs_of_the_settings(harbour, alice):
    harbour.push("alice/logged", "1", who="alice")
    assert 'href="/settings/codes"' in alice.open("/u/alice/activity")
    day = re.search(r'<time datetime="(.{10})', alice.page)[1]
    for asked, shown in ((day, True), ("2001-01-01", False), ("9999-12-31", False)):
        assert alice.open(f"/u/alice/activity?day={asked}").status == 200
        assert ("alice/logged" in alice.page) is shown
    assert alice.open("/u/alice/activity?day=soon").status == 400


def test_destructive_actions_require_confirmation(harbour, alice):
    harbour.push("yard/asked", "1", who="alice")
    alice.submit("/r/yard/asked/collaborators", name="bob", role="read")
    alice.submit("/settings/tokens", label="laptop", scope="repo:read", life="30")
    pages = ("/u/yard/members", "/u/yard/teams/crew", "/r/yard/asked/collaborators")
    for path in (*pages, "/settings/tokens"):
        alice.open(path)
        questions = re.findall(r'<div class="question" id="([^"]+)"', alice.page)
        assert len(set(questions)) == alice.page.count('"button bad"') > 0, path


def test_tabs_have_titles(harbour):
    root = Visitor(harbour, "root-admin")
    harbour.push("alice/titles", "1", who="alice")
    tails = ("", "/tags", "/settings", "/webhooks", "/builds", "/collaborators")
    pages = [f"/r/alice/titles{tail}" for tail in tails]
    pages += ["/u/yard", "/u/yard/members", "/u/yard/teams", "/u/yard/settings"]
    pages += ["/admin", "/admin/users", "/settings", "/settings/tokens"]
    titles = [re.search("<title>(.*?)<", root.open(page).body.decode())[1] for page in pages]
    assert len(set(titles)) == len([title for title in titles if "Not allowed" not in title])
    assert "Tags · alice/titles · Sampan Hub" in titles


def test_page_numbers():
    assert Paging(1, 10, 5).numbers == [1]
    assert Paging(1, 10, 45).numbers == [1, 2, 3, 0, 5]
    assert Paging(9, 10, 2510).numbers == [1, 0, 7, 8, 9, 10, 11, 0, 251]


def test_a_push_without_a_namespace_suggests_the_full_image_name(harbour):
    answer = harbour.docker("myapp", "alice").upload(b"x")
    assert answer.status == 401
    said = re.search('error_description="(.*)"', answer.headers["WWW-Authenticate"])[1]
    assert said.endswith(f"denied: name your own images {harbour.address}/alice/myapp")
