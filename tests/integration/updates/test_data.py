"""What updates, and commands during them, do to a service's data."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from faults import migrations
from faults.updates import Site
from integration.harness import BUSYBOX, eventually

# Each version notes its start in the data, and is ready unless the file `wait-VERSION` is there.
SCRIPT = """echo $VERSION >>/data/runs; trap 'echo end >>/data/runs; exit' TERM
[ $VERSION != crash ] && [ ! -e /data/crash-$VERSION ] || exit 1
while sleep .1; do :; done
"""
WRITER = """name: site
volumes: {{data: {{}}}}
services:
  web:
    image: app
    command: sh /script
    restart: {restart}
    volumes: ['./script:/script:ro', '{data}:/data', {mounts}]
    healthcheck: {{test: 'test -s /data/runs -a ! -e /data/wait-$$VERSION', {check}}}
    x-sampan: {{update: {{order: rolling, {update}}}}}
    {more}
"""


class Writer(Site):
    def __init__(self, engine, folder, data="data", **parts):
        super().__init__(engine, folder)
        (folder / "script").write_text(SCRIPT)
        parts = dict.fromkeys(("mounts", "check", "update", "more"), "") | parts
        parts.setdefault("restart", "always")
        self.file.write_text(WRITER.format(data=data, **parts))
        volume = engine.home / "data/volumes/site_data/_data"
        self.data = volume if data == "data" else folder / data
        self.release("1")
        self.compose("up", "-d")

    def read_runs(self):
        return (self.data / "runs").read_text().split()

    def fail(self):
        self.release("crash")
        failed = self.compose("up", "-d", check=False)
        assert failed.returncode == 1
        return failed.stderr

    def hold(self):
        """Return the client of an update to version 2, which stays unready."""
        (self.data / "wait-2").touch()
        self.release("2")
        return self.spawn("up", "-d")

    @contextmanager
    def on_trial(self):
        """Keep version 2 on trial for the block, then let it fail. `said` is the client's text."""
        with self.hold() as client:
            eventually(lambda: "2" in self.read_runs())
            yield
            hidden = self.engine.inspect("site-web-1")["Id"][:12] + "_site-web-1"
            self.engine.sampan("exec", hidden, "kill", "1", check=False)
            self.said = client.stderr.read().decode()


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()
    file_engine.call("POST", '/volumes/prune?filters={"all":["true"]}')


def test_a_failed_sqlite_migration_is_reverted_also_after_kills(engine, tmp_path):
    shop = migrations.Shop(engine, tmp_path)
    assert migrations.migrate_sqlite(shop, 0).faults == []
    (kept,) = (engine.home / "data/volumes/site_data/_snapshots").glob("replaced-*")
    assert kept.name in engine.sampan("volume", "snapshot", "--list", "site_data").stdout
    assert engine.call("POST", "/volumes/site_data/snapshots/list") == []  # an older client's view
    assert "has no snapshot" in engine.sampan("volume", "rollback", "site_data", check=False).stderr
    assert migrations.kill_in_sqlite_migrations(shop, 2, seed=0).faults == []


def test_a_retry_that_writes_nothing_still_reports_the_data_of_a_dependency(engine, tmp_path):
    database = f"{{image: '{BUSYBOX}', command: sleep 600, volumes: ['./db:/db']}}"
    site = Writer(engine, tmp_path, more=f"depends_on: [db]\n  db: {database}")
    with site.on_trial():
        (tmp_path / "db/half-migrated").touch()
    warning = "(a dependency's data) may have been changed"
    assert warning in site.said
    for _ in range(2):
        assert warning in site.fail()


def test_rollback_with_data_undoes_migrations_of_postgresql(engine, tmp_path):
    shop = migrations.Shop(engine, tmp_path, postgres=True, data="./data")
    shop.begin()
    shop.release("bad2")
    for _ in range(2):  # the second attempt's snapshot is of half-migrated data
        failed = shop.compose("up", "-d", check=False)
    assert f"{tmp_path}/data (a dependency's data) may have been changed" in failed.stderr
    assert shop.ask() == ["1 5"]
    shop.compose("rollback", "--with-data")
    assert shop.ask() == ["1 10"]
    shop.order(1)
    assert migrations.migrate_postgres(shop, ["3"]).faults == []


def test_bind_mounts_are_reverted_in_place_and_their_content_is_kept(engine, tmp_path):
    (single := tmp_path / "single").write_text("old")
    site = Writer(engine, tmp_path, "./data", mounts="'./single:/single'", update="snapshot: true")
    (site.data / "owned").touch()
    engine.start_idle("reader", "-v", f"{site.data}:/data:ro")
    (tmp_path / "script").write_text(
        "[ $VERSION = 1 ] || { echo new >/single; chown 7 /data/owned; }\n" + SCRIPT
    )
    said = site.fail()
    assert single.read_text() == "old"
    assert (site.data / "owned").stat().st_uid == 0
    assert engine.sampan("exec", "reader", "cat", "/data/runs").stdout.split() == ["1", "end", "1"]
    kept = said.partition("is kept as ")[2].partition(";")[0]
    assert (tmp_path / kept / "_data/runs").read_text().split() == ["1", "end", "crash"]


def test_changes_that_begin_in_one_second_each_get_their_snapshot(engine, tmp_path):
    site = Writer(engine, tmp_path)
    asked = {"Command": "up", "Containers": ["site-web-1"], "Snapshot": ["site-web-1"]}
    for _ in range(3):
        engine.call("POST", "/sampan/projects/site/history", asked)
    assert len(list(site.data.with_name("_snapshots").iterdir())) == 3


def test_data_that_another_container_may_write_is_not_reverted_and_is_reported(engine, tmp_path):
    site = Writer(engine, tmp_path)
    engine.start_idle("other", "-v", "site_data:/d")
    site.release("crash")
    planned = site.compose("--dry-run", "up", "-d", check=False).stderr
    assert "site_data can't be restored if web fails: other may also write to it" in planned
    assert "site_data may have been changed (other may also write to it)" in site.fail()
    assert site.read_runs() == ["1", "end", "crash", "1"]


def test_the_result_reports_when_the_old_version_remains_down(engine, tmp_path):
    site = Writer(engine, tmp_path, update="snapshot: no", restart="'no'")
    (site.data / "crash-1").touch()
    (site.data / "wait-1").touch()
    said = site.fail()
    assert "can't be restored if web fails: snapshots are switched off" in said
    assert "THE SERVICE IS DOWN, as the old container exited with status 1" in said


def test_a_start_period_outlasts_the_timeout_and_a_killed_daemon(engine, tmp_path):
    site = Writer(engine, tmp_path, check="start_period: 10m", update="timeout: 1ms")
    with site.hold():
        eventually(lambda: "2" in site.read_runs())
        hidden = engine.inspect("site-web-1")["Id"][:12] + "_site-web-1"
        engine.wait_for(hidden, lambda state: len(state["Health"]["Log"]) > 1)
        engine.restart()
    (site.data / "wait-2").unlink()
    eventually(lambda: site.count_containers() == 1)
    assert site.read_runs() == ["1", "end", "2"]  # nor did its policy start the old one


def test_commands_during_an_update_act_on_the_service(engine, tmp_path):
    site = Writer(engine, tmp_path)
    engine.sampan("network", "create", "extra")
    with site.hold() as client:
        eventually(lambda: "2" in site.read_runs())
        assert "Restarting" in engine.docker("ps").stdout
        engine.docker("start", "site-web-1")
        engine.docker("update", "--memory", "99m", "--memory-swap", "-1", "site-web-1")
        engine.docker("network", "connect", "extra", "site-web-1")
        site.compose("pause")
        assert "(Paused)" in engine.docker("ps").stdout
        (site.data / "wait-2").unlink()
        with engine.client("restart", "site-web-1") as restart:
            time.sleep(0.5)
            assert site.read_runs() == ["1", "end", "2"]
            site.compose("unpause")
            assert (client.wait(60), restart.wait(60)) == (0, 0)
    eventually(lambda: site.read_runs() == ["1", "end", "2", "end", "2"])
    new = engine.inspect("site-web-1")
    assert new["HostConfig"]["Memory"] == 99 << 20
    assert new["NetworkSettings"]["Networks"]["extra"]["IPAddress"]


@pytest.mark.parametrize(("verb", "update"), [("stop", ""), ("kill", "share-volumes: true")])
def test_a_stop_during_an_update_stops_both_versions(engine, tmp_path, verb, update):
    site = Writer(engine, tmp_path, update=update)
    with site.hold() as client:
        eventually(lambda: "2" in site.read_runs())
        site.compose(verb)
        assert engine.call("GET", "/info")["ContainersRunning"] == 0
        assert b"was undone: the container was stopped meanwhile" in client.stderr.read()
    assert site.read_runs() == (["1", "2"] if update else ["1", "end"])
    assert "FAILED (the container was stopped meanwhile)" in site.compose("history").stdout
    assert site.count_containers() == 1


def test_a_removal_during_an_update_reverts_the_data(engine, tmp_path):
    site = Writer(engine, tmp_path)
    with site.hold() as client:
        eventually(lambda: "2" in site.read_runs())
        engine.docker("rm", "-f", "site-web-1")
        assert site.read_runs() == ["1", "end"]
        assert client.wait(60) == 1
    assert site.count_containers() == 0


def test_networks_survive_the_downtime_of_an_update_and_of_a_restart(engine, tmp_path):
    site = Writer(engine, tmp_path)
    engine.docker("network", "create", "looping")
    engine.docker("run", "-d", "--restart=always", "--network=looping", BUSYBOX, "false")
    with ThreadPoolExecutor(1) as pool:
        failing = pool.submit(site.fail)
        while not failing.done():
            pruned = engine.call("POST", "/networks/prune")["NetworksDeleted"] or ()
            assert not {"looping", "site_default"}.intersection(pruned)
            assert engine.request("DELETE", "/networks/site_default")[0] == 403
    assert "DOWN" not in failing.result()


def test_removing_the_hidden_successor_restores_the_old_container(engine, tmp_path):
    site = Writer(engine, tmp_path)
    with site.hold() as client:
        eventually(lambda: "2" in site.read_runs())
        engine.docker("rm", "-f", engine.inspect("site-web-1")["Id"][:12] + "_site-web-1")
        assert client.wait(60) == 1
    eventually(lambda: site.read_runs() == ["1", "end", "1"])


def test_replicas_that_share_a_volume_are_not_updated_one_by_one(engine, tmp_path):
    site = Writer(engine, tmp_path, more="scale: 2")
    eventually(lambda: len(site.read_runs()) == 2)
    site.release("2")
    assert "its replicas write to the same volume" in site.compose("up", "-d").stderr
    eventually(lambda: site.read_runs() == ["1", "1", "end", "end", "2", "2"])
    site.compose("rollback")
    eventually(lambda: site.read_runs()[6:] == ["end", "end", "1", "1"])
