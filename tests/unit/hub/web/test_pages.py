"""The site as a browser without scripts uses it: forms, cookies, redirects."""

import re

import pytest
from sqlalchemy import select

from sampan.hub.accounts.schema import sessions
from sampan.hub.web.pages import format_age, format_count, format_size
from sampan.hub.web.web_request import sanitize_redirect_path
from unit.hub.whole import PAGES, PASSWORD, Tool, Visitor, WholeHub


def test_signing_up_and_the_first_account(tmp_path):
    with WholeHub(tmp_path) as hub:
        visitor = Visitor(hub)
        assert visitor.submit("/signup", name="x", password=PASSWORD).status == 400
        assert "2 to 30 lower-case letters" in visitor.page
        assert visitor.send("/signup", name="carol", password="short").status == 400
        assert "at least 8" in visitor.page
        answer = visitor.send("/signup", name="carol", password=PASSWORD, email="c@example.org")
        assert answer.status == 200
        assert "Welcome aboard! Yours is the first account, so you administer" in visitor.page
        assert visitor.open("/admin").status == 200, "the first account administers the hub"
        other = Visitor(hub)
        assert other.submit("/signup", name="carol", password=PASSWORD).status == 400
        assert "taken" in other.page
        other.send("/signup", name="dave", password=PASSWORD)
        assert other.open("/admin").status == 403
        # administration: add, switch off, make admin, remove
        visitor.open("/admin/users")
        assert "frank" in visitor.send("/admin/users", name="frank", password=PASSWORD)
        visitor.send("/admin/users/dave", action="off")
        assert other.open("/settings").status == 303, "a switched-off account is signed out"
        assert visitor.send("/admin/users/carol", action="remove").status == 409
        assert "Remove the account dave?" in visitor.send("/admin/users/dave", action="remove")
        assert visitor.send("/admin/users/dave", action="remove", sure="yes").status == 200
        assert "dave" not in visitor.page
        assert visitor.send("/admin/users", name="gre ta", password=PASSWORD).status == 400
        assert 'value="gre ta"' in visitor.page, "what was typed stays"
        visitor.open("/admin")
        assert "Removed 0 blobs" in visitor.send("/admin/collect")


def test_signing_in_and_out(harbour):
    visitor = Visitor(harbour)
    assert visitor.open("/settings").headers["Location"] == "/login?next=%2Fsettings"
    assert visitor.send("/login", name="bob", password="wrong-one").status == 401
    assert "Incorrect username or password" in visitor.page
    first = visitor.send("/login", name="bob", password=PASSWORD, next="/settings", follow=False)
    assert first.headers["Location"] == "/settings"
    cookie = next(c for c in first.headers.get_all("Set-Cookie") if c.startswith("sampan_session"))
    assert "HttpOnly" in cookie
    assert "SameSite=Lax" in cookie
    session = visitor.cookies["sampan_session"]
    assert visitor.open("/settings").status == 200
    visitor.send("/logout")
    assert "sampan_session" not in visitor.cookies
    visitor.cookies["sampan_session"] = session
    assert visitor.open("/settings").status == 303, "a closed session doesn't come back"


def test_no_value_in_the_database_works_as_a_session_cookie(harbour, alice):
    kept = [row.fingerprint for row in harbour.select(select(sessions))]
    assert kept
    assert alice.cookies["sampan_session"] not in kept
    alice.cookies["sampan_session"] = kept[-1]
    assert alice.open("/settings").status == 303


FORMS = [
    ("/new", {"namespace": "alice", "name": "by-fraud", "visibility": "public"}),
    ("/settings", {"full_name": "Fraud"}),
    ("/settings/password", {"password": PASSWORD, "new_password": "fraud-fraud-1"}),
    ("/settings/tokens", {"label": "x", "scope": "repo:admin", "life": ""}),
    ("/organisations/new", {"name": "fraud"}),
    ("/logout", {}),
    ("/login", {"name": "alice", "password": PASSWORD}),
    ("/signup", {"name": "fraud2", "password": PASSWORD}),
    ("/theme", {"theme": "dark"}),
    ("/r/alice/formed/remove", {"confirm": "alice/formed"}),
    ("/r/alice/formed/star", {"on": "yes"}),
    ("/u/yard/members", {"member": "eve", "role": "owner"}),
    ("/admin/users", {"name": "fraud3", "password": PASSWORD}),
]


def test_no_form_works_without_its_token(alice, eve):
    """None, nonsense, and the token of somebody else's session."""
    for path, fields in FORMS:
        for token in ("", "0" * 64, eve.form_token):
            assert alice.send(path, **fields, form_token=token).says(403, "out of date"), path


PATHS = [
    *("/", "/explore", "/new", "/settings", "/settings/tokens", "/organisations/new", "/u/alice"),
    *(
        f"/r/alice/formed{tail}"
        for tail in ("", "/tags", "/tags/v1", "/settings", "/collaborators")
    ),
    *(f"/u/yard{tail}" for tail in ("", "/members", "/teams", "/teams/crew", "/settings")),
]


def test_pages_are_strict_and_load_nothing_from_elsewhere(harbour, alice):
    harbour.push("alice/formed", "v1", who="alice")
    for path in PATHS:
        answer = alice.open(path)
        forms = re.findall(r'<form[^>]*method="post".*?</form>', alice.page, re.DOTALL)
        assert (answer.status, {'name="form_token"' in form for form in forms}) == (200, {True}), (
            path
        )
        policy = answer.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy
        assert "script-src 'self';" in policy
        assert alice.page.count("<script") == alice.page.count('<script src="/static/')
        assert " style=" not in alice.page
        loaded = re.findall(r'(?:src|rel="stylesheet" href)="([^"]+)"', alice.page)
        assert all(url.startswith(("/", "data:")) for url in loaded)
        assert alice.page.count("<h1") == 1, path
        labelled = set(re.findall(r'<label[^>]* for="([^"]+)"', alice.page))
        fields = re.findall(r'<(?:input|select|textarea)[^>]* id="([^"]+)"', alice.page)
        assert set(fields) <= labelled, path
    assert harbour.get("/static/hub.css").status == 200
    for bad in ("/static/../pages.py", "/static/%2e%2e%2fpages.py", "/static/none"):
        assert harbour.get(bad).status == 404


def test_a_repository_s_pages(harbour, alice, eve):
    given = {"namespace": "alice", "name": "chart", "description": "Sea charts"}
    assert alice.submit("/new", **given, visibility="private").says(200, "Sea charts")
    assert alice.submit("/new", namespace="alice", name="chart").status == 400
    assert "The repository alice/chart already exists" in alice.page
    assert alice.send("/new", namespace="bob", name="chart").status == 400
    base = "/r/alice/chart"
    for path in ("", "/tags", "/tags/v1", "/settings", "/collaborators"):
        assert eve.open(base + path).status == 404
        assert Visitor(harbour).open(base + path).status in {303, 404}
    alice.submit(base + "/settings", description="Charts", full_description="# North\n<b>x</b>")
    assert alice.open(base).status == 200
    assert "<h1>North</h1>" in alice.page
    assert "<b>x</b>" not in alice.page
    assert alice.submit(base + "/settings", description="x" * 101).status == 400
    # sharing: eve reads, then administers, then nothing
    alice.submit(base + "/collaborators", name="eve", role="read")
    assert eve.open(base).status == 200
    assert eve.open(base + "/settings").status == 403
    assert f'href="{base}/settings"' not in eve.open(base)
    alice.submit(base + "/collaborators", name="eve", role="admin")
    assert eve.open(base + "/settings").status == 200
    assert eve.send(base + "/remove", confirm="alice/chart").status == 403
    assert alice.submit(base + "/collaborators", name="ghost", role="read").status == 400
    assert alice.send(base + "/collaborators", name="alice", role="read").status == 400
    alice.send(base + "/collaborators", name="eve", role="none")
    assert eve.open(base).status == 404
    # visibility, star, removal with the name typed
    alice.send(base + "/visibility", visibility="public")
    assert 'aria-pressed="true"' in eve.send(base + "/star", on="yes")
    assert "alice/chart" in eve.open("/")
    assert alice.send(base + "/remove", confirm="chartt").status == 400
    assert alice.send(base + "/remove", confirm="alice/chart").status == 200
    assert alice.open(base).status == 404


def test_the_pull_command_on_the_overview_uses_an_existing_tag(harbour, eve):
    host = f"127.0.0.1:{harbour.port}"
    Tool(harbour, "alice").post("/v2/repositories/", name="versions")
    assert "docker pull" not in eve.open("/r/alice/versions")
    for tag in ("1.0", "1.1", f"sha256-{64 * '0'}.sig", "sha256-ab.sig"):
        harbour.push("alice/versions", tag, who="alice")
        eve.open("/r/alice/versions")
        assert f"docker pull {host}/alice/versions:{min(tag, '1.1')}<" in eve.page
    harbour.push("alice/versions", "latest", who="alice")
    harbour.push("alice/versions", "1.2", who="alice")
    assert f"docker pull {host}/alice/versions<" in eve.open("/r/alice/versions")


def test_tags_are_shown_and_removed_after_confirmation(harbour, alice, eve):
    for tag in ("one", "two", "three"):
        digest, layer = harbour.push("alice/tagpage", tag, who="alice")
    base = "/r/alice/tagpage/tags"
    eve.open(base)
    host = f"127.0.0.1:{harbour.port}"
    assert f"docker pull {host}/alice/tagpage:one" in eve.page
    assert digest in eve.page
    assert "linux/arm64" in eve.page
    assert eve.page.index(">three<") < eve.page.index(">one<")
    assert ">one<" not in eve.open(base + "?sort=oldest&filter=t")
    assert eve.page.index(">two<") < eve.page.index(">three<")
    assert eve.open(base + "/one").status == 200
    assert layer.partition(":")[2][:12] in eve.page
    assert eve.open(base + "/four").status == 404
    assert eve.send(base + "/remove", tag="one", sure="yes").status == 403
    alice.open(base)
    assert "Remove 2 tags?" in alice.send(base + "/remove", tag=["one", "two"])
    alice.send(base + "/remove?filter=e&page=2", tag=["one", "two"], sure="yes")
    assert alice.path == base + "?filter=e&page=2&note=removed"
    assert f'action="{base}/remove?filter=e&amp;page=2"' in alice.page
    assert ">one<" not in alice.page
    assert ">three<" in alice.page


def test_access_tokens_are_shown_once(harbour, alice):
    assert alice.submit("/settings/tokens", label="", scope="repo:read", life="30").status == 400
    assert alice.send("/settings/tokens", label="x", scope="root", life="30").status == 400
    assert alice.send("/settings/tokens", label="x", scope="repo:read", life="9").status == 400
    secret = alice.make_token("laptop")
    assert "laptop" in alice.open("/settings/tokens")
    assert secret not in alice.page
    assert harbour.token(who="alice", secret=secret)
    path = re.search(r"/settings/tokens/([0-9a-f-]{36})/switch", alice.page)[1]
    assert "Enable" in alice.send(f"/settings/tokens/{path}/switch", on="no")
    assert "laptop" not in alice.send(f"/settings/tokens/{path}/remove")
    bare = Visitor(harbour)
    assert bare.submit("/login", name="alice", password=secret).status == 401, "no tokens here"


@pytest.mark.parametrize("verb", ["switch", "remove"])
def test_revoking_a_full_access_token_reports_what_outlives_it(alice, verb):
    alice.submit("/settings/tokens", label="leaked", scope="repo:admin", life="30")
    path = re.search(r"/settings/tokens/[0-9a-f-]{36}", alice.page)[0]
    assert "that it created remain valid" in alice.send(f"{path}/{verb}", on="no")


def test_a_new_password_ends_other_sessions(harbour):
    here = Visitor(harbour, "bob")
    there = Visitor(harbour, "bob")
    here.open("/settings")
    wanted = "another-Pass-1"
    wrong = here.send("/settings/password", password="not it at all", new_password=wanted)
    assert wrong.status == 400
    assert here.send("/settings/password", password=PASSWORD, new_password="bob").status == 400
    here.send("/settings/password", password=PASSWORD, new_password=wanted)
    assert here.open("/settings").status == 200
    assert there.open("/settings").status == 303
    here.send("/settings/password", password=wanted, new_password=PASSWORD)


def test_organisation_pages(harbour, alice, eve):
    assert eve.submit("/organisations/new", name="library").status == 400
    assert eve.send("/organisations/new", name="alice").status == 400
    assert "Eve &amp; Co" in eve.send("/organisations/new", name="evecorp", full_name="Eve & Co")
    assert alice.open("/u/evecorp/members").status == 404
    assert alice.open("/u/evecorp").status == 200
    eve.submit("/u/evecorp/members", member="alice", role="member")
    assert alice.open("/u/evecorp/members").status == 200
    assert alice.send("/u/evecorp/members", member="alice", role="owner").status == 403
    assert alice.open("/u/evecorp/settings").status == 403
    assert eve.submit("/u/evecorp/members", member="eve", role="none").status == 400
    assert "last owner" in eve.page
    eve.submit("/u/evecorp/teams", team="ops", description="")
    eve.send("/u/evecorp/teams/ops/members", member="alice")
    assert ">alice<" in eve.page.replace("</span> alice", "</span>>alice<")
    assert eve.send("/u/evecorp/teams/ops/members", member="bob").status == 400
    harbour.push("evecorp/app", "v1", who="eve")
    eve.send("/r/evecorp/app/visibility", visibility="private")
    assert alice.open("/r/evecorp/app").status == 404
    eve.send("/r/evecorp/app/collaborators/teams", team="ops", role="write")
    assert alice.open("/r/evecorp/app").status == 200
    assert "docker push" in alice.page
    assert "evecorp/app" in alice.open("/u/evecorp/teams/ops")
    eve.send("/u/evecorp/teams/ops/members", member="alice", action="remove")
    assert "evecorp/app" in eve.page
    assert "evecorp/app" not in alice.open("/u/evecorp/teams/ops")
    assert eve.send("/u/evecorp/remove", confirm="evecorp").status == 400
    assert "still owns 1 repository" in eve.page


def test_the_theme_is_remembered(harbour):
    visitor = Visitor(harbour)
    assert "data-theme" not in visitor.open("/explore")
    assert 'data-theme="dark"' in visitor.send("/theme", theme="dark", next="/explore")
    assert "data-theme" not in visitor.send("/theme", theme="system", next="/explore")


def test_redirects_to_other_sites_are_prevented():
    assert sanitize_redirect_path("/settings?a=b") == "/settings?a=b"
    elsewhere = ("//evil.example", "/\\evil.example", "https://evil.example", "javascript:alert(1)")
    assert {
        sanitize_redirect_path(target) for target in (*elsewhere, "/a\r\nSet-Cookie: x", "")
    } == {"/"}


@pytest.mark.parametrize(
    "text",
    [
        "<script>alert(1)</script>",
        "<img src=x onerror=alert(1)>",
        "[x](javascript:alert(1))",
        "[x](data:text/html;base64,PHN2Zz4=)",
        "![x](https://evil.example/track.png)",
        '<a href="x" onclick="alert(1)">x</a>',
        "![x](data:image/svg+xml;base64,PHN2Zz4=)",
        "<svg/onload=alert(1)>",
        "```\n</code><script>x</script>\n```",
    ],
)
def test_hostile_markdown(text):
    html = str(PAGES.markdown(text))
    for forbidden in ("<script", "<svg", "<iframe", 'href="javascript', 'href="data:'):
        assert forbidden not in html
    assert not re.search(r"<[^>]*\son\w+=", html)
    assert not re.search(r'<img[^>]*src="https?:', html)


def test_markdown():
    html = str(PAGES.markdown("# A\n\n[b](https://b.example) `c`\n\n| x |\n|---|\n| ~~y~~ |"))
    assert "<h1>A</h1>" in html
    assert 'href="https://b.example"' in html
    assert "noopener" in html
    assert "<td><s>y</s></td>" in html


def test_sizes_counts_and_ages_are_formatted():
    sizes = {0: "0 B", 999: "999 B", 1500: "1.5 kB", 4157326: "4.2 MB", 10**13: "10.0 TB"}
    assert {size: format_size(size) for size in sizes} == sizes
    assert [format_count(n) for n in (7, 1200, 3_400_000)] == ["7", "1.2K", "3.4M"]
    assert format_age(None) == "never"
    assert format_age(1) != format_age(None)
