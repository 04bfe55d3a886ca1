"""kill -9 while a repository gets another name: it has one of the two, and all that was in it."""

import http.client
import signal
import sqlite3
import threading
import time
from contextlib import closing, suppress

import pytest

from integration.hub.hubs import running_hub
from integration.killing import held_commits, wait_until
from unit.hub.whole import Tool


@pytest.fixture
def hub(tmp_path):
    with running_hub(tmp_path, "--public-by-default") as hub:
        hub.add_user("bob")
        yield hub


def begin_renaming(bob, before, after):
    """The thread that asks, and whose hub may die."""

    def ask():
        with suppress(OSError, http.client.HTTPException):
            bob.patch(f"/v2/repositories/bob/{before}", name=after)

    asking = threading.Thread(target=ask)
    asking.start()
    return asking


def names(hub):
    with closing(sqlite3.connect(f"file:{hub.root}/hub.db?mode=ro", uri=True)) as rows:
        return [name for (name,) in rows.execute("SELECT name FROM repositories")]


def find_manifest(hub, name):
    answer = hub.docker(f"bob/{name}", "bob").get(f"/v2/bob/{name}/manifests/1")
    return answer.headers.get("Docker-Content-Digest")


def test_a_killed_rename_is_atomic(hub):
    (digest, _) = hub.push("bob/n0", "1", who="bob")
    bob = Tool(hub, "bob")

    def check(name, *, others=()):
        assert names(hub) == [name]
        manifests = {repository: find_manifest(hub, repository) for repository in (name, *others)}
        assert manifests == dict.fromkeys(manifests, digest)

    with held_commits(hub.root / "hub.db"):
        asking = begin_renaming(bob, "n0", "n1")
        time.sleep(0.3)  # it waits for the database by now
        hub.stop(signal.SIGKILL)
    asking.join()
    hub.start()
    check("n0")
    assert find_manifest(hub, "n1") is None
    asking = begin_renaming(bob, "n0", "n1")
    wait_until(lambda: names(hub) == ["n1"], "the name stays")
    hub.stop(signal.SIGKILL)
    asking.join()
    hub.start()
    check("n1", others=["n0"])
    begin_renaming(bob, "n1", "n0").join()
    check("n0", others=["n1"])
