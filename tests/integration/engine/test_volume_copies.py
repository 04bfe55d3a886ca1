"""Snapshots, rollbacks, clones, renames and archives of volumes."""

import json
import time

import pytest

from integration.harness import BUSYBOX
from integration.reliability.undo import describe_tree, fill_tree, kill_undoing


@pytest.fixture
def engine(file_engine):
    file_engine.sampan("volume", "create", "--label", "a=b", "data")
    fill_tree(locate(file_engine, "data"))
    yield file_engine
    file_engine.remove_containers()
    file_engine.sampan("volume", "prune", "-af")
    assert not list(file_engine.home.glob("data/volumes/.removed/*"))


def locate(engine, name):
    return engine.home / "data/volumes" / name / "_data"


def refuse(engine, *words):
    done = engine.sampan("volume", *words, check=False)
    assert done.returncode == 1
    return done.stderr


def test_a_rollback_takes_the_last_snapshot_and_can_be_taken_back(engine):
    data = locate(engine, "data")
    assert "has no snapshot" in refuse(engine, "rollback", "data")
    engine.sampan("volume", "snapshot", "data", "zero")
    (data / "one").touch()
    saved, name = describe_tree(data), engine.sampan("volume", "snapshot", "data").stdout
    (data / "hard").write_text("spoilt")
    spoilt = describe_tree(data)
    for _ in range(2):  # as after a kill: the first one's `before-rollback` must stay
        assert engine.sampan("volume", "rollback", "data").stdout == name
        assert describe_tree(data) == saved
    engine.sampan("volume", "rollback", "data", "before-rollback")
    assert describe_tree(data) == spoilt
    assert engine.sampan("volume", "rollback", "data").stdout == name
    engine.sampan("volume", "clone", "--snapshot", "zero", "data", "early")
    assert describe_tree(locate(engine, "early")).keys() == saved.keys() - {"one"}
    assert "already" in refuse(engine, "snapshot", "data", "zero")
    assert "invalid snapshot name" in refuse(engine, "snapshot", "data", "../x")
    engine.sampan("volume", "snapshot", "--rm", "data", "zero")
    rows = engine.sampan("volume", "snapshot", "--list", "data").stdout.splitlines()
    assert [row.split()[0] for row in rows] == ["SNAPSHOT", name.strip(), "before-rollback"]


def test_running_containers_are_paused_or_warned_of_and_prevent_a_rollback(engine):
    engine.sampan("run", "-d", "--name", "db", "-v", "data:/d", BUSYBOX, "sleep", "600")
    engine.sampan("run", "-d", "--name", "reader", "-v", "data:/d:ro", BUSYBOX, "sleep", "600")
    assert "WARNING: db could write" in engine.sampan("volume", "snapshot", "data").stderr
    assert engine.sampan("volume", "clone", "--pause", "data", "twin").stderr == ""
    assert describe_tree(locate(engine, "twin")) == describe_tree(locate(engine, "data"))
    until = f"{time.time():.6f}"  # a duration would be cut to whole seconds
    asked = ("--since", "1", "--until", until, "--format", "{{.Action}} {{.Actor.Attributes.name}}")
    events = engine.sampan("events", *asked).stdout.splitlines()
    assert [one for one in events if "pause" in one] == ["pause db", "unpause db"]
    assert "stop db, reader first" in refuse(engine, "rollback", "data")
    assert "in use" in refuse(engine, "rename", "data", "new")
    assert "exists" in refuse(engine, "clone", "data", "twin")


def test_a_renamed_volume_keeps_labels_and_snapshots_and_is_not_anonymous(engine):
    engine.sampan("volume", "snapshot", "data")
    engine.sampan("volume", "rename", "data", "new")
    engine.sampan("volume", "rollback", "new")
    assert json.loads(engine.sampan("volume", "inspect", "new").stdout)[0]["Labels"] == {"a": "b"}
    anonymous = engine.sampan("volume", "create").stdout.strip()
    assert "exists" in refuse(engine, "rename", anonymous, "new")
    engine.sampan("volume", "rename", anonymous, "named")
    engine.sampan("volume", "prune", "-f")
    assert engine.docker("volume", "ls", "-q").stdout.split() == ["named", "new"]


def test_an_export_fills_a_new_or_an_empty_volume(engine, tmp_path):
    def describe(name: str):
        """Leave out what a tar doesn't keep: fractions of seconds, and holes."""
        tree = describe_tree(locate(engine, name))
        return {path: (*one[:3], *one[4:5], *one[6:]) for path, one in tree.items()}

    archive = tmp_path / "data.tar"
    engine.sampan("volume", "export", "-o", archive, "data")
    engine.sampan("volume", "create", "empty")
    engine.sampan("volume", "import", "empty", archive)
    engine.sampan("volume", "import", "new", "-", stdin=archive.read_bytes())
    assert describe("empty") == describe("new") == describe("data")
    assert "isn't empty" in refuse(engine, "import", "new", archive)
    archive.write_bytes(archive.read_bytes()[:100_000])
    refuse(engine, "import", "half", archive)
    assert "no such volume" in refuse(engine, "export", "half")


def test_kills_lose_and_duplicate_nothing():
    assert kill_undoing(4, seed=1).faults == []
