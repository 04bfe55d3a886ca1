"""kill -9 while a repository gets another name: it has one of the two, and all that was in it."""

import base64
import hashlib
import http.client
import json
import signal
import sqlite3
import threading
import time
from contextlib import closing, suppress

import pytest

from integration.hub.hubs import running_hub
from integration.killing import held_commits, wait_until

pytestmark = pytest.mark.integration

PASSWORD = "ahoy-ahoy-7"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"


@pytest.fixture
def hub(tmp_path):
    with running_hub(tmp_path, "--public-by-default") as found:
        added = found.sampan("user", "add", "--password-stdin", "bob", stdin=PASSWORD + "\n")
        assert added.returncode == 0, added.stderr
        yield found


def registry_token(hub, name):
    basic = base64.b64encode(f"bob:{PASSWORD}".encode()).decode()
    path = f"/token?service=sampan-hub&scope=repository:{name}:pull,push"
    answer = hub.call("GET", path, Authorization=f"Basic {basic}")
    return "Bearer " + json.loads(answer.body)["token"]


def push(hub, name):
    """The digest of a manifest."""
    header, content = registry_token(hub, name), b"{}"
    digest = "sha256:" + hashlib.sha256(content).hexdigest()
    path = f"/v2/{name}/blobs/uploads/?digest={digest}"
    assert hub.call("POST", path, content, Authorization=header).status == 201
    part = {"digest": digest, "size": len(content), "mediaType": "application/x"}
    payload = json.dumps({"schemaVersion": 2, "config": part, "layers": [part]}).encode()
    path = f"/v2/{name}/manifests/1"
    answer = hub.call("PUT", path, payload, Authorization=header, Content_Type=MANIFEST)
    assert answer.status == 201
    return "sha256:" + hashlib.sha256(payload).hexdigest()


def log_in(hub):
    login = json.dumps({"username": "bob", "password": PASSWORD}).encode()
    return json.loads(hub.call("POST", "/v2/users/login", login).body)["token"]


def begin_renaming(hub, token, before, after):
    """The thread that asks, and whose hub may die."""
    path, change = f"/v2/repositories/bob/{before}", json.dumps({"name": after}).encode()

    def ask():
        with suppress(OSError, http.client.HTTPException):
            hub.call("PATCH", path, change, Authorization=f"JWT {token}")

    asking = threading.Thread(target=ask)
    asking.start()
    return asking


def names(hub):
    with closing(sqlite3.connect(f"file:{hub.root}/hub.db?mode=ro", uri=True)) as rows:
        return [name for (name,) in rows.execute("SELECT name FROM repositories")]


def find_manifest(hub, name):
    answer = hub.call(
        "GET", f"/v2/bob/{name}/manifests/1", Authorization=registry_token(hub, f"bob/{name}")
    )
    return answer.headers.get("Docker-Content-Digest")


def test_a_killed_renaming_is_done_or_not(hub):
    digest, token = push(hub, "bob/n0"), log_in(hub)

    def check(name, *, others=()):
        assert names(hub) == [name]
        found = {one: find_manifest(hub, one) for one in (name, *others)}
        assert found == dict.fromkeys(found, digest)

    with held_commits(hub.root / "hub.db"):
        asking = begin_renaming(hub, token, "n0", "n1")
        time.sleep(0.3)  # it waits for the database by now
        hub.stop(signal.SIGKILL)
    asking.join()
    hub.start()
    check("n0")
    assert find_manifest(hub, "n1") is None
    asking = begin_renaming(hub, token, "n0", "n1")
    wait_until(lambda: names(hub) == ["n1"], "the name stays")
    hub.stop(signal.SIGKILL)
    asking.join()
    hub.start()
    check("n1", others=["n0"])
    begin_renaming(hub, token, "n1", "n0").join()
    check("n0", others=["n1"])
