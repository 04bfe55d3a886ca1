"""A backup that lacks something says so, and neither it nor a restore does harm."""

import json
import os
import shutil
import subprocess
import threading
import time
from contextlib import closing
from pathlib import Path

import pytest

from integration.backup.scenes import (
    await_status,
    describe_files,
    list_backups,
    make_repository,
    mounted_disk,
    run_restic,
    write_files,
)
from integration.engine.scenes import (
    list_events,
    list_states,
    list_volumes,
    refuse,
    start_script,
    tidy,
    write_project,
)
from integration.harness import BUSYBOX, eventually
from integration.small_disk import engine_on_small_disk
from sampan.store.removal import remove_tree
from support.programs import write_script

pytestmark = pytest.mark.timeout(600)

IDLE = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL"}
NEST = f"for n in $(seq 20); do mkdir {'d' * 250}; cd -P d*; touch file; done"


def read_status(engine):
    return engine.call("GET", "/backups/status")


def test_image_labels_do_not_affect_backups(engine, tmp_path):
    labels = "org.sampan.backup.trial=x org.sampan.backup=false org.sampan.backup.dump=false "
    labels += "com.docker.swarm.task.id=x org.sampan.backup.exclude=/data"
    write_files(tmp_path, {"app/Dockerfile": f"FROM {BUSYBOX}\nLABEL {labels}\nVOLUME /data"})
    engine.docker("build", "-t", "app", tmp_path / "app")
    engine.docker("run", "-d", "--name", "app", "app", "sh", "-c", "touch /data/file; sleep 600")
    assert "1 volume, 1 container," in engine.sampan("backup").stdout
    engine.docker("rm", "-fv", "app")
    engine.sampan("restore")
    assert engine.docker("exec", "app", "ls", "/data").stdout == "file\n"


def test_a_large_directory_is_skipped_until_it_is_included_or_excluded(engine, tmp_path):
    media = tmp_path / "media"
    conf = tmp_path / "conf"
    since = time.time()
    write_files(tmp_path, {"media/film": "", "conf/cache/big": "x", "conf/ini": "mine"})
    os.truncate(media / "film", 11 * 10**9)
    mounts = (f"-v{media}:/media:ro", f"-v{conf}:/conf", "-v/proc:/host", f"-v{engine.socket}:/s")
    engine.start_idle("player", *mounts, "-l", "org.sampan.backup.exclude=/conf/cache")
    engine.start_idle("other", "-vrows:/rows")
    yearly = ("--schedule", "@yearly", f"-v{media}:/media:ro")
    engine.sampan("job", "create", *yearly, "scan", BUSYBOX, "true")
    assert {source["name"] for source in read_status(engine)["unsaved"]} == {
        str(media),
        str(conf),
        "rows",
    }
    rows = [
        " ".join(line.split()) for line in refuse(engine.sampan, "backup", "--dry-run").split("\n")
    ]
    assert (
        f"{media} 11GB NO: it has more than 10 GB, and needs an explicit --include or --exclude "
        "job scan, player" in rows
    )
    assert {
        f"{conf} 4B yes player",
        f"{conf}/cache no: excluded",
        "volume rows 0B yes other",
    } < set(rows)
    assert "/proc no: part of the system player" in rows
    assert "NO" not in engine.sampan("backup", "--dry-run", "--include", media).stdout

    assert f"{media}: it has more than 10 GB" in refuse(engine.sampan, "backup")
    [event] = list_events(engine, since, type="backup")
    assert (event["Action"], event["Actor"]["Attributes"]["result"]) == (
        "save-failed",
        "incomplete",
    )
    [unsaved] = read_status(engine)["unsaved"]
    assert (unsaved["name"], unsaved["users"], unsaved["is_excluded"]) == (
        str(media),
        ["job scan", "player"],
        False,
    )
    assert f"it is missing {media}" in refuse(engine.sampan, "backup", "test")

    engine.remove_containers()
    engine.sampan("job", "rm", "scan")
    for folder in (media, conf):
        shutil.rmtree(folder)
    assert f"player: not started, since the data of {media} is missing" in refuse(
        engine.sampan, "restore"
    )
    assert list_events(engine, since, type="backup")[-1]["Action"] == "restore-failed"
    engine.docker("container", "prune", "-f")
    assert list_states(engine) == {"player": "created", "other": "running"}
    assert ([path.name for path in conf.iterdir()], media.exists()) == (["ini"], False)
    await_status(engine, "it didn't start job scan, player;")
    write_files(media, {"film": "from elsewhere"})
    assert "didn't start job scan, player" in refuse(engine.sampan, "backup")
    first = list_backups(engine)[-1]["ID"]
    assert f"finish it with --backup {first}" in refuse(engine.sampan, "restore")
    engine.sampan("restore", "--backup", first)
    [job] = engine.call("GET", "/sampan/definitions")["Jobs"]
    engine.sampan("job", "rm", "scan")
    assert not job["Paused"]
    await_status(engine, "has nothing left to do")
    assert list_states(engine)["player"] == "running"
    os.truncate(media / "film", 11 * 10**9)
    assert "./media" in refuse(engine.sampan, "backup", "--exclude", "media")
    engine.sampan("backup", "--exclude", media)
    assert [backup["Problems"] for backup in list_backups(engine)] == [0, 1, 1]
    assert read_status(engine)["unsaved"][0]["is_excluded"]


def test_a_single_project_or_file_is_restored_and_replaced_data_is_kept(engine, tmp_path):
    blog = tmp_path / "blog"
    sampan = engine.sampan
    write_files(blog, {"data/a.jpg": "picture", "data/.gitkeep": "", "db/rows": "many rows"})
    compose = write_project(blog, {"web": {**IDLE, "volumes": [".:/app", "./data:/d", "./db:/db"]}})
    sampan(*compose, "up", "-d")
    engine.start_idle("other")
    sampan("backup")
    saved = describe_files(blog)
    (blog / "data/a.jpg").unlink()
    sampan("restore", blog / "data/a.jpg")
    sampan("restore", "--as", tmp_path / "old/rows", blog / "db/rows")
    assert (describe_files(blog), (tmp_path / "old/rows").read_text()) == (saved, "many rows")

    assert "in use by" in refuse(sampan, "restore", "--project", "p", "--replace")
    engine.remove_containers()
    (blog / "data/a.jpg").unlink()  # as after `git clone`
    (blog / "db/rows").write_text("new")
    assert "no project q" in refuse(sampan, "restore", "--project", "q")
    assert f"{blog}/db: it has less than half" in refuse(sampan, "restore", "--project", "p")
    assert ((blog / "data/a.jpg").read_text(), list_states(engine)) == (
        "picture",
        {"p-web-1": "created"},
    )
    sampan("restore", "--project", "p", "--replace")
    assert (describe_files(blog), list_states(engine)) == (saved, {"p-web-1": "running"})
    kept = engine.home.glob("data/backup/replaced/*/blog/db/rows")
    assert [path.read_text() for path in kept] == ["new"]


def test_data_on_a_disk_of_its_own_is_restored_there(engine, tmp_path):
    options = ("-o", "type=none", "-o", "o=bind", "-o", f"device={tmp_path}/one/bound")
    with (
        mounted_disk(tmp_path / "one") as first_disk,
        mounted_disk(tmp_path / "two", "ext4", 64) as two,
    ):
        write_files(tmp_path, {"one/bound/file": "bound", "two/file": "whole disk"})
        os.chown(two, 7, 8)
        engine.docker("volume", "create", *options, "bound")
        engine.start_idle("app", "-vbound:/one", f"-v{two}:/two")
        engine.sampan("backup")
        saved = [describe_files(first_disk), describe_files(two)]
        tidy(engine)
    with mounted_disk(first_disk), mounted_disk(two, "ext4", 64):
        engine.sampan("restore")
        assert (
            engine.docker("exec", "app", "cat", "/one/file", "/two/file").stdout
            == "boundwhole disk"
        )
        assert [describe_files(first_disk), describe_files(two)] == saved
        engine.docker("stop", "-t0", "app")
    assert f"{first_disk}/bound: the disk at {first_disk} isn't mounted" in refuse(
        engine.sampan, "backup"
    )


def test_a_repository_in_a_parent_directory_of_the_data_is_refused(engine, tmp_path):
    write_files(tmp_path, {"alice/shop/file": "text"})
    engine.start_idle("app", f"-v{tmp_path}/alice/shop:/shop")
    for folder in (engine.home, tmp_path / "alice"):
        assert "directory that contains the data" in refuse(engine.sampan, "backup", "--to", folder)
        assert not (folder / "keys").exists()


def test_an_unavailable_repository_is_not_initialized_again(engine, tmp_path):
    (tmp_path / "repository").rename(tmp_path / "away")
    refuse(engine.sampan, "backup")
    assert "the last backup failed: " in refuse(engine.sampan, "backup", "ls")
    assert not (tmp_path / "repository").exists()
    assert read_status(engine)["runs"][-1]["result"] == "failed"


def test_a_file_that_restic_leaves_out_makes_the_backup_incomplete(engine, tmp_path):
    engine.run_script("touch /d/kept /d/skipped", "-vrows:/d")
    script = '[ $1 != backup ] || set -- "$@" --exclude=skipped; exec /usr/bin/restic "$@"'
    wrapper = write_script(tmp_path / "bin/restic", script)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")
        engine.restart()
    said = refuse(engine.sampan, "backup")
    engine.restart()
    assert "volume rows: restic has saved 2 of its 3 files and directories" in said


def test_a_non_utf8_path_does_not_affect_other_paths(engine, tmp_path):
    (folder := tmp_path / os.fsdecode(b"caf\xe9")).mkdir()
    (tmp_path / "link").symlink_to(folder)
    engine.start_idle("odd", "-v", f"{tmp_path}/link:/odd", "-v", "plain:/plain")
    done = engine.sampan("backup", "--to", tmp_path / "backups", check=False)
    assert (done.returncode, "caf\\xe9" in done.stdout + done.stderr) == (1, True)
    assert "incomplete" in engine.sampan("backup", "ls").stdout
    engine.sampan("backup", "--exclude", tmp_path / "link")


def test_a_persistent_failure_affects_neither_other_data_nor_the_last_good_backup(engine, tmp_path):
    def measure():
        return sum(path.stat().st_size for path in tmp_path.glob("repository/data/*/*"))

    engine.run_script("echo good > /d/file", "-vdeep:/d")
    engine.sampan("backup", "--keep", "last=1")
    [good] = list_backups(engine)
    before = measure()
    nested = engine.home / "data/volumes/deep/_data"
    subprocess.run(["bash", "-ec", NEST], cwd=nested, check=True)
    for number in range(3):
        engine.run_script(
            f"echo {number} > /d/n; head -c 3000000 /dev/urandom > /d/big", "-vfine:/d"
        )
        assert "volume deep: " in refuse(engine.sampan, "backup")
    assert [backup["Problems"] for backup in list_backups(engine)] == [1, 0]
    assert measure() - before < 4_000_000  # without any restore test
    engine.sampan("restore", "--as", "copy", "fine")
    engine.sampan("restore", "--as", tmp_path / "n", "fine:n")
    assert (tmp_path / "n").read_text() == "2\n"
    engine.sampan("restore", "--backup", good["ID"], "--as", "old", "deep")
    assert engine.run_script("cat /c/n /o/file", "-vcopy:/c", "-vold:/o").stdout == "2\ngood\n"
    remove_tree(next(nested.glob("d*")))


def test_a_pause_timeout_affects_only_its_project(engine):
    start_script(engine.docker, "busy", "while sleep 0.02; do echo >> /d/n; done", "-vbusy:/d")
    engine.run_script("echo text > /d/file", "-vcalm:/d")
    engine.sampan("job", "create", "--schedule", "0 0 1 1 *", "-vbusy:/d", "sum", BUSYBOX, "true")
    assert "--max-pause" in refuse(engine.sampan, "backup", "--max-pause", "1ms")
    assert [source["name"] for source in read_status(engine)["unsaved"]] == ["busy"]
    engine.sampan("job", "rm", "sum")
    tidy(engine)
    assert refuse(engine.sampan, "restore").count("the data of volume busy is missing") == 2
    [job] = engine.call("GET", "/sampan/definitions")["Jobs"]
    engine.sampan("job", "rm", "sum")
    assert (job["Paused"], list_states(engine)) == (True, {"busy": "created"})
    assert engine.run_script("cat /d/file", "-vcalm:/d").stdout == "text\n"


def test_a_dump_whose_writer_keeps_running_in_the_background_is_incomplete(engine):
    engine.start_idle("db", "-vrows:/d", "-l", "org.sampan.backup.dump=echo a; sleep 999 &")
    assert "in the background may still write" in refuse(engine.sampan, "backup")


def test_a_hanging_dump_is_terminated(engine):
    def list_processes():
        return engine.docker("top", "db").stdout

    engine.start_idle("db", "-vrows:/d", "-l", "org.sampan.backup.dump=sleep 999 | cat")
    assert "didn't finish within 1s" in refuse(engine.sampan, "backup", "--max-dump", "1s")
    assert ("sleep 999" in list_processes(), read_status(engine)["unsaved"]) == (False, [])
    with closing(engine.http()) as connection:
        body = json.dumps({"settings": {"max_dump": "1h"}})
        connection.request("POST", "/backups/save", body, {"Content-Type": "application/json"})
        eventually((engine.home / "data/backup/work/dump.json").exists)
    eventually(lambda: "sleep 999" not in list_processes())  # its client has left
    eventually(lambda: read_status(engine)["runs"][-1]["result"] == "cancelled")


def test_the_restore_test_notices_a_database_that_is_not_in_its_volume(engine):
    engine.start_idle("db", "-vwrong:/d", "-l", "org.sampan.backup.dump=echo; cat /rows || true")
    engine.docker("exec", "db", "sh", "-c", "seq 100 > /rows")
    engine.sampan("backup")
    assert "container db: its data is missing" in refuse(engine.sampan, "backup", "test")


def test_only_clients_that_ask_get_progress(engine):
    engine.start_idle("db", "-l", "org.sampan.backup.dump=sleep 1.2; echo a b")
    for wish in ({"progress": True}, {}):
        lines = engine.request("POST", "/backups/save", wish)[1].splitlines()
        assert json.loads(lines[0])["text"].endswith("] Dumping db")
        assert (b'{"progress":"4B"}' in lines) == bool(wish)
        assert wish or {next(iter(json.loads(line))) for line in lines} == {"text", "outcome"}
    assert "backup.restic" in engine.log.read_text()


def test_a_backup_during_an_update_has_the_version_that_wrote_its_data(engine, tmp_path):
    def write(version):
        script = f"echo {version} > /d/version; while sleep 0.05; do echo >> /d/count; done"
        labels = {"org.sampan.update.monitor": "3s", "org.sampan.backup.dump": "cat /d/version"}
        service = {**IDLE, "command": ["sh", "-c", script], "volumes": ["db:/d"], "labels": labels}
        return write_project(tmp_path, {"db": service}, volumes={"db": {}})

    engine.sampan(*write("old"), "up", "-d")
    update = threading.Thread(target=engine.sampan, args=(*write("new"), "up", "-d", "--rolling"))
    update.start()
    version = Path(engine.home, "data/volumes/p_db/_data/version")
    eventually(lambda: version.exists() and version.read_text() == "new\n")
    assert "Paused project p" in engine.sampan("backup").stdout
    update.join()
    tidy(engine)
    engine.sampan("restore")
    assert list_states(engine) == {"p-db-1": "running"}
    assert engine.inspect("p-db-1")["Config"]["Cmd"][2].startswith("echo new")
    assert engine.sampan("restore", "--dump", "p-db-1").stdout == "new\n"


def test_a_backup_of_the_first_release_keeps_parents_and_repeats_no_run(engine, tmp_path):
    home = tmp_path / "alice"
    write_files(home, {"shop/conf/file": "text"})
    home.chmod(0o700)
    os.chown(home, 1000, 1000)
    engine.start_idle("web", f"-v{home}/shop/conf:/conf")
    engine.start_idle("run", "-l", "com.docker.job.run-id=1")
    repository = tmp_path / "repository"
    path = f"{home}/shop/conf"
    saved = describe_files(home)
    run_restic(repository, "backup", "--tag", "sampan=files", path)
    [files] = json.loads(run_restic(repository, "snapshots", "--json"))
    tree = {"path": path, "stored": path, "volume": "", "snapshot": files["short_id"]}
    group = {
        "name": "web",
        "trees": [tree],
        "containers": list(map(engine.inspect, ("web", "run"))),
    }
    index = json.dumps({"groups": [group], "volumes": [], "networks": []}).encode()
    tags = f"sampan=index,parts={files['short_id']},volumes=0,containers=2,size=4,problems=0"
    run_restic(
        repository, "backup", "--tag", tags, "--stdin", "--stdin-filename=index.json", stdin=index
    )
    engine.remove_containers()
    shutil.rmtree(home)
    engine.sampan("restore")
    assert (describe_files(home), list_states(engine)) == (saved, {"web": "running"})


def test_data_that_does_not_fit_is_refused_before_the_trash_is_emptied(tmp_path):
    with engine_on_small_disk(size_mib=400) as engine:
        engine.run_script(
            "head -c 90000000 /dev/zero > /d/big; touch /o/file", "-vbig:/d", "-voops:/o"
        )
        engine.sampan("backup", "--to", *make_repository(tmp_path))
        engine.docker("volume", "rm", "oops")
        assert "without emptying the trash" in refuse(engine.sampan, "restore", "--replace", "big")
        assert (
            "Volume big: not tested: not enough disk space"
            in engine.sampan("backup", "test").stdout
        )
        assert list_backups(engine)[0]["Test"] == "passed, 1 not tested"
        engine.sampan("undo")
        assert list_volumes(engine) == {"big", "oops"}
