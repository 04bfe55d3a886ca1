"""`compose up --rolling`, `history` and `rollback` against a real engine."""

import json
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import pytest

from faults.outcome import eventually
from faults.updates import (
    Site,
    connect,
    fetch,
    kill_during_updates,
    talk,
    update_under_load,
)
from integration.harness import read_page
from sampan.engine.updates import drain
from support.ports import find_free_port

DYING = """import os, runpy, sampan.compose.apply.changes
sampan.compose.apply.changes.ProjectChanges.{} = lambda *_: os._exit(9)
runpy.run_module("sampan.cli", run_name="__main__")
"""


@pytest.fixture
def make_site(file_engine, tmp_path):
    yield lambda **options: Site(file_engine, tmp_path, **options)
    file_engine.remove_containers()


def test_no_request_fails_during_good_and_broken_updates(make_site):
    site = make_site(update="monitor: 200ms, drain: 3s")
    outcome = update_under_load(site, ["2", "crash", "3"], rate=10, long_s=1)
    assert outcome.faults == []
    assert {"WebSockets", "downloads"} <= outcome.figures.keys()

    site.engine.sampan("restart", "site-web-1")  # the proxy still has the first address
    assert eventually(lambda: site.ask()[1] == "3", 30)


@pytest.mark.parametrize("seed", [0, 1])  # late in the update, and early
def test_a_killed_daemon_leaves_one_of_the_versions(make_site, seed):
    assert kill_during_updates(make_site(), 1, seed).faults == []


def test_a_successor_is_hidden_until_it_takes_over(make_site):
    """The hook holds the update until the test has looked."""
    hook = (
        "post_start: [{command: [sh, -c, 'until [ $$VERSION = 1 -o -e /go ]; do sleep .1; done']}]"
    )
    site = make_site(more=hook)
    engine = site.engine
    (port, _) = site.begin()
    old = engine.inspect("site-web-1")
    interim = f"{old['Id'][:12]}_site-web-1"
    site.release("2")
    with site.spawn("up", "-d") as client, closing(connect(port)) as kept:
        assert eventually(lambda: not engine.sampan("top", interim, check=False).returncode, 60)
        new = engine.inspect(interim)["Id"]
        events = ("events", "--since", "1", "-f", f"container={new}", "--until")
        assert new not in engine.docker("ps", "-aq", "--no-trunc").stdout
        assert engine.docker(*events, str(time.time())).stdout == ""
        assert fetch(kept) == b"1"
        with site.spawn("up", "-d") as second:
            assert b"Waiting for change 2 (up, by root" in second.stderr.readline()

        engine.sampan("exec", interim, "touch", "/go")
        assert eventually(lambda: site.ask() == ["2", "2"], 60)
        assert fetch(kept) == b"1"
        assert old["Id"] not in engine.docker("ps", "-aq", "--no-trunc").stdout
        kept.close()
        assert client.wait(60) == 0
    form = "{{.Action}} {{.Actor.Attributes.name}}"
    told = engine.docker(*events, str(time.time()), "--format", form).stdout
    assert told.splitlines()[:2] == ["create site-web-1", "start site-web-1"]
    assert site.count_containers() == 2


def test_a_writable_volume_means_stop_first_and_a_failure_restores_the_old_version(make_site):
    site = make_site(more="healthcheck: {test: '/bin/wget -qO- 127.0.0.1'}")
    site.file.write_text(site.file.read_text().replace("volumes: [", "volumes: [/data, ", 1))
    site.begin()
    old = site.engine.inspect("site-web-1")["Id"]
    site.engine.sampan("exec", old, "touch", "/data/kept")
    site.release("crash")
    failed = site.compose("up", "-d", check=False)
    assert failed.returncode == 1
    assert "exited with status 1; its last log lines:\n  no database" in failed.stderr
    assert site.engine.inspect("site-web-1")["Id"] == old
    assert eventually(lambda: site.ask()[1] == "1", 30)
    (_, row, _) = site.compose("history").stdout.splitlines()
    assert re.search(r"FAILED \(the new container exited with status 1\) image \w+ -> \w+", row)
    assert "mounts" not in row
    assert "no earlier release" in site.compose("rollback", check=False).stderr

    site.release("2")
    assert "Stopping first: it has a writable volume" in site.compose("up", "-d").stderr
    assert site.ask()[1] == "2"
    site.engine.sampan("exec", "site-web-1", "ls", "/data/kept")


def test_rollback_restores_configuration_and_a_pruned_image(make_site):
    site = make_site(more="scale: 2, environment: [COLOUR=red], configs: [motd]")
    first = site.file.read_text() + "configs: {motd: {content: hello}}\n"
    site.file.write_text(first)
    site.begin()
    assert "no earlier release" in site.compose("rollback", check=False).stderr
    site.file.write_text(
        first.replace("red", "blue").replace("hello", "bye").replace(":80'", ":80', '81'", 1)
    )
    site.release("2")
    site.compose("up", "-d", "--rolling", "web")
    site.engine.sampan("image", "prune", "-af")
    row = site.compose("history").stdout.splitlines()[1]
    assert re.search(
        r" up +web +app \(\w+\) +active .* -> \w+, \$COLOUR, .*ports, configs or secrets$",
        row,
    )
    assert "blue" not in row

    site.compose("rollback")
    assert site.ask() == ["1", "1"]
    for name in ("site-web-1", "site-web-2"):
        said = site.engine.sampan("exec", name, "sh", "-c", "echo $COLOUR $VERSION; cat /motd")
        assert said.stdout == "red 1\nhello"
        assert "81/tcp" not in site.engine.sampan("port", name).stdout
    assert "rollback" in site.compose("history").stdout.splitlines()[1]


def write_sleeper(site, service, timeout="1m"):
    site.file.write_text(
        "name: site\n"
        f"x-sampan: {{update: {{monitor: 200ms, timeout: {timeout}, snapshot: false}}}}\n"
        f"services:\n  web: {{image: busybox, {service}}}\n"
    )


def test_rollback_with_data_restores_the_snapshot_from_before_the_change(make_site):
    site = make_site()

    def deploy(word):
        command = f"command: [sh, -c, 'echo {word} >> /data/runs; exec sleep 999']"
        write_sleeper(site, f"{command}, stop_signal: KILL, volumes: ['data:/data']")
        site.file.write_text(site.file.read_text() + "volumes: {data: {}}\n")
        site.compose("up", "-d")
        assert eventually(lambda: read_runs()[-1:] == [word], 30)

    def read_runs():
        return site.compose("exec", "web", "cat", "/data/runs", check=False).stdout.split()

    deploy("one")
    deploy("two")
    refused = site.compose("rollback", "--with-data", check=False)
    assert "site_data has no snapshot from before the change" in refused.stderr
    site.engine.sampan("volume", "snapshot", "site_data")
    deploy("three")
    site.engine.sampan("run", "-d", "--name", "xy", "-v", "site_data:/d", "busybox", "sleep", "99")
    assert (
        "is in use by running containers: xy"
        in site.compose("rollback", "--with-data", check=False).stderr
    )
    site.engine.sampan("rm", "-f", "xy")
    assert read_runs() == ["one", "two", "three"]

    for step in ("_follow", "finish"):  # the client dies there, and is run again
        python = [sys.executable, "-c", DYING.format(step)]
        words = ["-H", site.engine.host, *site.words, "rollback", "--with-data"]
        assert subprocess.run([*python, *words], check=False).returncode == 9
    site.compose("rollback", "--with-data")
    assert eventually(lambda: read_runs() == ["one", "two", "two"], 30)
    replaced = site.engine.home / "data/volumes/site_data/_snapshots/before-rollback/_data/runs"
    assert replaced.read_text().split() == ["one", "two", "three"]


def test_an_update_whose_stop_a_kill_interrupted_is_tried_again_and_undone(make_site):
    site = make_site()
    lingering = (
        "command: [sh, -c, 'trap \"echo ending; sleep 2; exit\" TERM; echo up; sleep 999 & wait']"
    )
    write_sleeper(site, f"{lingering}, volumes: [/data]")
    site.compose("up", "-d")
    assert eventually(lambda: "up" in site.compose("logs").stdout, 30)
    old = site.engine.inspect("site-web-1")
    write_sleeper(site, "command: sleep 999, volumes: [/data], healthcheck: {test: 'false'}", "1s")
    with site.spawn("up", "-d"):
        assert eventually(lambda: "ending" in site.engine.sampan("logs", old["Id"]).stdout, 30)
        site.engine.restart()
    site.await_idle()
    assert site.count_containers() == 1
    state = site.engine.inspect(old["Id"])["State"]
    assert state["Running"]
    assert state["StartedAt"] != old["State"]["StartedAt"]


def test_a_failed_update_doesnt_keep_other_services_down(make_site):
    site = make_site()
    job = "  job: {image: busybox, init: true, command: sleep %d, depends_on: [web], "
    job += "x-sampan: {update: recreate}}\n"
    for seconds, test in ((998, "true"), (999, "echo no; false")):
        web = f"command: sleep 999, init: true, healthcheck: {{test: '{test}'}}"
        write_sleeper(site, web, "8s")  # the first version must become healthy in this time
        site.file.write_text(site.file.read_text() + job % seconds)
        done = site.compose("up", "-d", check=False)
    assert "was undone: the new container isn't healthy" in done.stderr
    assert site.engine.inspect("site-job-1")["State"]["Running"]
    _, changed, failed, _ = site.compose("history").stdout.splitlines()
    assert re.search(r" up +job +busybox .* command$", changed)
    assert re.search(r" up +web +failed .* FAILED .* healthcheck$", failed)


def test_a_first_start_of_a_broken_image_fails(make_site):
    site = make_site()
    site.release("crash")
    site.file.write_text(site.file.read_text().replace("200ms", "1m"))
    for _ in range(2):  # it is created, then only started
        failed = site.compose("up", "-d", "web", check=False)
        assert failed.returncode == 1
    assert "site-web-1 exited with status 1; its last log lines:\n  no database" in failed.stderr
    write_sleeper(site, "command: 'true'")  # one that has done its work
    site.compose("up", "-d", "--rolling")


def test_a_slow_client_gets_the_whole_response_after_the_server_has_closed(make_site):
    site = make_site()
    serve = "head -c 300000 /dev/zero >/big; exec httpd -f"
    ports = f"ports: ['127.0.0.1::80'], stop_signal: KILL, command: [sh, -c, '{serve}']"
    write_sleeper(site, ports)
    site.compose("up", "-d")
    port = site.find_port("web")
    read_page(f"127.0.0.1:{port}/big?")
    with closing(connect(port)) as slow:
        slow.request("GET", "/big")
        answer = slow.getresponse()
        write_sleeper(site, f"{ports}, environment: [A=1]")
        with site.spawn("up", "-d") as client:
            next((line for line in client.stderr if b"Switched" in line), None)
            time.sleep(1)
            assert len(answer.read()) == 300000
            assert client.wait(60) == 0


def test_an_open_session_gets_its_drain_time_and_its_server_gets_no_signal(make_site):
    site = make_site(update="monitor: 200ms, drain: 1h", more="stop_signal: KILL")
    port, _ = site.begin()
    site.release("2")
    ended = Event()
    pool = ThreadPoolExecutor()
    session = pool.submit(talk, port, iter(ended.is_set, True))
    with pool, site.spawn("up", "-d") as client:
        next((line for line in client.stderr if b"Switched" in line), None)
        time.sleep(drain.IDLE_S + 1)
        ended.set()
        session.result()
        assert client.wait(60) == 0


def test_down_also_removes_a_draining_container(make_site):
    site = make_site()
    with closing(connect(site.begin()[0])) as kept:
        assert fetch(kept) == b"1"
        site.release("2")
        with site.spawn("up", "-d"):
            assert eventually(lambda: site.ask() == ["2", "2"], 60)
            site.compose("down", "-t", "0")
            assert site.count_containers() == 0


def test_a_healthy_version_that_listens_only_on_loopback_is_undone(file_engine, tmp_path):
    outside = find_free_port()

    def deploy(address, port=80, timeout="4s"):
        web = {
            "image": "busybox",
            "command": f"sh -c 'echo hi >/index.html; exec httpd -f -p {address}'",
            "ports": [f"127.0.0.1:{outside}:{port}"],
            "healthcheck": {"test": f"wget -qO- 127.0.0.1:{port}", "interval": "200ms"},
            "stop_signal": "KILL",
            "x-sampan": {"update": {"order": "rolling", "timeout": timeout}},
        }
        (tmp_path / "deaf.yaml").write_text(json.dumps({"name": "deaf", "services": {"web": web}}))
        words = ("compose", "-f", tmp_path / "deaf.yaml", "up", "--wait")
        return file_engine.sampan(*words, check=False)

    assert deploy("80", timeout="1m").returncode == 0
    assert "listens on port 80 only on loopback" in deploy("127.0.0.1:80").stderr
    assert "listens on port 81 only on loopback" in deploy("127.0.0.1:81", 81).stderr
    assert read_page(f"127.0.0.1:{outside}") == "hi\n"
    assert deploy("81", 81, timeout="1m").returncode == 0
    assert read_page(f"127.0.0.1:{outside}") == "hi\n"
    file_engine.remove_containers()
