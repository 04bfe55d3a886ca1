"""`sampan backup` and `sampan restore` with the real restic, on a small Compose project.

The project counts into two volumes, first one and then the other: a backup of one moment has two
counts that differ by one at most.
"""

import json
import os
import re
import shutil
import signal
import sqlite3
import threading
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from integration.backup.scenes import cheapen_key, choose_far_schedule
from integration.engine.scenes import list_events
from integration.harness import running_engine
from integration.killing import kill, wait_until
from integration.points.holds import running_with_points
from sampan.lib.concurrency.failpoints import StoppingPoint

pytestmark = pytest.mark.timeout(600)

COMPOSE = """
name: shop
services:
  app:
    image: busybox
    init: true
    env_file: app.env
    command: sh /conf/count.sh
    ports: ["127.0.0.1::80"]
    volumes: [one:/one, two:/two, ./conf:/conf:ro]
    labels: {org.sampan.backup.dump: "test ! -e /one/broken && echo dumped $$WORD"}
volumes: {one: , two: }
"""
COUNT = "while sleep 0.05; do echo >> /one/count; echo >> /two/count; done"
FILL = (
    "cd /one; mkdir -p 'a[1]/b'; echo text > 'a[1]/b/file'; ln 'a[1]/b/file' hard; "
    "ln -s /etc/passwd soft; chown -R 7:8 'a[1]'; chmod 4750 hard; chmod 770 ."
)
LIST = "cd /one; stat -c '%N %u:%g %a %h' . hard soft a* a*/b a*/b/file; cat hard"


class Shop:
    def __init__(self, engine, folder, points=None):
        self.points = points
        self.engine = engine
        self.project = folder / "shop"
        self.repository = folder / "repository"
        self.key = folder / "key"
        self.home = engine.home / "data/backup"
        (self.project / "conf").mkdir(parents=True)
        (self.project / "compose.yaml").write_text(COMPOSE)
        (self.project / "app.env").write_text("WORD=ahoy\n")
        (self.project / "conf/count.sh").write_text(COUNT)
        engine.sampan("compose", "-f", self.project / "compose.yaml", "up", "-d")
        self.files = self.run(f"{FILL}; {LIST}")
        words = ("backup", "--to", self.repository, "--schedule", choose_far_schedule())
        self.first = engine.sampan(*words, timeout=200).stdout
        self.key.write_text(re.search(r"^    (\S+)$", self.first, re.MULTILINE)[1] + "\n")
        cheapen_key(self.repository, self.key.read_text().strip())

    def run(self, script):
        return self.engine.docker("exec", "shop-app-1", "sh", "-c", script).stdout

    def list_backups(self):
        return json.loads(self.engine.sampan("backup", "ls", "--json").stdout)

    def read_state(self):
        return json.loads((self.home / "state.json").read_text())

    def list_objects(self):
        kinds = ("container ls -aq", "volume ls -q", "network ls -q")
        return [sorted(self.engine.docker(*kind.split()).stdout.split()) for kind in kinds]

    def start(self, *words):
        """Start a job, and return the thread that waits for its client."""
        options = {"check": False, "timeout": 200}
        thread = threading.Thread(target=self.engine.sampan, args=words, kwargs=options)
        thread.start()
        return thread

    def find_job(self):
        children = []
        for path in Path(f"/proc/{self.engine.process.pid}/task").iterdir():
            with suppress(OSError):  # the thread has ended
                children += (path / "children").read_text().split()
        for pid in children:
            with suppress(OSError):
                if b"sampan.backup_worker.job" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    return int(pid)
        raise AssertionError("no job runs")

    def stop_job_in_pause(self):
        """Start a backup, and stop its job while the project is paused; return client and job."""
        with self.points.hold(StoppingPoint.WRITERS_PAUSED) as hold:
            client = self.start("backup")
            wait_until(hold.is_reached, "nothing is paused", 200)
            os.kill(job := self.find_job(), signal.SIGSTOP)
        assert self.is_frozen()
        return client, job

    def is_frozen(self):
        with closing(sqlite3.connect(self.engine.home / "data/sampan.db")) as database:
            rows = database.execute("select body from documents where kind = 'container'")
            return any(json.loads(body)["state"].get("frozen") for (body,) in rows)

    def check_counting(self):
        count = self.engine.home / "data/volumes/shop_two/_data/count"
        before = count.stat().st_size
        wait_until(lambda: count.stat().st_size > before + 2, "the project stands still")

    def show_status(self):
        return self.engine.docker("inspect", "-f", "{{.State.Status}}", "shop-app-1").stdout.strip()


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with running_with_points() as (engine, points):
        yield Shop(engine, tmp_path_factory.mktemp("backup"), points)


@pytest.fixture
def webhook():
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            calls.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(204)
            self.end_headers()

    calls = []
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}/", calls
        server.shutdown()


def test_a_new_engine_finds_the_backups_of_a_lost_engine(shop):
    assert "Paused project shop" in shop.first
    lost = shop.project.rename(shop.project.with_name("lost"))
    repository = shutil.copytree(shop.repository, shop.repository.with_name("copy"))
    with running_engine(busybox=False) as empty:
        refused = empty.sampan(
            "restore", "--from", repository, "--key-file=-", stdin="x", check=False
        )
        assert "wrong password" in refused.stderr
        empty.sampan("backup", "--to", repository, "--key-file", shop.key)  # an empty backup
        empty.sampan("restore", timeout=200)
        assert empty.docker("exec", "shop-app-1", "sh", "-c", LIST).stdout == shop.files
        empty.docker("stop", "shop-app-1")
        first, two = (path.stat().st_size for path in empty.home.glob("data/volumes/*/_data/count"))
        assert abs(first - two) <= 1
        container = empty.docker("ps", "-aq").stdout
        empty.sampan("compose", "-f", shop.project / "compose.yaml", "up", "-d")
        assert empty.docker("ps", "-q").stdout == container
        empty.sampan("compose", "-f", shop.project / "compose.yaml", "down")
    shutil.rmtree(shop.project)
    lost.rename(shop.project)


def test_a_volume_a_file_and_a_dump_are_restored_and_nothing_is_lost(shop):
    sampan = shop.engine.sampan
    assert "--replace" in sampan("restore", "shop_one", check=False).stderr
    assert "in use by" in sampan("restore", "--replace", "shop_one", check=False).stderr
    shop.run("rm -r /one/a*")
    sampan("restore", "shop_one:a[1]/b/file")
    assert shop.run("cat /one/a*/b/file; stat -c %u /one/a*") == "text\n7\n"
    shop.run("echo newer > '/one/a[1]/b/file'")
    shop.engine.docker("stop", "-t0", "shop-app-1")
    said = sampan("restore", "--replace", "shop_one:a[1]/b/file").stdout
    shop.engine.docker("start", "shop-app-1")
    assert shop.run("cat /one/a*/b/*") == "text\n"
    assert Path(re.search(r"previous content as (.+)", said)[1]).read_text() == "newer\n"
    shop.engine.docker("run", "--rm", "-v", "copy:/one", "busybox", "touch", "/one/old")
    said = sampan("restore", "--as", "copy", "--replace", "shop_one").stdout
    copy = ("run", "--rm", "-v", "copy:/one", "busybox", "sh", "-c", f"ls /one/old; {LIST}")
    assert shop.engine.docker(*copy).stdout == shop.files
    sampan("volume", "rollback", "copy", re.search(r"snapshot (\S+)", said)[1])
    assert shop.engine.run_script("ls /one", "-v", "copy:/one").stdout == "old\n"
    assert sampan("restore", "--dump", "shop-app-1").stdout == "dumped ahoy\n"


@pytest.mark.parametrize("victim", ["job", "daemon"])
def test_a_kill_leaves_nothing_paused(shop, victim):
    client, job = shop.stop_job_in_pause()
    assert shop.show_status() == "running"  # or else a proxy drops its route
    assert not list_events(shop.engine, event="pause")
    if victim == "job":
        os.kill(job, signal.SIGKILL)
    else:
        kill(shop.engine)
        shop.check_counting()  # without any daemon
        os.kill(job, signal.SIGCONT)
        shop.engine.start()
    client.join()
    wait_until(lambda: not shop.is_frozen(), "it stays paused")
    shop.check_counting()
    wait_until(lambda: not Path(f"/proc/{job}/cwd").exists(), "the job goes on")
    wait_until(lambda: shop.read_state()["failure"], "no failure is stored")


def test_the_restore_test_is_isolated_and_is_cleaned_up_after_a_kill(shop):
    before = shop.list_objects()
    with shop.points.hold(StoppingPoint.STARTING) as hold:
        client = shop.start("backup", "test")
        wait_until(hold.is_reached, "no copy", 200)
        container = shop.engine.inspect("sampan-restore-test-shop-app-1")
        os.kill(job := shop.find_job(), signal.SIGSTOP)  # or it would remove the copy
    shop.engine.wait_for(container["Id"], "running")
    kill(shop.engine)
    os.kill(job, signal.SIGCONT)
    shop.engine.start()
    client.join()
    assert not container["HostConfig"]["PortBindings"]
    assert list(container["NetworkSettings"]["Networks"]) == ["sampan-restore-test-shop_default"]
    assert all(
        re.search("restore-test|backup/work", mount["Source"]) for mount in container["Mounts"]
    )
    assert not container["Config"]["Labels"]["com.docker.compose.project"]
    wait_until(lambda: not (shop.home / "work").exists(), "the test's remains stay")
    assert shop.list_objects() == before


def test_failures_are_reported_and_the_schedule_backs_up_prunes_and_tests(shop, webhook):
    address, calls = webhook
    shop.run("touch /one/broken")
    words = ("backup", "--webhook", address, "--keep", "last=1")
    failed = shop.engine.sampan(*words, check=False, timeout=200)
    assert (failed.returncode, "key" in failed.stdout) == (1, False)
    assert "the dump exited with status 1" in failed.stderr
    wait_until(lambda: calls, "no call")
    refused = shop.engine.sampan("restore", "--dump", "shop-app-1", check=False).stderr
    assert "is incomplete" in refused
    shop.run("rm /one/broken")

    shop.engine.stop()  # for long; and a wrong clock has dated the last test
    state = shop.read_state()
    (shop.home / "state.json").write_text(json.dumps(state | {"due_ns": 1, "tested_ns": 2**62}))
    shop.engine.start()
    tested = ("events", "--since", "1", "--filter", "type=backup", "--format", "{{.Action}}")
    wait_until(lambda: shop.read_state()["tests"], "no test", 400)
    listing = shop.list_backups()
    assert [(backup["Problems"], backup["Test"]) for backup in listing["Backups"]] == [
        (0, "passed")
    ]
    assert (listing["Failure"], listing["Next"] > 1) == ("", True)
    assert [call["event"] for call in calls] == ["save-failed", "missed"]
    events = shop.engine.docker(*tested, "--until", f"{time.time():.6f}").stdout.split()
    assert events[-3:] == ["missed", "save", "test"]
    status = shop.engine.call("GET", "/backups/status")
    results = [run["result"] for run in status["runs"]]
    assert results[-4:] == ["incomplete", "missed", "complete", "passed"]
    assert (status["last_good"], status["unsaved"]) == (status["runs"][-2], [])


def test_the_schedule_follows_a_corrected_clock(shop):
    due_ns = shop.read_state()["due_ns"]
    shop.engine.stop()
    ahead = shop.read_state() | {"due_ns": due_ns + 30 * 86400 * 10**9}
    (shop.home / "state.json").write_text(json.dumps(ahead))
    shop.engine.start()
    wait_until(lambda: shop.read_state()["due_ns"] < ahead["due_ns"], "it waits for a month")
    assert shop.read_state()["due_ns"] - time.time_ns() <= 86400 * 10**9
