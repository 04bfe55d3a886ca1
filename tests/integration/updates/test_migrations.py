"""Deploys with a migration that are interrupted, repeated or met by another command."""

import signal

import pytest

from integration.harness import eventually
from integration.points.holds import running_with_points
from integration.updates.test_data import Writer
from integration.updates.test_other_writers import list_problems, run_printed_command
from sampan.lib.concurrency.failpoints import StoppingPoint

# It waits while the file `hold` is there, and fails halfway in a version that is called so.
MIGRATION = """echo begin$VERSION >>/d/schema
while [ -e /d/hold ]; do sleep .1; done
[ $VERSION != bad ] && echo end$VERSION >>/d/schema
"""
MORE = """depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {image: app, command: sh /m, volumes: ['data:/d', './migration:/m:ro']}
  worker:
    image: app
    command: sleep 600
    stop_signal: KILL
    depends_on: {migrate: {condition: service_completed_successfully}}
x-sampan: {update: {order: rolling, monitor: 0s, drain: 0s}}"""
FIRST = ["begin1", "end1"]


@pytest.fixture(scope="module")
def holding():
    with running_with_points() as running:
        yield running


@pytest.fixture
def engine(holding):
    engine, _ = holding
    yield engine
    engine.remove_containers()
    engine.call("POST", '/volumes/prune?filters={"all":["true"]}')


@pytest.fixture
def site(engine, tmp_path):
    (tmp_path / "migration").write_text(MIGRATION)
    return Writer(engine, tmp_path, update="snapshot: true", more=MORE, restart="unless-stopped")


def read_schema(site):
    return (site.data / "schema").read_text().split()


def list_versions(engine):
    """Return the versions of web and worker, which both run."""
    names = ("site-web-1", "site-worker-1")
    return {engine.sampan("exec", name, "sh", "-c", "echo -n $VERSION").stdout for name in names}


def interrupt_migration(site):
    """Leave the migration of version 2 running, without its client."""
    (site.data / "hold").touch()
    site.release("2")
    with site.spawn("up", "-d") as client:
        eventually(lambda: "begin2" in read_schema(site))
        client.send_signal(signal.SIGINT)
        client.wait()


def end_migration(site):
    (site.data / "hold").unlink()
    site.engine.wait_for("site-migrate-1", "exited")


def test_no_command_interrupts_a_running_migration(site):
    interrupt_migration(site)
    site.release("3")
    for words in (("up", "-d"), ("rollback",), ("rollback", "--with-data")):
        refused = site.compose(*words, check=False)
        assert "site-migrate-1 is still running" in refused.stderr
    end_migration(site)
    assert read_schema(site) == [*FIRST, "begin2", "end2"]


@pytest.mark.parametrize("version", ["2", "3"])
def test_the_next_up_resumes_a_cancelled_deploy(site, version):
    interrupt_migration(site)
    end_migration(site)
    site.engine.restart()
    problem = eventually(lambda: list_problems(site.engine).get("deploy of site"))
    assert "the old code of web, worker runs on migrated data" in problem["Text"]

    if version != "2":
        site.release(version)
    site.compose("up", "-d")
    saved = [path.read_text() for path in site.data.parent.glob("_snapshots/*/_data/schema")]
    assert "begin1\nend1\nbegin2\nend2\n" in saved, "the data from before this run of the migration"
    eventually(lambda: "deploy of site" not in list_problems(site.engine))
    site.compose("rollback", "--with-data")
    assert read_schema(site) == FIRST
    assert site.read_runs()[-1] == "1"


def test_up_of_the_old_release_keeps_the_problem_and_the_rollback_option(engine, site):
    first = engine.inspect("site-web-1")["Image"]
    interrupt_migration(site)
    end_migration(site)
    engine.sampan("tag", first, "app")
    site.compose("up", "-d")
    engine.restart()
    site.compose("rollback", "--with-data")
    assert read_schema(site) == FIRST
    assert list_versions(engine) == {"1"}
    eventually(lambda: "deploy of site" not in list_problems(engine))


@pytest.mark.parametrize("then", ["the printed command", "a retry", "a hotfix"])
def test_all_services_roll_back_with_the_data_of_a_partially_failed_release(engine, site, then):
    (site.data / "crash-2").touch()
    site.release("2")
    said = site.compose("up", "-d", check=False).stderr
    assert list_versions(engine) == {"1", "2"}
    if then == "the printed command":
        assert run_printed_command(engine, said).returncode == 0
    else:
        (site.data / "crash-2").unlink()
        if then == "a hotfix":
            site.release("3")
        site.compose("up", "-d")
        site.compose("rollback", "--with-data")
    assert read_schema(site) == FIRST
    assert list_versions(engine) == {"1"}


def test_a_rollback_cancels_a_deploy_that_continues_without_its_client(engine, site):
    with site.hold() as client:
        eventually(lambda: "2" in site.read_runs())
        client.kill()
    with site.spawn("rollback", "--with-data") as rollback:
        assert b"Waiting for change" in rollback.stderr.readline()
        (site.data / "wait-2").unlink()
        assert rollback.wait() == 0, rollback.stderr.read()
    assert list_versions(engine) == {"1"}
    assert read_schema(site) == FIRST


def test_a_released_client_is_refused_while_a_change_runs(holding, site):
    engine, points = holding
    site.release("2")
    ids = [container["Id"] for container in engine.call("GET", "/containers/json")]
    with points.hold(StoppingPoint.WRITERS_PAUSED) as hold, site.spawn("up", "-d") as client:
        eventually(hold.is_reached)
        body = {"Command": "up", "Containers": ids, "IsRolling": True}
        status, said = engine.request("POST", "/sampan/projects/site/history", body)
        assert (status, b"another command" in said) == (409, True)
        hold.end()
        assert client.wait() == 0
    changes = engine.call("GET", "/sampan/projects/site/history")
    assert [len(change["Replaced"]) for change in changes] == [3], changes


def test_a_rollback_of_the_fixed_release_returns_to_before_the_failed_migration(site):
    site.release("bad")
    assert site.compose("up", "-d", check=False).returncode == 1
    site.release("2")
    site.compose("up", "-d")
    site.compose("rollback", "--with-data")
    assert read_schema(site) == FIRST


@pytest.mark.parametrize("setting", ["auto", "true"])
def test_a_failure_reports_that_a_pre_start_hook_was_not_undone(engine, tmp_path, setting):
    more = "pre_start: [{command: [sh, -c, 'echo $$VERSION >>/data/schema']}]"
    site = Writer(engine, tmp_path, update=f"snapshot: {setting}", more=more)
    site.release("crash")
    forecast = site.compose("--dry-run", "up", "-d", check=False).stdout
    assert "but not what pre_start wrote" in forecast
    said = site.compose("up", "-d", check=False).stderr
    assert "(a pre_start hook ran before the update" in said
    eventually(lambda: "data of site/web" in list_problems(engine))
    if setting == "true":
        assert run_printed_command(engine, said).returncode == 0
        assert read_schema(site) == ["1"]


def test_no_deploy_interrupts_a_running_hook(engine, tmp_path):
    more = "pre_start: [{command: [sh, -c, 'while [ -e /data/hold ]; do sleep .1; done']}]"
    site = Writer(engine, tmp_path, more=more)
    (site.data / "hold").touch()
    site.release("2")
    with site.spawn("up", "-d") as client:
        eventually(lambda: "pre_start" in engine.sampan("ps").stdout)
        assert "pre_start-0 is still running" in site.compose("rollback", check=False).stderr
        with site.spawn("up", "-d") as second:
            assert b"site-web-pre_start-0: Running" in second.stderr.readline()
        (site.data / "hold").unlink()
        assert client.wait() == 0


def test_the_next_daemon_finishes_a_rollback_of_data(holding, site):
    engine, points = holding
    site.release("2")
    site.compose("up", "-d")
    with points.hold(StoppingPoint.REVERTING) as hold, site.spawn("rollback", "--with-data"):
        eventually(hold.is_reached)
        assert "rollback of site" not in list_problems(engine)
        engine.stop(signal.SIGKILL)
    engine.start()
    site.await_idle()
    assert list_versions(engine) == {"1"}
    assert read_schema(site) == FIRST
    site.compose("stop")
    assert "rollback of site" not in list_problems(engine)


def test_a_data_rollback_warns_about_services_that_are_not_rolled_back(holding, site):
    engine, points = holding
    site.release("2")
    site.compose("up", "-d")
    site.compose("up", "-d", "--no-deps", "--force-recreate", "worker")
    words = ("rollback", "--with-data", "web", "migrate")
    warning = site.compose("--dry-run", *words, check=False).stderr
    assert "worker is not rolled back" in warning

    # The fourth write records that the data is restored; no container is replaced yet.
    with points.hold(StoppingPoint.CHANGE_SAVED, 4) as hold, site.spawn(*words) as client:
        eventually(hold.is_reached)
        engine.sampan("start", "--attach", "site-migrate-1")
        hold.end()
        assert b"another command has started site-migrate-1" in client.stderr.read()
        assert client.wait() == 1
    site.compose(*words)
    assert read_schema(site) == FIRST


def test_a_rollback_changes_nothing_while_a_previously_mounted_file_is_missing(site, tmp_path):
    script = tmp_path / "script"
    renamed = script.rename(tmp_path / "renamed")
    file = tmp_path / "compose.yaml"
    file.write_text(file.read_text().replace("./script:", "./renamed:"))
    site.compose("up", "-d")
    refused = site.compose("rollback", "--with-data", check=False)
    assert f"no longer has {script}" in refused.stderr
    assert read_schema(site) == FIRST * 2
    assert not script.exists()

    renamed.rename(script)
    refused = site.engine.sampan("restart", "-t0", "site-web-1", check=False)
    assert f"no longer has {renamed}" in refused.stderr
    assert not renamed.exists()
    site.compose("rollback", "--with-data")
    assert read_schema(site) == FIRST
