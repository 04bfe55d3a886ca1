"""A package upgrade on a busy server: the files are replaced, and then the daemon restarts."""

import json
import shutil
import signal
import time
from pathlib import Path

import pytest

from integration.backup.scenes import choose_far_schedule, make_repository
from integration.harness import eventually
from integration.internet.authority import WebServer
from integration.internet.test_domains import APP, compose, visiting
from released.versions import RELEASES, ROOT, copy_program

pytestmark = pytest.mark.timeout(400)

DOMAIN = "shop.test"
# The dump announces itself, and keeps its backup running until the test removes `block`.
DUMP = "touch /gate/dumping; while [ -e /gate/block ]; do sleep 0.1; done; echo dumped"


def replace_source(program: Path):
    source = program.parents[1] / "src"
    shutil.rmtree(source)
    shutil.copytree(ROOT / "src", source)


def restart_with_due_backup(server):
    server.stop()
    path = server.home / "data/backup/state.json"
    state = json.loads(path.read_text())
    path.write_text(json.dumps(state | {"due_ns": time.time_ns(), "tested_ns": time.time_ns()}))
    server.start()


def list_results(server):
    return [run["result"] for run in server.call("GET", "/backups/status")["runs"]]


def read_pids(server):
    return [server.read_state(name)["Pid"] for name in ("shop-web-1", "db")]


def test_containers_a_domain_and_a_scheduled_backup_survive_an_upgrade(tmp_path):
    program = copy_program(RELEASES[-1], tmp_path / "installed")
    server = WebServer()
    server.command = (str(program),)
    gate = tmp_path / "gate"
    gate.mkdir()
    with server.running(), server.running_authority():
        (server.home / "app").write_text(APP)
        compose(server, "up", "-d")
        flags = ("-v", "rows:/data", "-v", f"{gate}:/gate", "-l", f"org.sampan.backup.dump={DUMP}")
        server.start_idle("db", "--stop-signal=KILL", *flags)
        server.docker("exec", "db", "sh", "-c", "echo first >/data/file")
        schedule = ("--schedule", choose_far_schedule())
        server.sampan("backup", "--to", *make_repository(tmp_path), *schedule, timeout=200)
        server.await_page(DOMAIN, "one")
        pids = read_pids(server)

        with visiting(server, DOMAIN):
            (gate / "dumping").unlink()
            (gate / "block").touch()
            restart_with_due_backup(server)
            eventually((gate / "dumping").exists)
            replace_source(program)
            server.restart(signal.SIGTERM)
            (gate / "block").unlink()
            assert read_pids(server) == pids
            assert list_results(server) == ["complete", "failed"]

            server.docker("exec", "db", "sh", "-c", "echo second >/data/file")
            restart_with_due_backup(server)
            eventually(lambda: list_results(server)[2:] == ["complete"], 200)
            compose(server, "up", "-d", version="two")
            server.await_page(DOMAIN, "two")
            compose(server, "rollback")
            server.await_page(DOMAIN, "one")

        server.sampan("rm", "-f", "db")
        server.sampan("volume", "rm", "rows")
        server.sampan("restore", "rows", timeout=200)
        assert server.run_script("cat /data/file", "-v", "rows:/data").stdout == "second\n"
