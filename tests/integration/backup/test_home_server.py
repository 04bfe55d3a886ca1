"""Backups on a usual server: a repository behind a container, disks that go, files to get back."""

import json
import os
import re
import shutil
import time
import urllib.request
from contextlib import suppress

import pytest

from integration.backup.rest_server import serving_repository
from integration.backup.scenes import (
    KEY,
    list_backups,
    make_repository,
    mounted_disk,
    write_files,
)
from integration.engine.scenes import SERVE, refuse, start_page, write_project
from integration.harness import BUSYBOX, eventually, read_page, running_engine
from integration.small_disk import MIB, SmallDisk, engine_on_small_disk
from support.programs import write_script

pytestmark = pytest.mark.timeout(600)

IDLE = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL"}


def start_gateway(engine):
    """Start a container that logs each request, and return a function that waits for its answer."""
    script = SERVE.replace("httpd -f", "httpd -v -f") + " 2>>/d/log"
    address = start_page(engine.docker, "gateway", "-vqueries:/d", script=script)
    read_page(address)

    def ask():
        with suppress(OSError), urllib.request.urlopen(f"http://{address}/", timeout=100) as page:
            page.read()

    return ask


def test_a_pause_does_not_wait_for_a_repository_behind_the_paused_container(tmp_path):
    repository, *key = make_repository(tmp_path)
    with (
        engine_on_small_disk(size_mib=500) as engine,  # this machine's may be too full for a copy
        serving_repository(repository, before_each=start_gateway(engine)) as port,
    ):
        place = f"rest:http://127.0.0.1:{port}/"
        done = engine.sampan("backup", "--to", place, *key, "--max-pause", "20s", timeout=200)
        assert "Paused container gateway" in done.stdout
        engine.sampan("restore", "queries:log", "--as", tmp_path / "log")
        assert not (engine.home / "data/backup/work").exists()  # no copy stays
    assert "response:200" in (tmp_path / "log").read_text()


def test_without_space_for_a_copy_files_are_read_during_a_time_limited_pause(tmp_path):
    with engine_on_small_disk(size_mib=100) as engine:
        repository, *key = make_repository(tmp_path)
        ask = start_gateway(engine)
        SmallDisk(engine.home / "data").leave(9 * MIB)
        said = engine.sampan("backup", "--dry-run").stderr
        assert "volume queries would be read during its pause" in said
        is_behind = []
        with serving_repository(repository, before_each=lambda: is_behind and ask()) as port:
            place = f"rest:http://127.0.0.1:{port}/"
            engine.docker(
                "exec", "-d", "gateway", "sh", "-c", "while sleep .1; do echo >>/d/n; done"
            )
            done = engine.sampan("backup", "--to", place, *key)
            assert "container gateway is read during its pause" in done.stderr
            is_behind.append(True)
            assert "made no progress for 10 s" in refuse(engine.sampan, "backup")


def test_with_reflinks_a_changed_file_is_saved_despite_its_old_size_and_time(tmp_path_factory):
    folder = tmp_path_factory.mktemp("x")
    with mounted_disk(folder / "d", "xfs", 400) as disk, running_engine(folder=disk) as engine:
        engine.start_idle("bank", "-vrows:/d")
        file = engine.home / "data/volumes/rows/_data/balance"
        source = make_repository(folder)
        for text in ("100", "999"):
            file.write_text(text)
            os.utime(file, (1, 1))
            engine.sampan("backup", "--to", *source)
        engine.sampan("restore", "rows:balance", "--as", folder / "balance")
    assert (folder / "balance").read_text() == "999"


def test_an_unmounted_disk_makes_backups_incomplete_until_the_user_resolves_it(engine, tmp_path):
    photos = tmp_path / "media/photos"
    with mounted_disk(tmp_path / "media"):
        write_files(photos, {"a.jpg": "picture"})
        engine.start_idle("app", f"-v{photos}:/photos")
        engine.sampan("backup", "--keep", "last=1")
        engine.docker("stop", "-t0", "app")
    engine.docker("start", "app")  # which makes the folder
    lack = f"the disk at {photos.parent} isn't mounted"
    assert lack in refuse(engine.sampan, "backup", "--dry-run")
    for _ in range(2):
        assert lack in refuse(engine.sampan, "backup")
    assert [backup["Problems"] for backup in list_backups(engine)] == [1, 0]
    engine.sampan("backup", "--include", photos)
    engine.sampan("backup")


def test_the_last_backup_with_the_content_of_an_emptied_directory_is_retained(engine):
    engine.start_idle("app", "-vcache:/c")
    engine.docker("exec", "app", "sh", "-c", "mkdir /c/d; echo text > /c/d/file")
    engine.sampan("backup", "--keep", "last=1")
    [full] = list_backups(engine)
    engine.docker("exec", "app", "rm", "/c/d/file")
    for _ in range(2):
        engine.sampan("backup")
    assert [backup["ID"] for backup in list_backups(engine)][1:] == [full["ID"]]
    note = f"volume cache was emptied; backup {full['ID']} has its content"
    eventually(lambda: note in " ".join(engine.sampan("status", check=False).stdout.split()))
    assert note in engine.sampan("restore", "cache", "--as", "copy").stderr
    engine.sampan("backup", "--include", "cache")
    assert len(list_backups(engine)) == 1
    assert "emptied" not in engine.sampan("status", check=False).stdout


def test_a_file_deleted_while_restic_reads_does_not_make_the_backup_incomplete(engine, tmp_path):
    write_files(tmp_path, {"downloads/film": "whole"})
    engine.start_idle("player", f"-v{tmp_path}/downloads:/d:ro")
    error = {"message_type": "error", "error": {}, "during": "archival"}
    line = json.dumps({**error, "item": f"{tmp_path}/downloads/part"})
    script = f"[ $1 != backup ] || echo '{line}' >&2; exec /usr/bin/restic \"$@\""
    wrapper = write_script(tmp_path / "bin/restic", script)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")
        engine.restart()
    done = engine.sampan("backup", check=False)
    engine.restart()
    assert done.returncode == 0, done.stderr


def test_a_file_is_found_by_date_and_by_the_names_that_the_owner_knows(engine, tmp_path):
    labels = {"org.sampan.backup.dump": "echo rows"}
    service = {**IDLE, "volumes": ["uploads:/data", "./conf:/etc/app"], "labels": labels}
    write_files(tmp_path, {"shop/conf/ini": "setting", "home/own": "mine"})
    compose = write_project(tmp_path / "shop", {"web": service}, volumes={"uploads": {}})
    engine.sampan(*compose, "up", "-d")
    fill = "mkdir /data/invoices; cd /data/invoices; echo paid > 42.txt; touch a.log"
    engine.docker("exec", "p-web-1", "sh", "-c", fill)
    engine.sampan("backup", "--exclude", "*.log")

    def list_names(*words):
        return [row["Name"] for row in json.loads(engine.sampan(*words, "--json").stdout)]

    assert {"p_uploads", f"{tmp_path}/shop/conf", "--dump p-web-1"} < set(
        list_names("backup", "files")
    )
    assert list_names("backup", "files", "-r", "web:/data") == ["invoices/", "invoices/42.txt"]
    assert re.search(r"ini +7B +\d{4}-", engine.sampan("backup", "files", "web:/etc/app").stdout)
    made = re.search(r"(\d{4}-\d\d-\d\d) \d\d:\d\d", engine.sampan("backup", "ls").stdout)
    names = (
        "uploads:invoices/42.txt",
        "p_uploads:/data/invoices/42.txt",
        "web:/data/invoices/42.txt",
    )
    for name, which in zip(names, (made[0], made[1], "latest"), strict=True):
        engine.sampan("restore", "--backup", which, name, "--as", tmp_path / "home")
        assert (tmp_path / "home/42.txt").read_text() == "paid\n"
        (tmp_path / "home/42.txt").unlink()
    engine.sampan("restore", tmp_path / "shop/conf", "--as", f"{tmp_path}/home/")
    assert sorted(path.name for path in (tmp_path / "home").rglob("*")) == ["conf", "ini", "own"]
    assert engine.sampan("restore", "--dump", "web").stdout == "rows\n"
    earlier = time.strftime("%Y-%m-%d", time.localtime(time.time() - 2 * 86400))
    assert "no backup is that old" in refuse(engine.sampan, "restore", "--backup", earlier)
    assert "mounts /data, /etc/app" in refuse(engine.sampan, "restore", "web:/etc/hosts")
    engine.sampan("backup", "--include", "*.log")
    assert "a.log" in list_names("backup", "files", "uploads:invoices")


def test_an_append_only_repository_keeps_all(engine, tmp_path):
    with serving_repository(tmp_path / "repository", is_append_only=True) as port:
        engine.sampan("backup", "--to", f"rest:http://127.0.0.1:{port}/", "--keep", "last=1")
        engine.sampan("backup", "--keep", "all")
        assert len(list_backups(engine)) == 2


def test_a_key_file_saved_on_windows_works(engine, tmp_path):
    for encoding in ("utf-8-sig", "utf-16"):
        content = f"{KEY}\r\n".encode(encoding)
        (tmp_path / "key.txt").write_bytes(content)
        engine.sampan("backup", "ls", "--key-file", tmp_path / "key.txt")
        engine.sampan("backup", "ls", "--key-file", "-", stdin=content)


@pytest.mark.parametrize("client", ["sampan", "docker"])
def test_all_files_of_a_project_are_restored(engine, tmp_path, client):
    shop = tmp_path / "shop"
    database = {
        "services": {"db": {**IDLE, "env_file": "db.env", "environment": ["P=${PASSWORD}"]}}
    }
    files = {"db/compose.yaml": json.dumps(database), "db/db.env": "A=1", "db/.env": "PASSWORD=x"}
    files |= {".env": "STAGE=live", "envs/live.env": "B=2"}
    write_files(shop, files)
    web = {**IDLE, "env_file": "envs/${STAGE}.env"}
    compose = write_project(shop, {"web": web}, include=["db/compose.yaml"])
    engine.sampan(*compose, "up", "-d")
    if client == "docker":  # it names only the Compose files
        for container in engine.call("GET", "/sampan/definitions")["Containers"]:
            labels = container["Request"]["Labels"]
            del labels["com.docker.compose.project.sampan_files"]
            engine.docker("rm", "-f", container["Name"])
            engine.call("POST", "/sampan/definitions", {"Containers": [container]})
    engine.sampan("backup")
    shutil.rmtree(shop)
    warnings = engine.sampan("backup", "--dry-run").stderr
    assert f"{shop}/compose.yaml isn't on this machine" in warnings
    engine.sampan("restore")
    assert {name: (shop / name).read_text() for name in files} == files


def test_tasks_and_auto_removed_containers_are_dumped(engine):
    dump = ("--stop-signal=KILL", "--network=none", "-lorg.sampan.backup.dump=echo rows")
    task = ("-lcom.docker.swarm.task.id=abc", "-lcom.docker.swarm.service.name=shop_db")
    engine.start_idle("shop_db.1.abc", *dump, *task)
    engine.start_idle("unit", "--rm", *dump)
    engine.start_idle("client", "--rm", "-lcom.docker.compose.oneoff=True", *dump)
    said = engine.sampan("backup").stdout
    assert sorted(re.findall(r"Dumping (\S+)", said)) == ["shop_db.1", "unit"]
    assert engine.sampan("restore", "--dump", "shop_db").stdout == "rows\n"


@pytest.mark.parametrize("ending", ["", "/"])
def test_a_repeated_restore_goes_to_the_same_path_or_fails(engine, tmp_path, ending):
    write_files(tmp_path, {"uploads/first": "1", "other/own": "mine"})
    engine.start_idle("web", "-v", f"{tmp_path}/uploads:/uploads")
    stage = tmp_path / "stage"
    if ending:
        stage.mkdir()
    restore = ("restore", tmp_path / "uploads", "--as")
    engine.sampan("backup")
    engine.sampan(*restore, f"{stage}{ending}", "--replace")
    (tmp_path / "uploads/first").rename(tmp_path / "uploads/second")
    engine.sampan("backup")
    assert "--replace" in refuse(engine.sampan, *restore, f"{stage}{ending}")
    engine.sampan(*restore, f"{stage}{ending}", "--replace")
    assert [path.name for path in stage.iterdir()] == ["second"]

    other = tmp_path / "other"
    if not ending:  # an earlier release may have made it the copy
        assert "could mean" in refuse(engine.sampan, *restore, other, "--replace")
    engine.sampan(*restore, f"{other}{ending}")
    engine.sampan(*restore, f"{other}{ending}", "--replace")
    assert sorted(path.name for path in other.rglob("*")) == ["own", "second", "uploads"]
