"""Pages, API and trigger of webhooks and builds, as browsers, tools and git servers use them."""

import re
from urllib.parse import urlsplit

import pytest

from integration.hub.receiver import Receiver
from sampan.hub.accounts.permissions import Role
from sampan.hub.automation.builds import queue
from sampan.hub.automation.builds.queue import BuildStatus
from unit.hub.automation.local_git import sign, tell
from unit.hub.servers import wait_until
from unit.hub.whole import Tool, Visitor, WholeHub

RULE = {"type-0": "branch", "source-0": "main", "tag-0": "latest", "autobuild-0": "yes"}


@pytest.fixture(scope="module")
def yard(tmp_path_factory):
    root = tmp_path_factory.mktemp("hub")
    with WholeHub(root, "alice wendy eve", webhook_allow=("127.0.0.1/32",)) as hub:
        for name in ("alice/app", "alice/built"):
            hub.push(name, "1.0", who="alice")
            hub.share(name, "wendy", Role.WRITE)
        yield hub


def test_a_webhook_is_managed_in_the_web_ui(yard):
    alice = Visitor(yard, "alice")
    base = "/r/alice/app/webhooks"
    assert 'href="/r/alice/app/webhooks"' in alice.open("/r/alice/app")
    assert alice.submit(base, name="ci", url="ftp://x").status == 400
    assert "must begin with https://" in alice.page
    with Receiver() as receiver:
        answer = alice.send(base, name="ci", url=receiver.url)
        secret = re.search(r'command wrap">([\w-]{43})<', alice.page)[1]
        assert answer.status == 200
        assert secret not in alice.open(base)
        hook = re.search(rf'{base}/\d+"', alice.page)[0].rstrip('"')
        assert secret not in alice.open(hook)
        assert alice.send(f"{hook}/test").status == 200
        receiver.wait_for(1)
        headers, body = receiver.got[0]
        assert headers["X-Hub-Event"] == "test"
        assert headers["X-Hub-Signature-256"] == sign(body, secret)
        wait_until(lambda: alice.open(alice.path) and "HTTP 200" in alice.page)
        assert "thanks" in alice.page
        assert headers["X-Hub-Delivery"] in alice.page
        # a push, and its replay
        yard.push("alice/app", "2.0", who="wendy")
        payload = receiver.wait_for(2)[1]
        assert (payload["push_data"]["tag"], payload["push_data"]["pusher"]) == ("2.0", "wendy")
        alice.open(hook)
        delivery = receiver.got[1][0]["X-Hub-Delivery"]
        alice.send(f"{hook}/deliveries/{delivery}/replay")
        receiver.wait_for(3)
        assert receiver.got[2][1] == receiver.got[1][1]
        assert receiver.got[2][0]["X-Hub-Delivery"] != delivery
        # another secret, off, gone
        alice.send(f"{hook}/secret", follow=False)
        assert re.search(r'command wrap">([\w-]{43})<', alice.page)[1] != secret
        assert "Enable" in alice.send(f"{hook}/switch", on="no")
        alice.send(f"{hook}/remove")
        assert alice.open(hook).status == 404


@pytest.mark.parametrize("who", ["wendy", "eve", ""])
def test_only_users_who_may_change_settings_see_them(yard, who):
    visitor = Visitor(yard, who)
    for tail in ("webhooks", "webhooks/1", "builds", "builds/settings", "builds/1"):
        assert visitor.open(f"/r/alice/app/{tail}").status == (403 if who else 303), tail
    assert "/r/alice/app/webhooks" not in visitor.open("/r/alice/app")
    tool = Tool(yard, who)
    for path in ("webhooks", "builds", "autobuild"):
        answer = tool.get(f"/v2/repositories/alice/app/{path}")
        assert answer.status == (403 if who else 401)


def test_a_webhook_is_managed_through_the_api(yard):
    alice = Tool(yard, "alice")
    base = "/v2/repositories/alice/app"
    with Receiver() as receiver:
        made = alice.add_webhook("alice/app", "by api", receiver.url)
        assert made.status == 201
        assert made.json["secret"]
        assert alice.add_webhook("alice/app", "by api", receiver.url).status == 409
        listed = alice.get(f"{base}/webhooks/").json
        assert listed["count"] == 1
        assert "secret" not in listed["results"][0]
        webhook_path = f"{base}/webhook_pipeline/by%20api"
        sent = alice.post(f"{webhook_path}/test")
        assert sent.status == 202
        delivery = f"{webhook_path}/deliveries/{sent.json['id']}"
        wait_until(lambda: alice.get(delivery).json["state"] == "delivered")
        document = alice.get(delivery).json
        assert document["payload"]["push_data"]["tag"] == "test"
        assert [attempt["status"] for attempt in document["history"]] == [200]
        assert alice.post(f"{delivery}/replay").status == 202
        assert len(receiver.wait_for(2)) == 2
        assert alice.get(f"{webhook_path}/deliveries").json["count"] == 2
        assert alice.delete(f"{webhook_path}/").status == 204
        assert alice.delete(f"{webhook_path}/").status == 404
        assert alice.add_webhook("alice/app", "own", receiver.url, secret="short").status == 400
        made = alice.add_webhook("alice/app", "own", receiver.url, secret="s" * 16)
        assert made.json["secret"] == "s" * 16
        assert alice.delete(f"{base}/webhook_pipeline/own").status == 204


def test_a_webhook_to_localhost_is_refused_unless_its_network_is_allowed(tmp_path):
    with WholeHub(tmp_path, "alice") as hub, Receiver() as receiver:
        hub.push("alice/app", "1", who="alice")
        alice = Tool(hub, "alice")
        base = "/v2/repositories/alice/app/webhook_pipeline"
        assert alice.add_webhook("alice/app", "x", receiver.url).status == 201
        sent = alice.post(f"{base}/x/test").json["id"]
        path = f"{base}/x/deliveries/{sent}"
        wait_until(lambda: "public address" in alice.get(path))
        document = alice.get(path).json
        assert document["state"] == "pending"
        assert document["history"][0]["error"] == "127.0.0.1 isn't a public address"
        assert not receiver.got


def build_settings(yard):
    alice = Visitor(yard, "alice")
    base = "/r/alice/built/builds"
    alice.send(f"{base}/source", url="https://git.example.org/team/app.git")
    return alice, base


def start_build(yard, alice, base):
    """Return the page, the number and the log file of a new build."""
    started = alice.send(f"{base}/start", kind="branch", ref="main", follow=False)
    page = started.headers["Location"].partition("?")[0]
    number = int(page.rpartition("/")[2])
    return page, number, yard.root / "builds" / f"{number}.log"


def watch(visitor, page, until):
    """Open a page that goes on; return connection, answer, and the bytes up to `until`."""
    connection = visitor.hub.connect()
    connection.request("GET", page, headers={"Cookie": visitor.cookie})
    answer = connection.getresponse()
    seen = b""
    while until not in seen:
        seen += answer.read1()
    return connection, answer, seen


def test_linking_a_source_and_its_rules(yard):
    alice, base = build_settings(yard)
    assert "no build engine" in alice.open(base)
    assert alice.send(f"{base}/source", url="file:///etc").status == 400
    assert "File URLs are disabled" in alice.page
    assert "/^(main|master)$/" in alice.open(f"{base}/settings")
    assert "deploy key" not in alice.page.partition("Unlink")[0]
    assert alice.send(f"{base}/settings/rules", **RULE, **{"source-1": "/(/"}).status == 400
    assert "isn&#39;t a regular expression" in alice.page
    assert 'value="/(/"' in alice.page, "what was typed isn't lost"
    assert 'value="main"' in alice.send(f"{base}/settings/rules", **RULE)
    assert "/^(main|master)$/" not in alice.page
    assert alice.send(f"{base}/settings/arguments", arguments="oops").status == 400
    assert "WORD=&lt;ahoy&gt;" in alice.send(f"{base}/settings/arguments", arguments="WORD=<ahoy>")
    assert '<option value="300" selected>' in alice.send(f"{base}/settings/poll", poll="300")
    assert alice.send(f"{base}/settings/poll", poll="7").status == 400
    assert "ssh-ed25519 " in alice.send(f"{base}/source", url="git@git.example.org:team/app.git")
    assert 'value="main"' in alice.page, "rules stay when the address changes"


def test_a_build_is_watched_while_it_runs_without_a_script(yard):
    alice, base = build_settings(yard)
    alice.send(f"{base}/settings/rules", **RULE)
    assert alice.send(f"{base}/start", kind="branch", ref="other").status == 400
    assert "no build rule matches the branch other" in alice.page.lower()
    page, number, log = start_build(yard, alice, base)
    log.write_text("Step 1 <b>\n")
    connection, answer, seen = watch(alice, page, b"Step 1 &lt;b&gt;")
    assert b"Pending" in seen
    assert b"</html>" not in seen
    with log.open("a") as out:
        out.write("Step 2 ö\n")
    while "Step 2 ö".encode() not in seen:
        seen += answer.read1()
    yard.write(queue.finish, number, BuildStatus.SUCCESS, digest="sha256:1")
    seen += answer.read()
    assert b"Build success." in seen
    assert seen.rstrip().endswith(b"</html>")
    assert "script-src 'self';" in answer.headers["Content-Security-Policy"]
    connection.close()
    assert "Step 1 &lt;b&gt;" in alice.open(page)
    assert "Build again" in alice.page
    text = alice.open(f"{page}/log")
    assert text.headers["Content-Type"] == "text/plain; charset=utf-8"
    assert text.body.decode() == "Step 1 <b>\nStep 2 ö\n"
    # again, and cancelled before it begins
    alice.send(f"{page}/again", follow=False)
    second = f"{base}/{number + 1}"
    assert "cancelled before it started" in alice.send(f"{second}/cancel")
    alice.send("/theme", theme="system")  # another form between them: no double click
    assert alice.send(f"{second}/cancel").status == 409


@pytest.mark.parametrize("loss", ["role", "session"])
def test_a_user_who_loses_permission_sees_no_more_of_a_log(yard, loss):
    alice, base = build_settings(yard)
    alice.send(f"{base}/settings/rules", **RULE)
    alice.submit("/r/alice/built/collaborators", name="eve", role="admin")
    alice.open(base)
    page, _, log = start_build(yard, alice, base)
    log.write_text("Step 1\n")
    eve = Visitor(yard, "eve")
    connection, answer, seen = watch(eve, page, b"Step 1")
    if loss == "role":
        alice.submit("/r/alice/built/collaborators", name="eve", role="none")
    else:
        eve.send("/logout")
    with log.open("a") as out:
        out.write("Step 2, which isn't for eve\n")
    seen += answer.read()
    connection.close()
    assert b"Step 2" not in seen
    assert seen.rstrip().endswith(b"</html>")
    alice.send(f"{page}/cancel")


def test_builds_by_the_api_and_by_a_git_server(yard):
    alice = Tool(yard, "alice")
    base = "/v2/repositories/alice/app"
    assert alice.get(f"{base}/autobuild").status == 404
    wrong = alice.put(f"{base}/autobuild", source_url="https://u:p@h/x")
    assert wrong.status == 400
    rules = [{"source": "main", "docker_tag": "m"},
             {"source": "slow", "docker_tag": "s", "autobuild": False}]  # fmt: skip
    given = {
        "source_url": "https://git.example.org/a.git",
        "envvars": {"A": "1"},
        "poll_interval": 0,
    }
    source = yard.source = alice.put(f"{base}/autobuild", **given, build_settings=rules).json
    assert source["envvars"] == {"A": "1"}
    assert alice.put(f"{base}/autobuild", poll_interval=60).json == source | {"poll_interval": 60}
    told = tell(yard)
    assert told.status == 202
    (number,) = told.json["builds"]
    assert tell(yard, "slow").json == {"builds": []}, "built when somebody asks"
    refused = tell(yard, secret="wrong")
    unknown = tell(yard, path="/hooks/0")
    assert refused.status == unknown.status == 403
    assert refused.body == unknown.body
    big = yard.post(urlsplit(source["trigger_url"]).path, b"x" * (9 << 20))
    assert big.status == 400
    document = alice.get(f"{base}/builds/{number}").json
    assert (document["state"], document["cause"], document["docker_tag"]) == (
        "pending",
        "push",
        "m",
    )
    assert document["commit"] == "a" * 40
    made = alice.post(f"{base}/builds", source_name="slow")
    assert made.status == 202
    assert made.json["builds"][0]["requested_by"] == "alice"
    assert alice.post(f"{base}/builds", source_name="none").status == 400
    assert alice.get(f"{base}/builds").json["count"] == 2
    assert alice.post(f"{base}/builds/{number}/cancel").status == 202
    assert alice.get(f"{base}/builds/{number}").json["state"] == "cancelled"
    assert alice.get(f"{base}/builds/{number}/log").body == b""
    other = Tool(yard, "alice").get(f"/v2/repositories/alice/built/builds/{number}")
    assert other.status == 404, "another repository's build"
    assert alice.delete(f"{base}/autobuild").status == 204
    assert tell(yard).status == 403


def test_secrets_are_encrypted_in_the_database(yard):
    held = b"".join(path.read_bytes() for path in yard.root.glob("hub.db*"))
    assert b"WORD=<ahoy>" not in held
    assert b"PRIVATE KEY" not in held
