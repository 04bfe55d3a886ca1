"""A failed update takes nobody else's writes away, and what it leaves changed can be set back."""

import json
import shlex
import shutil
import time
from contextlib import closing

import pytest

from integration.harness import BUSYBOX, eventually
from integration.updates.test_data import Writer

DATA = "data of site/web"


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()
    file_engine.call("POST", '/volumes/prune?filters={"all":["true"]}')


def list_problems(engine):
    status = json.loads(engine.sampan("status", "--format", "json", check=False).stdout)
    return {problem["Subject"]: problem for problem in status["Problems"]}


def run_printed_command(engine, said):
    command = said.partition("to revert it, run: sampan ")[2].splitlines()[0]
    return engine.sampan(*shlex.split(command), check=False)


def test_a_removed_writer_keeps_its_file_also_across_a_killed_daemon(engine, tmp_path):
    site = Writer(engine, tmp_path)
    with site.on_trial():
        engine.docker(
            "run", "--rm", "--name=cron", "-v", "site_data:/d", BUSYBOX, "touch", "/d/paid"
        )
        engine.restart()
    problem = eventually(lambda: list_problems(engine).get(DATA))
    assert (site.data / "paid").exists()
    assert "site_data has changed, and wasn't reverted" in problem["Text"]
    assert "cron may have written there too" in problem["Text"]
    site.await_idle()
    engine.sampan(*shlex.split(problem["Command"])[1:])
    assert site.read_runs() == ["1", "end", "1"]
    assert (site.data.with_name("_snapshots") / "before-rollback/_data/paid").exists()
    eventually(lambda: DATA not in list_problems(engine))


def test_a_copy_into_the_volume_counts_as_a_write_and_a_reader_does_not(engine, tmp_path):
    site = Writer(engine, tmp_path)
    engine.docker("create", "--name=tool", "-v", "site_data:/d", BUSYBOX)
    with site.on_trial():
        engine.docker("run", "--rm", "-v", "site_data:/d:ro", BUSYBOX, "true")
        engine.docker("cp", tmp_path / "script", "tool:/tmp/")
    assert "site_data was reverted" in site.said
    assert DATA not in list_problems(engine)
    with site.on_trial():
        engine.docker("cp", tmp_path / "script", "tool:/d/")
    assert "(a copy into tool may have written there too)" in site.said
    assert (site.data / "script").exists()


def test_a_bind_mount_keeps_the_hosts_writes_until_the_printed_command(engine, tmp_path):
    needs = (
        "depends_on: [db]\n  db: {image: app, command: sleep 1d, init: true, volumes: ['data:/d']}"
    )
    site = Writer(engine, tmp_path, "./share", more=needs)
    database = engine.home / "data/volumes/site_data/_data"
    engine.sampan("volume", "snapshot", "site_data", "long-ago")
    (database / "row").touch()
    with site.on_trial():
        (site.data / "scan").touch()
    assert "add `snapshot: true` to the service's x-sampan.update" in site.said
    assert f"{site.data} has changed, and wasn't reverted" in site.said
    assert (site.data / "scan").exists()
    eventually(lambda: DATA in list_problems(engine))
    said = site.fail()
    assert "add `snapshot: true`" not in said

    with (site.data / "download").open("w"):
        assert "writes to a file in" in run_printed_command(engine, said).stderr
    eventually(lambda: engine.read_state("site-web-1")["Running"])
    returned = run_printed_command(engine, said)
    assert (returned.returncode, "restore site_data" in returned.stdout) == (0, False), said
    assert "crash" not in site.read_runs()
    assert (database / "row").exists()
    eventually(lambda: DATA not in list_problems(engine))


def test_a_file_open_on_the_host_prevents_reverting_a_bind_mount(engine, tmp_path):
    site = Writer(engine, tmp_path, "./share", update="snapshot: true")
    with (site.data / "log").open("w", buffering=1) as log:
        with site.on_trial():
            log.write("first\n")
        log.write("second\n")
    assert "has a file open there" in site.said
    assert (site.data / "log").read_text().split() == ["first", "second"]
    site.release("3")
    site.compose("up", "-d")
    eventually(lambda: DATA not in list_problems(engine))


def test_a_symlink_that_a_container_can_change_gets_no_snapshot(engine, tmp_path):
    for name in ("html", "payroll"):
        (tmp_path / name).mkdir()
    (tmp_path / "html/uploads").symlink_to("../payroll")
    engine.docker("create", "--name=php", "-v", f"{tmp_path}/html:/html", BUSYBOX)
    site = Writer(engine, tmp_path, "./html/uploads", update="snapshot: true")
    assert f"php can change the symlink {site.data}" in site.fail()
    assert "crash" in site.read_runs()


def test_project_files_are_never_reverted(engine, tmp_path):
    site = Writer(engine, tmp_path, ".", update="snapshot: true")
    with site.on_trial():
        (tmp_path / "notes.md").touch()
    assert "it holds the project's files" in site.said
    assert (tmp_path / "notes.md").exists()


@pytest.mark.parametrize("new", ["./data/db", "./link", "."])
def test_two_versions_never_write_to_overlapping_directories(engine, tmp_path, new):
    site = Writer(engine, tmp_path, "./data")
    (tmp_path / "link").symlink_to("data")
    site.file.write_text(site.file.read_text().replace("./data:", f"{new}:"))
    planned = site.compose("--dry-run", "up", "-d", check=False).stdout
    assert "downtime service   web: it has a writable volume" in planned
    site.release("2")
    with site.spawn("up", "-d") as client:
        eventually(lambda: "2" in read_if_there(tmp_path / new / "runs"))
        assert "end" in site.read_runs()
        assert client.wait(60) == 0


def read_if_there(path):
    return path.read_text().split() if path.exists() else []


def test_a_dry_run_lists_each_downtime_and_each_volume_or_bind_mount(engine, tmp_path):
    site = Writer(engine, tmp_path, mounts="'./files:/files'")
    text = site.file.read_text().replace("image: app", "image: unpulled\n    networks: [new]")
    site.file.write_text(text + "networks: {new: {}}\n")
    planned = site.compose("--dry-run", "up", "-d", check=False).stdout.splitlines()
    assert planned[-3] == "downtime service   web: it has a writable volume"
    assert sorted(planned[-2:]) == [
        f"keep     data      {tmp_path}/files: if web fails, until you restore it",
        "restore  data      site_data: if web fails",
    ]


def test_undo_restores_neither_the_old_nor_the_new_container_of_an_update(engine, tmp_path):
    site = Writer(engine, tmp_path, mounts="/anonymous", update="share-volumes: true")
    engine.sampan("exec", "site-web-1", "touch", "/anonymous/kept")
    with site.hold() as client:
        eventually(lambda: "2" in site.read_runs())
        engine.docker("rm", "-fv", "site-web-1")
        assert client.wait(60) == 1
    assert "_site-web-1" not in engine.sampan("trash", "ls").stdout
    engine.sampan("undo")
    assert site.count_containers() == 1
    engine.docker("restart", "site-web-1")
    engine.sampan("exec", "site-web-1", "ls", "/anonymous/kept")


def test_prune_skips_a_service_that_is_stopped_for_its_update(engine, tmp_path):
    site = Writer(engine, tmp_path)
    with site.on_trial():
        engine.docker("container", "prune", "-f")
        assert engine.inspect("site-web-1")
    assert site.read_runs() == ["1", "end", "1"]


@pytest.mark.parametrize("mount", ["above", "inside", "by a link"])
def test_no_rollback_replaces_a_volume_under_a_writer(engine, tmp_path, mount):
    engine.docker("run", "--rm", "-v", "pgv:/d", BUSYBOX, "mkdir", "/d/base")
    engine.sampan("volume", "snapshot", "pgv")
    data = engine.home / "data/volumes/pgv/_data"
    (tmp_path / "link").symlink_to(data)
    source = {"above": data.parent, "inside": data / "base", "by a link": tmp_path / "link"}[mount]
    engine.start_idle("database", "-v", f"{source}:/d")
    refused = engine.sampan("volume", "rollback", "pgv", check=False)
    assert "volume pgv is in use by running containers: database" in refused.stderr


def test_no_data_is_reverted_for_a_version_that_never_ran(engine, tmp_path):
    site = Writer(engine, tmp_path, "./share", update="snapshot: true")
    site.file.write_text(site.file.read_text().replace("sh /script", "/missing"))
    written = []
    with site.spawn("up", "-d") as client:
        while client.poll() is None:
            written.append(site.data / f"scan-{len(written)}")
            written[-1].mkdir()
            time.sleep(0.005)
        said = client.stderr.read().decode()
    assert ("was undone" in said, "Data:" in said) == (True, False)
    assert all(folder.exists() for folder in written)


def test_the_trash_replaces_no_volume_under_a_writer(engine):
    engine.docker("volume", "create", "files")
    engine.docker("volume", "rm", "files")
    engine.docker("volume", "create", "files")
    engine.start_idle("agent", "-v", f"{engine.home}/data/volumes/files/_data:/d")
    refused = engine.sampan("trash", "restore", "--replace", "files", check=False)
    assert "volume files is in use by running containers: agent" in refused.stderr


def test_a_rollback_stops_nothing_once_a_symlink_has_replaced_a_directory(engine, tmp_path):
    site = Writer(engine, tmp_path, "./data/db", update="snapshot: true")
    site.release("2")
    site.compose("up", "-d")
    (tmp_path / "victim").mkdir()
    site.data.rename(tmp_path / "data/moved")
    site.data.symlink_to(tmp_path / "victim")
    refused = site.compose("rollback", "--with-data", check=False)
    assert f"a symlink has replaced {site.data}" in refused.stderr
    assert not list((tmp_path / "victim").iterdir())


def test_damage_from_two_bad_releases_survives_down_and_one_command_reverts_it(engine, tmp_path):
    site = Writer(engine, tmp_path, "./share")
    engine.sampan("tag", "app", "app:first")
    site.fail()
    (site.data / "crash-3").touch()
    site.release("3")
    said = site.compose("up", "-d", check=False).stderr
    site.compose("down")
    eventually(lambda: DATA not in list_problems(engine))
    engine.sampan("tag", "app:first", "app")
    site.compose("up", "-d")
    eventually(lambda: DATA in list_problems(engine))
    assert run_printed_command(engine, said).returncode == 0
    assert site.read_runs() == ["1", "end", "1"]
    eventually(lambda: DATA not in list_problems(engine))
    assert "was already reverted" in run_printed_command(engine, said).stderr


@pytest.mark.parametrize("setting", ["auto", "true"])
def test_a_failure_after_a_migration_reports_that_the_migration_is_not_undone(
    engine, tmp_path, setting
):
    more = """depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {image: app, command: [sh, -c, 'echo $$VERSION >>/d/schema'], volumes: ['data:/d']}"""
    site = Writer(engine, tmp_path, update=f"snapshot: {setting}", more=more)
    site.release("crash")
    assert "but not what migrate wrote" in site.compose("--dry-run", "up", "-d", check=False).stdout
    said = site.compose("up", "-d", check=False).stderr
    assert "(site-migrate-1 ran before the update; only later writes were reverted" in said
    eventually(lambda: DATA in list_problems(engine))
    if setting == "true":
        assert run_printed_command(engine, said).returncode == 0
        assert "crash" not in (site.data / "schema").read_text()
        eventually(lambda: DATA not in list_problems(engine))


def test_a_snapshot_waiting_for_an_update_does_not_block_its_data_revert(engine, tmp_path):
    site = Writer(engine, tmp_path)
    with closing(engine.http()) as connection:
        with site.on_trial():
            connection.request("POST", "/volumes/site_data/snapshots/create?snapshot=kept&pause=1")
            answer = connection.getresponse()
            assert b"Copying" in answer.readline()  # so it has its claim
        assert "site_data was reverted" in site.said
        assert b'"kept"' in answer.read()
    assert "2" not in (site.data.with_name("_snapshots") / "kept/_data/runs").read_text()


def test_an_update_keeps_its_snapshot_while_others_expire(engine, tmp_path):
    site = Writer(engine, tmp_path)
    engine.start_idle("other", "--stop-signal=KILL")
    labels = {"org.sampan.update.monitor": "0s", "org.sampan.update.drain": "0s"}
    config = {"Image": BUSYBOX, "Cmd": ["sleep", "600"], "Labels": labels}
    with site.on_trial():
        [own] = site.data.with_name("_snapshots").iterdir()
        for number in range(3):  # as later updates of services that depend on it would
            shutil.copytree(own, own.with_name(f"{own.name}{number}")).touch()
        engine.request("POST", "/sampan/containers/other/replace", {"Config": config})
    assert "site_data was reverted" in site.said
