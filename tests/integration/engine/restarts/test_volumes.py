"""Snapshots, rollbacks, clones, renames and archives of volumes; whose anonymous ones are."""

import json

import pytest

from faults.undo import describe_tree, fill_tree, kill_undoing
from integration.engine.scenes import list_events, list_states, list_volumes, refuse
from integration.harness import BUSYBOX, eventually
from integration.killing import wait_until
from integration.scripted_registry import layer_tar


@pytest.fixture
def data(engine):
    engine.sampan("volume", "create", "--label", "a=b", "data")
    fill_tree(locate(engine, "data"))
    return locate(engine, "data")


def locate(engine, name):
    return engine.home / "data/volumes" / name / "_data"


def refuse_copy(engine, *words):
    return refuse(engine.sampan, "volume", *words)


def test_a_rollback_uses_the_last_snapshot_and_can_be_undone(engine, data):
    assert "has no snapshot" in refuse_copy(engine, "rollback", "data")
    engine.sampan("volume", "snapshot", "data", "zero")
    (data / "one").touch()
    saved = describe_tree(data)
    name = engine.sampan("volume", "snapshot", "data").stdout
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
    assert "already" in refuse_copy(engine, "snapshot", "data", "zero")
    assert "invalid snapshot name" in refuse_copy(engine, "snapshot", "data", "../x")
    engine.sampan("volume", "snapshot", "--rm", "data", "zero")
    rows = engine.sampan("volume", "snapshot", "--list", "data").stdout.splitlines()
    assert [row.split()[0] for row in rows] == ["SNAPSHOT", name.strip(), "before-rollback"]


def test_running_containers_are_paused_or_warned_of_and_prevent_a_rollback(engine, data):
    engine.start_idle("db", "-v", "data:/d")
    engine.start_idle("reader", "-v", "data:/d:ro")
    assert "WARNING: db could write" in engine.sampan("volume", "snapshot", "data").stderr
    assert engine.sampan("volume", "clone", "--pause", "data", "twin").stderr == ""
    assert describe_tree(locate(engine, "twin")) == describe_tree(data)
    engine.sampan("exec", "-d", "db", "sh", "-c", "while echo >>/d/a; do echo >>/d/z; done")
    eventually((data / "z").exists)
    engine.sampan("volume", "clone", "--pause", "data", "still")
    first, last = ((locate(engine, "still") / name).stat().st_size for name in "az")
    assert first - last in {0, 1}
    assert [
        event for event in list_events(engine) if "pause" in event["Action"]
    ] == []  # for proxies
    assert "stop db, reader first" in refuse_copy(engine, "rollback", "data")
    assert "in use" in refuse_copy(engine, "rename", "data", "new")
    assert "exists" in refuse_copy(engine, "clone", "data", "twin")


def test_a_renamed_volume_keeps_labels_and_snapshots_and_is_not_anonymous(engine, data):
    engine.sampan("volume", "snapshot", "data")
    engine.sampan("volume", "rename", "data", "new")
    engine.sampan("volume", "rollback", "new")
    assert json.loads(engine.sampan("volume", "inspect", "new").stdout)[0]["Labels"] == {"a": "b"}
    anonymous = engine.sampan("volume", "create").stdout.strip()
    assert "exists" in refuse_copy(engine, "rename", anonymous, "new")
    engine.sampan("volume", "rename", anonymous, "named")
    engine.sampan("volume", "prune", "-f")
    assert engine.docker("volume", "ls", "-q").stdout.split() == ["named", "new"]


def test_an_export_fills_a_new_or_an_empty_volume(engine, data, tmp_path):
    def describe(name):
        """Leave out what a tar doesn't keep: fractions of seconds, and holes."""
        tree = describe_tree(locate(engine, name))
        return {path: (*entry[:3], *entry[4:5], *entry[6:]) for path, entry in tree.items()}

    archive = tmp_path / "data.tar"
    engine.sampan("volume", "export", "-o", archive, "data")
    engine.sampan("volume", "create", "empty")
    engine.sampan("volume", "import", "empty", archive)
    engine.sampan("volume", "import", "new", "-", stdin=archive.read_bytes())
    assert describe("empty") == describe("new") == describe("data")
    assert "isn't empty" in refuse_copy(engine, "import", "new", archive)
    archive.write_bytes(archive.read_bytes()[:100_000])
    refuse_copy(engine, "import", "half", archive)
    assert "no such volume" in refuse_copy(engine, "export", "half")


def test_kills_lose_and_duplicate_nothing():
    assert kill_undoing(4, seed=1).faults == []


def list_folders(engine):
    """Return the volumes' folders, which must be those that the engine lists."""
    names = {path.name for path in engine.home.glob("data/volumes/[!.]*")}
    assert names == list_volumes(engine)
    return names


def test_an_interrupted_creation_leaves_no_volume(engine):
    engine.docker("volume", "create", "mine")
    users = engine.docker("volume", "create").stdout.strip()
    files = layer_tar({f"full/{number}": b"" for number in range(6000)})  # time to be killed in
    engine.docker("import", "-c", "VOLUME /full", "-c", "CMD x", "-", "full", stdin=files)
    with engine.client("create", "full"):
        wait_until(lambda: any(engine.home.glob("data/volumes/*/_data/0")), "no volume is filled")
        engine.restart()
    assert list_states(engine) == {}, "the daemon was killed too late"
    assert list_folders(engine) == {"mine", users}


def test_anonymous_volumes_that_rm_does_not_remove_are_retained(engine):
    volumes = {}
    for name in ("kept", "gone", "living", "shared"):
        before = list_folders(engine)
        engine.docker("create", "--name", name, "-v", "/v", BUSYBOX)
        (volumes[name],) = list_folders(engine) - before
    engine.docker("create", "--volumes-from", "shared", BUSYBOX)
    engine.docker("rm", "kept")
    engine.docker("rm", "-v", "gone", "shared")
    del volumes["gone"]
    assert list_folders(engine) == set(volumes.values())
    engine.restart()
    assert list_folders(engine) == set(volumes.values())
