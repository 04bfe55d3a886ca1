"""What a restore leaves in place, and what the results claim."""

import json
import subprocess

from integration.backup.scenes import KEY, write_files
from integration.engine.scenes import refuse, write_project
from integration.harness import BUSYBOX, eventually


def read_files(root):
    files = [path for path in root.rglob("*") if path.is_file()]
    return {str(path.relative_to(root)): path.read_text() for path in files}


def test_replace_keeps_files_that_are_excluded_from_backups(engine):
    root = engine.home / "data/volumes/media/_data"
    engine.docker("volume", "create", "media")
    saved = {"films/list": "first"}
    left_out = {"films/a.mkv": "film", "films/cache/b": "picture"}
    write_files(root, saved | left_out)
    engine.sampan("backup", "--exclude", "*.mkv", "--exclude", root / "films/cache")
    left_out["films/new/c.mkv"] = "film"
    for target in ("media", "media:films"):
        write_files(root, {**left_out, "films/list": "second", "films/new/notes": "second"})
        (root / "films/new").chmod(0o750)
        engine.sampan("restore", "--replace", target)
        assert read_files(root) == saved | left_out
        assert (root / "films/new").stat().st_mode & 0o777 == 0o750


def test_a_failure_to_remove_old_backups_does_not_mark_the_backup_as_failed(engine, tmp_path):
    engine.docker("volume", "create", "rows")
    engine.sampan("backup", "--keep", "last=1")
    repository = tmp_path / "repository"
    words = ["/usr/bin/restic", "--no-cache", "-q", "-r", repository, "backup", "--stdin"]
    with subprocess.Popen(words, env={"RESTIC_PASSWORD": KEY}, stdin=subprocess.PIPE):
        eventually(lambda: any((repository / "locks").iterdir()))
        assert "removing old backups" in refuse(engine.sampan, "backup")
    assert "failed" not in engine.sampan("backup", "ls").stderr


def test_the_restore_test_names_a_swarm_s_service_that_it_cannot_start(engine):
    labels = ("-lcom.docker.swarm.task.id=1", "-lcom.docker.swarm.service.name=shop_db")
    engine.start_idle("shop_db.1.1", "-vrows:/d", *labels)
    engine.sampan("backup")
    assert "passed the test; not tested: service shop_db" in engine.sampan("backup", "test").stdout


def test_a_restore_starts_no_container_whose_configs_are_still_missing(engine, tmp_path):
    service = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL", "configs": ["c"]}
    compose = write_project(tmp_path, {"web": service}, configs={"c": {"content": "inline"}})
    engine.sampan(*compose, "up", "-d")
    engine.sampan("backup")
    engine.sampan(*compose, "down")
    engine.sampan(*compose, "create")
    assert "the restore didn't start p-web-1" in refuse(engine.sampan, "restore")
    assert engine.read_state("p-web-1")["Status"] == "created"


def test_a_backup_s_content_names_the_projects(engine, tmp_path):
    service = {"image": BUSYBOX, "volumes": ["./data:/d"]}
    (tmp_path / "data").mkdir()
    engine.sampan(*write_project(tmp_path, {"web": service}), "create")
    engine.sampan("backup")
    rows = json.loads(engine.sampan("backup", "files", "--json").stdout)
    assert {row["Name"]: row["Projects"] for row in rows}[f"{tmp_path}/compose.yaml"] == ["p"]
    assert "it has p" in refuse(engine.sampan, "restore", "--project", "q")
    assert "doesn't have web:/d/lost" in refuse(engine.sampan, "restore", "web:/d/lost")


def test_a_project_that_has_moved_is_up_to_date_and_needs_another_repository(engine, tmp_path):
    service = {"image": BUSYBOX, "command": "sleep 600", "init": True, "volumes": ["pages:/d"]}
    compose = write_project(tmp_path, {"web": service}, volumes={"pages": {}})
    engine.sampan(*compose, "up", "-d")
    engine.sampan(*compose, "stop")
    engine.sampan("backup")
    engine.sampan(*compose, "down", "-v")
    (engine.home / "data/backup/settings.json").unlink()
    source = ("--from", tmp_path / "repository", "--key-file", tmp_path / "key")
    said = engine.sampan("restore", *source, "--project", "p").stdout
    assert "Give it its own repository" in said
    plan = refuse(engine.sampan, *compose, "--dry-run", "up", "-d", status=2)
    assert "p-web-1: it is up to date" in plan
