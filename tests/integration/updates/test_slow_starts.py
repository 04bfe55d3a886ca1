"""The default timeout grows while a new container makes progress, and `up` reports on the wait."""

import json
import os
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from integration.harness import SAMPAN, Engine, eventually, read_page
from integration.updates.test_docker_compose import COMPOSE_2
from integration.updates.test_other_writers import list_problems
from support.ports import find_free_port
from support.programs import write_script

pytestmark = pytest.mark.timeout(240)

IMPATIENT_DAEMON = """import runpy
from sampan.engine.containers import update_policy
from sampan.engine.deploys import hooks, running
from sampan.engine.updates import readiness
update_policy.DEFAULT_READY_TIMEOUT_S = 2
readiness.PROGRESS_WINDOW_S = 3
readiness.REPORT_INTERVAL_S = 1
hooks.HOOK_TIMEOUT_S = 3
running.MAX_DOWNTIME_S = 1
runpy.run_module("sampan.cli", run_name="__main__")
"""
SERVE = "echo $$VERSION >/tmp/index.html; exec httpd -f -h /tmp"
# Each takes longer than the timeout and one extension.
MIGRATE = "for step in $$(seq 30); do echo $$step | nc db 5432; sleep .2; done"
LOG = "for step in $$(seq 30); do echo step $$step; sleep .2; done"
DATABASE = "nc -ll -p 5432 -e sh -c 'head -n1 >>/db/rows'"


class Blog:
    def __init__(self, engine, directory):
        self.engine = engine
        self.file = directory / "compose.yaml"
        self.port = find_free_port()

    def deploy(self, version, script="", *, status=0, client=(SAMPAN, "compose"), **keys):
        """Deploy a version of `web` that runs the script first; return what the client printed."""
        update = {"order": "rolling", "monitor": "200ms", "drain": "0s", **keys.pop("update", {})}
        web = {
            "command": ["sh", "-c", f"{script}\n{SERVE}"],
            "environment": {"VERSION": version},
            "ports": [f"127.0.0.1:{self.port}:80"],
            "depends_on": ["db"],
            "labels": {f"org.sampan.update.{key}": value for key, value in update.items()},
        }
        db = {"command": ["sh", "-c", DATABASE], "volumes": ["db:/db"]}
        common = {"image": "busybox", "stop_signal": "KILL"}
        services = {"web": common | web | keys, "db": common | db}
        project = {"name": "blog", "services": services, "volumes": {"db": {}, "files": {}}}
        self.file.write_text(json.dumps(project))
        done = subprocess.run(
            [*client, "-f", self.file, "up", "-d"],
            env=os.environ | {"DOCKER_HOST": self.engine.host},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == status, done.stderr
        return done.stderr

    def read_version(self):
        return read_page(f"127.0.0.1:{self.port}").strip()

    def count_rows(self):
        return len(
            self.engine.sampan("exec", "blog-db-1", "sh", "-c", "cat /db/*; :").stdout.split()
        )


@pytest.fixture(scope="module")
def impatient_engine():
    engine = Engine()
    engine.may_fork = False
    command = shlex.join([sys.executable, "-c", IMPATIENT_DAEMON])
    engine.program = write_script(engine.home / "impatient", f'exec {command} "$@"')
    with engine.running():
        yield engine


@pytest.fixture
def blog(impatient_engine, tmp_path):
    yield Blog(impatient_engine, tmp_path)
    impatient_engine.remove_containers()
    impatient_engine.call("POST", '/volumes/prune?filters={"all":["true"]}')


@pytest.mark.parametrize(
    "keys", [{}, {"client": [COMPOSE_2], "volumes": ["files:/files"]}], ids=["rolling", "docker"]
)
def test_a_migration_of_a_dependencys_data_may_finish(blog, keys):
    blog.deploy("one", **keys)
    blog.deploy("two", MIGRATE, **keys)
    assert (blog.read_version(), blog.count_rows()) == ("two", 30)


def test_a_busy_dependency_does_not_extend_the_wait_for_a_container_that_ignores_it(blog):
    blog.deploy("one")
    assert blog.read_version() == "one"
    blog.engine.sampan(
        "exec", "-d", "blog-db-1", "sh", "-c", "while sleep .2; do date >/db/busy; done"
    )
    assert "doesn't listen on port 80 after 2 s" in blog.deploy("two", "sleep 600", status=1)


def test_unchanged_data_of_a_dependency_is_not_mentioned(blog):
    blog.deploy("one")
    assert blog.read_version() == "one"
    assert "Data:" not in blog.deploy("two", "exit 1", status=1, update={"snapshot": "true"})
    # The failure is still what a data rollback undoes, and not the release before it.
    rollback = blog.engine.sampan("compose", "-p", "blog", "rollback", "--with-data")
    assert "Rolling back only the data" in rollback.stdout


def test_only_the_hooks_of_a_first_start_are_unlimited(blog):
    blog.deploy("one", post_start=[{"command": "sleep 4"}])
    keys = {"post_start": [{"command": "sleep 600"}], "container_name": "recreated"}
    assert "web hook ran longer than 3 s" in blog.deploy("two", status=1, **keys)


def test_status_reports_a_change_that_keeps_a_service_down(blog):
    keys = {"x-sampan": {"update": {"order": "stop-first", "timeout": "3m"}}}
    blog.deploy("one", **keys)
    assert blog.read_version() == "one"
    with ThreadPoolExecutor() as pool:
        deploy = pool.submit(blog.deploy, "two", "sleep 600", status=1, **keys)
        problem = eventually(lambda: list_problems(blog.engine).get("change of blog"))
        blog.engine.sampan(*shlex.split(problem["Command"])[1:])
        deploy.result()
    assert blog.read_version() == "one"
    assert blog.engine.call("GET", "/sampan/projects/blog/releases")[0]["IsActive"]
    eventually(lambda: "change of blog" not in list_problems(blog.engine))


def test_a_rollback_has_the_timeout_of_the_current_version(blog):
    blog.deploy("one", "sleep 4", volumes=["files:/files"], update={"timeout": "1s"})
    blog.deploy("two", volumes=["files:/files"], update={"timeout": "2m", "snapshot": "true"})
    assert blog.read_version() == "two"
    rollback = blog.engine.sampan("compose", "-p", "blog", "rollback", "--with-data")
    assert "Ready: it listens on port 80" in rollback.stderr


def test_log_output_is_progress_only_while_the_old_container_serves(blog):
    blog.deploy("one", volumes=["files:/files"])
    output = blog.deploy("two", f"while :; do {LOG}; done", volumes=["files:/files"], status=1)
    assert "doesn't listen on port 80 after" in output
    output = blog.deploy("three", LOG)
    assert re.search(r"Waiting: \d+ s, it doesn't listen on port 80; last log line: step", output)
    assert blog.read_version() == "three"


def test_a_timeout_names_its_setting_and_the_command_that_restores_the_data(blog):
    update = {"timeout": "3s", "snapshot": "true"}
    blog.deploy("one", update=update)
    output = blog.deploy("two", f"while :; do {MIGRATE}; done", update=update, status=1)
    assert 'after 3 s (to wait longer, raise the update setting "timeout")' in output
    assert blog.count_rows()
    eventually(lambda: "rollback --with-data web" in blog.engine.sampan("why", "web").stdout)
    command = output.partition("this restores the data from before the update: sampan ")[2]
    blog.engine.sampan(*shlex.split(command.splitlines()[0]))
    assert (blog.read_version(), blog.count_rows()) == ("one", 0)


def test_a_first_start_reports_on_a_container_that_keeps_crashing(blog):
    keys = {"restart": "always", "update": {"timeout": "4s", "monitor": "1h"}}
    output = blog.deploy("one", "echo no database; exit 3", status=1, **keys)
    waiting = r"Waiting: \d+ s, it exited with status 3 and is restarting; last log line: no data"
    assert re.search(waiting, output)


def test_a_database_outside_depends_on_is_reported_before_update_and_by_rollback(blog):
    keys = {"depends_on": [], "volumes": ["files:/files"], "update": {"snapshot": "true"}}
    blog.deploy("one", **keys)
    warning, _, _ = blog.deploy("two", **keys).partition("Replacing")
    assert "won't include the data of db" in warning
    rollback = blog.engine.sampan("compose", "-p", "blog", "rollback", "--with-data")
    assert "blog_db is not restored: neither the rolled-back services nor" in rollback.stderr


@pytest.mark.parametrize("client", [[SAMPAN, "compose"], [COMPOSE_2]], ids=["sampan", "docker"])
def test_the_printed_command_starts_a_service_that_exited_on_changed_data(blog, tmp_path, client):
    (tmp_path / "data").mkdir()
    keys = {"volumes": ["./data:/data"], "client": client}
    blog.deploy("one", "[ ! -e /data/converted ] || exit 1", **keys)
    output = blog.deploy("two", "touch /data/converted; exit 1", status=1, **keys)
    assert "THE SERVICE IS DOWN" in output
    blog.engine.sampan(*shlex.split(output.partition("it, run: sampan ")[2].split("\n")[0]))
    assert blog.read_version() == "one"


def test_a_shared_volume_gets_no_warning_if_the_change_has_a_snapshot_of_it(blog):
    blog.deploy("one", volumes=["db:/db"])
    assert "blog_db can't be restored if web fails" in blog.deploy("two", volumes=["db:/db"])
    output = blog.deploy("three", volumes=["db:/db"], update={"snapshot": "true"})
    assert "can't be restored" not in output
