"""Neither a container's links nor a shared repository lead a backup or a restore astray."""

import json
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from integration.backup.rest_server import serving_repository
from integration.backup.scenes import (
    list_backups,
    make_repository,
    mounted_disk,
    run_restic,
    write_files,
)
from integration.engine.scenes import list_states, refuse, start_script, tidy, write_project
from integration.harness import BUSYBOX, Engine, eventually, running_engine
from integration.points.holds import StoppingPoints
from sampan.lib.concurrency.failpoints import StoppingPoint

pytestmark = pytest.mark.timeout(600)

IDLE = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL"}


def list_names(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*"))


def test_a_restore_refuses_a_symlink_that_the_backup_did_not_have(engine, tmp_path):
    site = tmp_path / "wp"
    uploads = site / "html/uploads"
    pages = {f"html/{number}.php": "page" for number in range(9)}
    write_files(site, {**pages, "html/uploads/job": "x", "html/conf/app.env": "A=1"})
    write_files(tmp_path, {"payroll/salaries": "secret"})
    services = {
        "php": {**IDLE, "volumes": ["./html:/html"], "env_file": "html/conf/app.env"},
        "files": {**IDLE, "volumes": ["./html/uploads:/uploads"]},
    }
    engine.sampan(*write_project(site, services), "up", "-d")
    engine.sampan("backup")
    engine.docker("rm", "-f", "p-files-1")

    def plant(name, target):
        engine.docker(
            "exec", "p-php-1", "sh", "-c", f"rm -r /html/{name}; ln -s {target} /html/{name}"
        )

    plant("uploads", tmp_path / "planted")
    plant("conf", tmp_path / "payroll")
    said = refuse(engine.sampan, "restore", "--project", "p")
    assert f"{uploads} is a symlink that the backup doesn't have" in said
    assert f"{site}/html/conf is a symlink that the backup doesn't have" in said
    assert not (tmp_path / "planted").exists()
    assert list_states(engine)["p-files-1"] == "created"

    plant("uploads", tmp_path / "payroll")
    engine.docker("stop", "p-php-1")
    for words in ([uploads], [uploads / "job"], [site / "html/0.php", "--as", uploads / "new"]):
        assert "is a symlink" in refuse(engine.sampan, "restore", "--replace", *words)
    engine.sampan("restore", "--project", "p", "--replace")  # the links give way with their folder
    assert (uploads / "job").read_text() == "x"
    assert list_names(tmp_path / "payroll") == ["salaries"]


def test_a_project_file_that_a_container_symlinks_elsewhere_is_not_saved(engine, tmp_path):
    site = tmp_path / "site"
    write_files(tmp_path, {"shadow": "secret", "site/own.conf": "A=1"})
    engine.sampan(*write_project(site, {"app": {**IDLE, "volumes": [".:/app"]}}), "up", "-d")
    engine.docker("exec", "p-app-1", "ln", "-s", "own.conf", "/app/.env")
    engine.sampan("backup", "--dry-run")
    engine.docker("exec", "p-app-1", "ln", "-sf", tmp_path / "shadow", "/app/.env")
    assert f"{site}/.env: it is a symlink that points out" in refuse(engine.sampan, "backup")
    copy = ("restore", tmp_path / "shadow", "--as", tmp_path / "copy")
    assert "has no files of" in refuse(engine.sampan, *copy)
    engine.sampan("backup", "--include", tmp_path / "shadow")
    engine.sampan(*copy)


def test_no_copy_is_stored_on_a_disk_that_a_container_mounts_entirely(engine, tmp_path):
    with mounted_disk(tmp_path / "disk") as disk:
        write_files(disk, {"photos/a.jpg": "picture", "photos/b.jpg": "other"})
        engine.start_idle("app", f"-v{disk}:/data")
        engine.sampan("backup")
        changed_ns = disk.stat().st_mtime_ns
        engine.sampan("backup", "test")
        (disk / "photos/a.jpg").unlink()
        engine.sampan("restore", disk / "photos/a.jpg")
        assert disk.stat().st_mtime_ns == changed_ns  # it never had another entry

        engine.docker("stop", "-t0", "app")
        for target in (disk / "photos/b.jpg", disk):
            (disk / "photos/b.jpg").write_text("newer")
            said = engine.sampan("restore", "--replace", target).stdout
            assert f"previous content as {engine.home}/data/backup/replaced/" in said
            assert list_names(disk) == ["photos", "photos/a.jpg", "photos/b.jpg"]
            assert (disk / "photos/b.jpg").read_text() == "other"
        kept = (engine.home / "data/backup/replaced").rglob("b.jpg")
        assert [path.read_text() for path in kept] == ["newer", "newer"]


def test_the_copies_of_a_restore_test_do_not_reach_the_host_by_ipv6(tmp_path):
    option = "bridge=com.docker.network.enable_ipv6=true"
    with (
        running_engine("--default-network-opt", option) as engine,
        socket.create_server(("::", 0), family=socket.AF_INET6) as listener,
    ):
        # The first address of the copy's own network is that of the host's bridge.
        prefix = "ip -6 addr show dev eth0 scope global | sed -n 's/.*inet6 \\(.*::\\).*/\\1/p'"
        knock = f"nc -w 1 $({prefix})1 {listener.getsockname()[1]} </dev/null"
        script = f"[ -e /d/ran ] && while sleep 0.3; do {knock}; done; touch /d/ran; sleep 600"
        start_script(engine.docker, "app", script, "-vrows:/d")
        engine.sampan("backup", "--to", *make_repository(tmp_path))
        assert "app: not verified: it runs" in engine.sampan("backup", "test").stdout
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()[0].close()


def test_backups_of_another_engine_in_the_repository_are_retained(engine, tmp_path):
    tags = "sampan=index,parts=,serial=1,volumes=1,containers=1,size=4,problems=0"
    words = ("backup", "--host", "sampan-other", "--tag", tags, "--stdin")
    run_restic(tmp_path / "repository", *words, stdin=b"{}")
    for _ in range(2):
        engine.sampan("backup", "--keep", "last=1")
    engines = [backup["Engine"] for backup in list_backups(engine)]
    assert (len(engines), engines[-1]) == (2, "sampan-other")


def test_the_index_has_neither_the_key_nor_the_server_s_credentials(engine, tmp_path, monkeypatch):
    repository = tmp_path / "repository"
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hush-hush")
    engine.sampan("backup", "--to", repository)
    assert "hush-hush" in (engine.home / "data/backup/settings.json").read_text()
    index = run_restic(repository, "dump", list_backups(engine)[0]["ID"], "/index.json")
    assert b"hush-hush" not in index
    assert json.loads(index)["settings"]["key"] == ""


def test_another_account_can_t_use_the_socket_of_the_jobs(engine):
    engine.sampan("backup", "ls")
    # The account is put into the socket's folder, so that only the socket's own mode guards it.
    script = (
        "import os, socket, sys; os.chdir(sys.argv[1]); client = socket.socket(socket.AF_UNIX); "
        "held = os.open('backup.sock', os.O_PATH); os.setgroups([]); os.setgid(65534); "
        "os.setuid(int(sys.argv[2])); client.connect(f'/proc/self/fd/{held}')"
    )

    def connect(uid):
        words = [sys.executable, "-c", script, Path(engine.home, "exec"), str(uid)]
        return subprocess.run(words, capture_output=True, text=True, check=False).stderr

    assert connect(0) == ""
    assert "PermissionError" in connect(65534)


def test_nothing_is_replaced_under_a_running_writer(engine, tmp_path):
    write_files(tmp_path, {"site/data/rows": "saved"})
    engine.start_idle("db", "-vpgv:/pg", f"-v{tmp_path}/site:/site")
    engine.docker("exec", "db", "sh", "-c", "mkdir /pg/data; echo saved > /pg/data/rows")
    engine.sampan("backup")
    engine.docker("exec", "db", "sh", "-c", "echo new | tee /pg/data/rows /site/data/rows")
    for target in ("pgv", "pgv:data", "pgv:data/rows", tmp_path / "site/data"):
        said = refuse(engine.sampan, "restore", "--replace", target)
        assert "is in use by running containers: db" in said
    rows = engine.docker("exec", "db", "cat", "/pg/data/rows", "/site/data/rows").stdout
    assert rows == "new\nnew\n"


def test_a_restore_has_an_exclusive_claim_on_its_volume_while_it_fetches(engine, tmp_path):
    engine.run_script("echo saved > /pg/rows", "-vpgv:/pg")
    engine.sampan("backup")
    answers = []

    def before_each():  # the index is read by `dump`, and the next call fetches the files
        if not any(answers) and engine.log.read_text().count("dump --no-lock") > dumps:
            answers.append(engine.sampan("volume", "snapshot", "pgv", check=False).stderr)

    dumps = engine.log.read_text().count("dump --no-lock")
    with serving_repository(tmp_path / "repository", before_each=before_each) as port:
        engine.sampan("restore", "--from", f"rest:http://127.0.0.1:{port}/", "--replace", "pgv")
    assert "is being restored" in "".join(answers)


def test_data_in_use_by_a_host_process_is_not_replaced(engine):
    engine.docker("run", "--name=once", "-v", "books:/d", BUSYBOX, "touch", "/d/ledger")
    engine.sampan("backup")
    engine.sampan("volume", "snapshot", "books", "early")
    with (engine.home / "data/volumes/books/_data/ledger").open("a"):
        for command in ("restore --replace books", "volume rollback books early"):
            assert "writes to a file in" in engine.sampan(*command.split(), check=False).stderr
    engine.sampan("restore", "--replace", "books")


def test_prune_skips_restored_volumes(tmp_path):
    engine = Engine()
    points = StoppingPoints(engine.home)
    engine.program = points.program
    repository = make_repository(tmp_path)
    with engine.running():
        for name in ("first", "second"):
            engine.docker("run", "--name", name, "-v", f"{name}:/d", BUSYBOX, "touch", "/d/row")
        engine.sampan("backup", "--schedule", "off", "--to", *repository)
        tidy(engine)
        with points.hold(StoppingPoint.REVERTING, visit=2) as hold, ThreadPoolExecutor() as pool:
            restore = pool.submit(engine.sampan, "restore", "--from", *repository)
            eventually(hold.is_reached)
            pruned = engine.docker("volume", "prune", "-af").stdout
            hold.end()
            restore.result()
        assert "Deleted Volumes" not in pruned
        assert len(list(engine.home.glob("data/volumes/*/_data/row"))) == 2


def test_a_backup_of_a_newer_format_is_refused_before_any_change(tmp_path):
    repository, *key = make_repository(tmp_path)
    with running_engine() as engine:
        host = f"sampan-{engine.call('GET', '/info')['ID'][:8]}"
        tags = "sampan=index,format=5,volumes=1,containers=1,size=1,problems=0"
        words = ("backup", "--host", host, "--tag", tags, "--stdin", "--stdin-filename=index.json")
        run_restic(repository, *words, stdin=b'{"version": "5", "groups": "another layout"}')
        snapshots = run_restic(repository, "snapshots", "--json")
        for command in (
            ("restore", "--from"),
            ("backup", "test", "--from"),
            ("backup", "--schedule", "off", "--to"),
        ):
            assert "newer version of Sampan" in refuse(engine.sampan, *command, repository, *key)
        assert run_restic(repository, "snapshots", "--json") == snapshots
