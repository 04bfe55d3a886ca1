"""A restore outlives its client and its daemon, and nothing starts on unrestored data."""

import itertools
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest

from integration.backup.scenes import (
    KEY,
    await_restore,
    await_status,
    list_backups,
    make_repository,
    write_files,
)
from integration.engine.scenes import list_states, refuse, tidy, write_project
from integration.forks import SAMPAN
from integration.harness import BUSYBOX, eventually
from integration.points.holds import running_with_points
from sampan.engine.backups.restore_record import read_restores
from sampan.lib.concurrency.failpoints import StoppingPoint

pytestmark = pytest.mark.timeout(900)

COMMITTING = StoppingPoint.RESTORE_COMMITTING
COMMITTED = StoppingPoint.RESTORE_COMMITTED
# The commits of a restore: the request, the plan, then "staged" and "done" for each item.
PLAN = 2
FIRST_DONE = 4
REPLACE = ("--project", "p", "--replace")
SAVED = ["saved", "saved", "saved"]


class Site:
    """A backed-up project with two volumes and a bind mount, and a second container with a volume.

    The volume `web` is mounted over image files, which the creation of a container copies.
    """

    def __init__(self, engine, points, folder):
        self.engine = engine
        self.points = points
        self.directory = folder / "site"
        self.source = make_repository(folder)
        self.volumes = engine.home / "data/volumes"
        self.files = [self.volumes / f"p_{name}/_data/row" for name in ("db", "web")]
        self.files.append(self.directory / "uploads/row")
        write_files(folder, {"image/Dockerfile": f"FROM {BUSYBOX}\nCOPY Dockerfile /web/default"})
        engine.docker("build", "-t", "site", folder / "image")
        web = {
            "image": "site",
            "command": ["sh", "-c", "echo $$(cat /db/row /web/row /uploads/row); exec sleep 900"],
            "volumes": ["db:/db", "web:/web", "./uploads:/uploads"],
            "restart": "always",
            "stop_signal": "KILL",
            "network_mode": "none",
        }
        self.directory.mkdir()
        self.compose = write_project(self.directory, {"web": web}, volumes={"db": {}, "web": {}})
        engine.sampan(*self.compose, "up", "-d")
        self.write("saved")
        engine.start_idle("other", "-vother:/d", "--network=none")
        engine.sampan("backup", "--schedule=off", "--keep=last=1", "--to", *self.source)
        self.backup = list_backups(engine)[0]["ID"]

    def write(self, text):
        for file in self.files:
            file.write_text(f"{text}\n")

    def read(self):
        return [file.read_text().strip() if file.exists() else None for file in self.files]

    def lose(self):
        tidy(self.engine)
        shutil.rmtree(self.directory / "uploads")

    def stop_and_change(self):
        self.engine.sampan(*self.compose, "stop")
        self.write("newer")

    @contextmanager
    def restoring(self, *words, point=COMMITTED, visit=FIRST_DONE):
        """Yield the client of a restore that is held at a point, or that has ended before it."""
        command = [SAMPAN, "restore", "--from", *self.source, *words]
        environment = os.environ | {"DOCKER_HOST": self.engine.host}
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with (
            self.points.hold(point, visit) as hold,
            subprocess.Popen(
                ["env", "--default-signal", *command], env=environment, **output
            ) as client,
        ):
            try:
                eventually(lambda: hold.is_reached() or client.poll() is not None, 120)
                yield client
            finally:
                client.kill()

    def list_problems(self):
        status = self.engine.call("GET", "/sampan/status")
        return [problem["Subject"] for problem in status["Problems"]]

    def check_finished(self):
        """Check that all data is restored, and that no problem, lock or leftover remains."""
        await_restore(self.engine)
        assert self.read() == SAVED
        eventually(lambda: "the restore" not in self.list_problems())
        eventually(lambda: not (self.engine.home / "data/backup/work").exists())
        assert not (self.engine.home / "data/backup/restores.json").exists()

    def check_started_once_on_saved_data(self):
        assert list_states(self.engine) == {"p-web-1": "running", "other": "running"}
        log = eventually(lambda: self.engine.docker("logs", "p-web-1").stdout)
        assert log == "saved saved saved\n"


@pytest.fixture
def site(tmp_path):
    with running_with_points() as (engine, points):
        yield Site(engine, points, tmp_path)


def test_a_restore_continues_after_a_hangup_and_nothing_starts_on_empty_volumes(site):
    site.lose()
    with site.restoring() as client:
        client.send_signal(signal.SIGHUP)
        client.wait()
        refusal = refuse(site.engine.sampan, *site.compose, "up", "-d")
        assert f"the restore of backup {site.backup} is still running" in refusal
        site.engine.run_script("true", "-vunrelated:/d")
        await_status(site.engine, "continued after an interruption")
        assert "a restore is running" in refuse(site.engine.sampan, "backup")
        assert "a restore is running" in refuse(site.engine.sampan, "restore", "p_db")
    site.check_finished()
    site.check_started_once_on_saved_data()
    site.engine.sampan("backup")


def test_a_replacement_that_loses_its_client_is_finished_and_can_be_followed_again(site):
    site.stop_and_change()
    with site.restoring(*REPLACE, visit=FIRST_DONE + 2) as client:
        client.send_signal(signal.SIGHUP)
        client.wait()
        assert set(site.read()) == {"saved", "newer"}
        assert "isn't restored yet" in refuse(site.engine.docker, "start", "p-web-1")
        await_status(site.engine, "continued after an interruption")
        command = [SAMPAN, "-H", site.engine.host, "restore", "--from", *site.source, *REPLACE]
        second = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        await_status(site.engine, "is being restored; still to come")
    assert "Restored volume p_db" in second.communicate()[0]
    assert second.returncode == 0
    site.check_finished()


def test_ctrl_c_aborts_and_starting_the_containers_does_not_resolve_the_problem(site):
    sampan = site.engine.sampan
    site.lose()
    with site.restoring(visit=PLAN) as client:
        client.send_signal(signal.SIGINT)
        output = client.communicate()[0]
    assert client.returncode == 130
    assert f"Aborted the restore of backup {site.backup}\nNot restored: " in output
    assert "Not started: other, p-web-1" in output

    sampan(*site.compose, "up", "-d")
    site.engine.start_idle("other", "-vother:/d")
    site.write("newer")
    site.engine.restart()
    await_status(site.engine, "was aborted: it didn't restore")
    assert "(incomplete)" in refuse(sampan, "backup")
    assert "hasn't been restored yet" in refuse(
        sampan, "restore", "--backup", site.backup, "--project=p"
    )
    assert site.read() == ["newer"] * 3

    await_status(site.engine, "was aborted: it didn't restore")
    sampan("alerts", "dismiss", "restore")
    sampan("backup")
    assert sampan("restore", "--abort").stdout == "No restore is unfinished\n"


def test_a_failed_restore_blocks_restart_policies_and_keeps_its_backup_until_it_is_aborted(site):
    engine = site.engine
    repository = site.source[0]
    site.stop_and_change()
    engine.sampan("backup", "--keep=last=2")
    with site.restoring(*REPLACE, "--backup", site.backup, visit=FIRST_DONE + 2):
        engine.stop(signal.SIGKILL)
    unmounted = repository.rename(repository.with_name("unmounted"))
    engine.start()
    await_status(engine, f"the restore of backup {site.backup} failed")
    unmounted.rename(repository)
    assert list_states(engine) == {"p-web-1": "restarting", "other": "running"}
    assert KEY not in (engine.home / "data/backup/restores.json").read_text()
    engine.sampan("alerts", "dismiss", "restore")
    assert "has failed" in refuse(engine.docker, "start", "p-web-1")
    assert "(incomplete)" in refuse(engine.sampan, "backup", "--keep=last=1")
    assert site.backup in [backup["ID"] for backup in list_backups(engine)]

    assert "Not restored: " in engine.sampan("restore", "--abort").stdout
    engine.wait_for("p-web-1", "running")
    await_status(engine, "was aborted")
    engine.sampan(*site.compose, "stop")
    engine.sampan("restore", *REPLACE, "--backup", site.backup)
    site.check_finished()


def test_a_restore_resumes_after_a_shutdown(site):
    site.lose()
    with site.restoring() as client:
        site.engine.process.terminate()
        assert "it resumes the restore when it starts" in client.communicate()[0]
    site.engine.process.wait()
    site.engine.start()
    site.check_finished()
    site.check_started_once_on_saved_data()


def test_a_restore_fails_after_three_attempts_without_progress(site):
    site.lose()
    with site.restoring(visit=PLAN):
        site.engine.stop(signal.SIGKILL)
    for _ in range(2):
        with site.points.hold(COMMITTED) as hold:
            site.engine.start()
            eventually(hold.is_reached)
            site.engine.stop(signal.SIGKILL)
    site.engine.start()
    await_status(site.engine, "the engine stopped 3 times")
    assert "has failed" in refuse(site.engine.sampan, *site.compose, "up", "-d")
    site.engine.sampan("restore")
    site.check_finished()
    site.check_started_once_on_saved_data()


def kill_during(site, words, point, visit):
    """Kill the daemon once during a restore; return False if the restore ends before that point."""
    before = site.read()
    with site.restoring(*words, point=point, visit=visit) as client:
        if client.poll() is not None:
            assert client.returncode == 0, client.stdout.read()
            assert site.read() == SAVED
            return False
        site.engine.stop(signal.SIGKILL)
        assert client.wait() != 0
    stored = read_restores(site.engine.home / "data/backup")
    is_lost = visit == 1 and point in {StoppingPoint.REQUEST, COMMITTING}
    # Before the plan is stored, nothing keeps `restart: always` from starting on the old data.
    is_refused = "--replace" in words and any(not record.backup for record in stored)
    site.engine.start()
    if is_refused:
        await_status(site.engine, "is in use by running containers")
        await_restore(site.engine)
        eventually(lambda: "the restore" in site.list_problems())
    if is_lost or is_refused:
        assert site.read() == before
        if "--replace" in words:
            site.engine.wait_for("p-web-1", "running")
            site.engine.sampan(*site.compose, "stop")
        site.engine.sampan("restore", "--from", *site.source, *words)
    site.check_finished()
    return True


def kill_recovery(site, point, visit):
    site.lose()
    was_killed = kill_during(site, (), point, visit)
    site.check_started_once_on_saved_data()
    site.write("newer")
    site.engine.sampan("restore", "--from", *site.source)
    assert site.read() == ["newer"] * 3
    site.check_started_once_on_saved_data()
    return was_killed


def kill_replacement(site, point, visit):
    site.engine.sampan(*site.compose, "stop")
    text = f"{point}-{visit}"
    site.write(text)
    was_killed = kill_during(site, REPLACE, point, visit)
    site.engine.docker("start", "p-web-1")
    runs = site.engine.docker("logs", "p-web-1").stdout.splitlines()[1:]
    assert all(len(set(run.split())) == 1 for run in runs), "it ran on data of two moments"
    copies = [*site.engine.home.glob("data/**/row")]
    assert [copy.read_text() for copy in copies].count(f"{text}\n") == 3, "replaced data is kept"
    return was_killed


def kill_file_restore(site, point, visit):
    site.files[0].unlink()
    return kill_during(site, ("p_db:row",), point, visit)


@pytest.mark.parametrize(
    ("scenario", "point", "visit"),
    [
        (kill_recovery, COMMITTING, FIRST_DONE),
        (kill_recovery, StoppingPoint.STARTING, 2),
        (kill_replacement, COMMITTING, FIRST_DONE + 2),
        (kill_file_restore, COMMITTING, FIRST_DONE),
    ],
)
def test_a_restore_resumes_after_a_kill(site, scenario, point, visit):
    assert scenario(site, point, visit)


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("scenario", [kill_recovery, kill_replacement, kill_file_restore])
def test_a_restore_resumes_after_a_kill_at_each_stopping_point(site, scenario):
    others = (StoppingPoint.REQUEST, StoppingPoint.REVERTING, StoppingPoint.STARTING)
    for point in (COMMITTING, COMMITTED, *others):
        for visit in itertools.count(1):
            if not scenario(site, point, visit):
                break
        assert visit > FIRST_DONE or point in others
