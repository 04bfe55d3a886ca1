"""Folders that containers have lost or left, and names that mean two things."""

import shutil

import pytest

from integration.backup.scenes import await_status, list_backups, mounted_disk, write_files
from integration.engine.scenes import refuse, write_project
from integration.harness import BUSYBOX

pytestmark = pytest.mark.timeout(600)


def test_a_mounted_directory_that_differs_from_its_host_path_is_detected(engine, tmp_path):
    data = tmp_path / "data"
    media = tmp_path / "media"
    write_files(tmp_path, {"data/rows": "rows", "media/disk/early": "x", "ini": "old", "db": "old"})
    files = f"-v{tmp_path}/ini:/ini", f"-v{tmp_path}/db:/db"
    engine.start_idle("pg", f"-v{data}:/d", f"-v{media}:/m", *files)
    engine.docker("exec", "pg", "sh", "-c", "sleep 0.02; echo early >>/ini")
    for name in ("ini", "db"):
        (tmp_path / name).unlink()  # as an editor saves it, which alone is no lack
        (tmp_path / name).write_text("new")
    engine.docker("exec", "pg", "sh", "-c", "sleep 0.02; echo row >>/db")
    shutil.copytree(data.rename(tmp_path / "data.bak"), data)
    with mounted_disk(media / "disk"):
        said = refuse(engine.sampan, "backup")
    for path in (data, media / "disk"):
        assert f"pg uses a different directory than the one now at {path}:" in said
    assert f"pg uses a different file than the one now at {tmp_path}/db:" in said
    assert f"{tmp_path}/ini" not in said
    engine.docker("restart", "-t0", "pg")
    engine.sampan("backup")
    shutil.rmtree(data)
    assert f"now at {data}: restart it" in refuse(engine.sampan, "restore", data)
    assert (data / "rows").read_text() == "rows"


def test_a_database_log_in_the_container_layer_makes_the_backup_incomplete(engine, tmp_path):
    files = {"alone.db": "SQLite format 3\0", "whole.db": "SQLite format 3\0", "whole.db-wal": "x"}
    write_files(tmp_path, files)
    engine.start_idle("app", *(f"-v{tmp_path}/{name}:/{name}" for name in files))
    engine.docker("exec", "app", "sh", "-c", "echo rows >/alone.db-wal")
    said = refuse(engine.sampan, "backup")
    assert "/alone.db-wal of app" in said
    assert "whole.db" not in said


def test_the_last_backup_of_a_project_that_is_down_is_retained(engine, tmp_path):
    shop = tmp_path / "shop"
    write_files(shop, {"data/rows": "rows"})
    service = {"image": BUSYBOX, "command": "true", "volumes": ["./data:/d"]}
    compose = write_project(shop, {"db": service})
    engine.sampan(*compose, "up", "-d")
    engine.sampan("backup", "--keep", "last=1")
    [full] = list_backups(engine)
    engine.sampan(*compose, "down")
    note = f"{shop}/compose.yaml, {shop}/data. Backup {full['ID']} contains them and is retained"
    assert note in engine.sampan("backup").stderr
    shutil.rmtree(shop)
    engine.sampan("backup")
    assert [backup["ID"] for backup in list_backups(engine)][1:] == [full["ID"]]
    await_status(engine, "No longer backed up")
    engine.sampan("backup", "--exclude", shop)
    assert len(list_backups(engine)) == 1


def test_a_container_path_is_not_mistaken_for_one_in_a_volume_of_the_same_name(engine, tmp_path):
    with mounted_disk(tmp_path / "disk") as disk:
        write_files(disk, {"cfg/ini": "host's"})
        engine.start_idle("kuma", "-vkuma:/data", f"-v{disk}/cfg:/config", "-vup:/data/up")
        engine.docker(
            "exec", "kuma", "sh", "-c", "mkdir /data/config; echo own >/data/config/other"
        )
        engine.sampan("backup")
        engine.remove_containers()
    said = refuse(engine.sampan, "restore", "--replace", "kuma:/config")
    assert f"write kuma:config; for the path in the container, {disk}/cfg" in said
    done = engine.sampan("restore", "kuma:/config/ini")
    assert (disk / "cfg/ini").read_text() == "host's"
    assert f"was on a disk at {disk}, which isn't mounted" in done.stderr
    done = engine.sampan("restore", "kuma:/data", "--as", tmp_path / "copy")
    assert "kuma:/data/up is a separate mount, and is skipped" in done.stderr
    assert (tmp_path / "copy/config/other").exists()


def test_an_sqlite_file_is_not_silently_separated_from_its_log(engine, tmp_path):
    data = tmp_path / "data"
    write_files(data, {"app.db": "SQLite format 3\0", "app.db-wal": "rows"})
    engine.sampan("backup", "--include", data)
    (data / "app.db").write_text("newer")
    said = refuse(engine.sampan, "restore", "--replace", data / "app.db")
    assert f"SQLite would apply {data}/app.db-wal" in said
    assert (data / "app.db").read_text() == "newer"
    said = refuse(engine.sampan, "restore", data / "app.db", "--as", tmp_path / "copy")
    assert f"restore that too, as {tmp_path}/copy-wal" in said
    assert (tmp_path / "copy").exists()


def test_a_missing_saved_compose_file_gives_advice_and_its_backup_is_retained(engine, tmp_path):
    shop = tmp_path / "shop"
    write_files(shop, {".env": "A=1"})
    engine.sampan(*write_project(shop, {"db": {"image": BUSYBOX, "command": "true"}}), "create")
    engine.sampan("backup")
    shop.rename(tmp_path / "moved")
    engine.sampan("backup", "--keep", "last=1")
    assert len(list_backups(engine)) == 2
    await_status(engine, f"{shop}/compose.yaml no longer exists")


def test_a_project_that_returns_after_down_only_needs_the_next_backup(engine, tmp_path):
    shop = tmp_path / "shop"
    write_files(shop, {".env": "A=1"})
    compose = write_project(shop, {"db": {"image": BUSYBOX, "command": "true"}})
    for command in ("create", "down"):
        engine.sampan(*compose, command)
        engine.sampan("backup")
    engine.sampan(*compose, "create")
    await_status(engine, "No backup has")
    status = engine.sampan("status", check=False).stdout
    assert "no longer exists" not in status
    assert "sampan backup --" not in status
