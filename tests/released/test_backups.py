"""The backups of a release are known after the upgrade, and restore over live data."""

import pytest

from integration.backup.scenes import make_repository
from integration.engine.scenes import list_states, write_project
from integration.harness import BUSYBOX, eventually, running_engine
from released.test_engines import WITH_BACKUPS, Upgraded

pytestmark = pytest.mark.timeout(300)

IDLE = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL"}
DUMP = "org.sampan.backup.dump=echo rows"


@pytest.mark.parametrize("commit", WITH_BACKUPS)
def test_a_backup_of_a_release_restores_beside_live_data(commit, tmp_path):
    with Upgraded(commit).running() as engine:
        services = {
            "app": {**IDLE, "volumes": ["cache:/cache", "./uploads:/uploads"]},
            "db": {**IDLE, "volumes": ["cache:/cache", "data:/data"]},
        }
        compose = write_project(tmp_path, services, volumes={"cache": {}, "data": {}})
        engine.old(*compose, "up", "-d")
        engine.write_volume("p_data", "first")
        engine.old("backup", "--to", *make_repository(tmp_path), "--schedule", "off", timeout=200)

        engine.upgrade()
        status = eventually(
            lambda: (got := engine.call("GET", "/backups/status"))["is_known"] and got
        )
        assert status["last_good"]["backup"] in engine.new("backup", "ls")
        assert status["unsaved"] == []

        engine.new("restore")  # nothing is lost
        engine.new("rm", "-f", "p-db-1")
        engine.new("volume", "rm", "p_data")
        assert "Kept volume p_cache: it exists" in engine.new("restore")
        assert list_states(engine) == {"p-app-1": "running", "p-db-1": "running"}

        engine.write_volume("p_data", "second")
        engine.new("stop", "p-db-1")
        engine.new("restore", "--replace", "p_data:file")
        assert engine.run_script("ls /d; cat /d/*", "-vp_data:/d").stdout == "file\nfirst\n"


@pytest.mark.parametrize("commit", ["50a74116", pytest.param("a7d1a0ca", marks=pytest.mark.slow)])
def test_a_release_fails_to_restore_a_new_backup_before_it_creates_anything(commit, tmp_path):
    """50a74116 would ignore a site's login, and serve the site without a password."""
    source = make_repository(tmp_path)
    with running_engine() as engine:
        engine.start_idle("site", "-v", "data:/data")
        engine.sampan("backup", "--to", *source, "--schedule", "off", timeout=200)
    with Upgraded(commit).running(busybox=False) as engine:
        words = [engine.released, "restore", "--from", *source]
        refusal = engine._run(words, check=False, timeout=200)
        assert refusal.returncode == 1
        assert "$.version" in engine.log.read_text()
        assert engine.old("ps", "-aq") + engine.old("volume", "ls", "-q") == ""

        engine.upgrade()
        engine.new("restore", "--from", *source, timeout=200)
        assert list_states(engine) == {"site": "running"}


def test_dumps_configured_in_the_first_release_do_not_stop_silently(tmp_path):
    with Upgraded("42acd119").running() as engine:
        source = make_repository(tmp_path)
        (tmp_path / "Dockerfile").write_text(
            'FROM busybox\nLABEL org.sampan.backup.dump="echo rows"'
        )
        engine.old("build", "-t", "db", tmp_path)
        run = ("run", "-d", "--stop-signal", "KILL", "--name")
        engine.old(*run, "inherits", "db", "sleep", "600")
        engine.old(*run, "labelled", "-l", DUMP, "db", "sleep", "600")
        engine.old("backup", "--to", *source, "--schedule", "off", timeout=200)
        for words in (
            ("restore", "--project", "p"),
            ("backup", "--exclude", "rows"),
            ("backup", "--dry-run"),
            ("restore", "--swarm"),
            ("restore", "--abort"),
        ):
            assert "this engine is too old" in engine.sampan(*words, check=False).stderr

        engine.upgrade()
        engine.new("rm", "-f", "labelled")
        engine.new("restore")
        done = engine.sampan("backup")
        assert "Dumping labelled" in done.stdout
        assert "inherits isn't dumped" in done.stderr
        assert "inherits isn't dumped" in engine.sampan("status", check=False).stdout
