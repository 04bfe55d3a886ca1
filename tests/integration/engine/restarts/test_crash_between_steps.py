"""`kill -9` of the daemon between the steps of one request, and what its client says then."""

import json
import re
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPException

import pytest

from integration.engine.scenes import (
    SLEEPER,
    list_states,
    list_volumes,
    start_page,
    start_script,
    write_project,
)
from integration.harness import BUSYBOX, SAMPAN, read_page
from integration.killing import Progress, check_whole, held_commits, kill, wait_until

GONE = "error during connect: the daemon closed the connection"
SERVICES = 8
FILES = 6000  # of a volume: time to be killed in
STEPS = ["homes", "records", "monitors", "processes", "launched"]


@pytest.fixture
def progress(engine):
    progress = Progress(engine)
    wait_until(
        lambda: not (progress.homes() or progress.monitors()), "something of the last test stays"
    )
    return progress


@contextmanager
def _killed_under(engine, words, status):
    """Start a command, and kill the daemon after the block: the client must say so."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    client = subprocess.Popen([SAMPAN, "-H", engine.host, *words], text=True, **pipes)
    yield client
    kill(engine)
    said = client.communicate(timeout=60)[1]
    assert (client.returncode, GONE in said) == (status, True), said


def _restart_at(engine, words, has_come):
    """Kill the daemon when a command has come so far, and start the next."""
    with engine.client(*words.split()):
        wait_until(has_come, f"{words} doesn't come so far")
        kill(engine)
    engine.start()


def _cut_short(engine, words, has_begun):
    """Kill the daemon when a command has begun, and before it can commit anything."""
    with held_commits(Progress(engine).database):
        client = engine.client(*words.split())
        wait_until(has_begun, f"{words} doesn't begin")
        kill(engine)
    assert client.wait(60) == 1


def _states(engine):
    return list(list_states(engine).values())


# --- sampan run: one request that makes, attaches and starts ----------------------------------


@pytest.mark.parametrize("options", [(), ("--rm",), ("-d", "--rm")], ids=" ".join)
@pytest.mark.parametrize("step", STEPS)
def test_a_run_takes_effect_completely_or_not_at_all(engine, progress, step, options):
    stays = [] if step == "homes" else ["created"]
    words = ("run", "--name", "cc", *(("-v", "/v") if stays else ()), *options, BUSYBOX, "true")
    with ExitStack() as held:
        if step == "homes":
            held.enter_context(held_commits(progress.database))
        with _killed_under(engine, words, 125):
            if step == "launched":  # it runs, and its record can't say so
                wait_until(progress.records, "no record")
                held.enter_context(held_commits(progress.database))
            wait_until(getattr(progress, step), f"no {step}")
    engine.start()
    assert _states(engine) == ([] if "--rm" in options else stays)
    check_whole(engine)
    if _states(engine):
        engine.docker("start", "-a", "cc")
        engine.docker("rm", "-v", "cc")
    assert not list_volumes(engine)
    assert engine.sampan("run", "--rm", "--name", "cc", BUSYBOX, "echo", "ok").stdout == "ok\n"


def test_a_run_continues_once_its_client_has_seen_it_start(engine):
    words = ("run", "--rm", "--name", "cc", BUSYBOX, "sh", "-c", "echo ready; sleep 100")
    with _killed_under(engine, words, 125) as client:
        assert client.stdout.readline() == "ready\n"
    engine.start()
    assert _states(engine) == ["running"]
    engine.docker("stop", "-t", "0", "cc")
    wait_until(lambda: _states(engine) == [], "it stays")
    check_whole(engine)


# --- sampan compose up: one request for all containers ----------------------------------------


@pytest.mark.parametrize("count", [1, SERVICES // 2])
@pytest.mark.parametrize("step", STEPS)
def test_a_project_comes_up_after_a_crash(engine, progress, tmp_path, step, count):
    compose = write_project(tmp_path, {f"s{number}": SLEEPER for number in range(SERVICES)})
    with _killed_under(engine, (*compose, "up", "-d"), 1):
        wait_until(lambda: getattr(progress, step)() >= count, f"too few {step}")
    engine.start()
    assert set(_states(engine)) <= {"created", "running"}
    check_whole(engine)
    engine.sampan(*compose, "up", "-d")
    assert _states(engine) == ["running"] * SERVICES
    engine.sampan(*compose, "down", "-v", "-t", "0")
    check_whole(engine)
    assert (_states(engine), list_volumes(engine)) == ([], set())
    assert {network["Name"] for network in engine.call("GET", "/networks")} == {
        "bridge",
        "host",
        "none",
    }


def _create_together(engine, configs):
    """Yield the news of containers that are made at one request, until the daemon ends."""
    wanted = [
        {"Name": name, "Config": {"Image": BUSYBOX, "Cmd": ["sleep", "1000"], **config}}
        for name, config in configs.items()
    ]
    with closing(engine.http()) as connection:
        words = {"Content-Type": "application/json"}
        connection.request("POST", "/sampan/containers", json.dumps({"Containers": wanted}), words)
        answer = connection.getresponse()
        assert answer.status == 200, answer.read().decode()
        with suppress(HTTPException, OSError):
            yield from map(json.loads, iter(answer.readline, b""))


def test_a_batch_reports_only_the_container_that_cannot_be_created(engine):
    configs = {f"c{number}": {} for number in range(12)}
    configs["c2"] = {"Volumes": {"/etc": {}}, "WorkingDir": "/new"}  # files for each of the two
    configs["c6"] = {"WorkingDir": "/etc/passwd"}  # found out when the first ones run already
    (failure,) = [report for report in _create_together(engine, configs) if "Error" in report]
    assert failure["Name"] == "c6"
    assert "/etc/passwd is not a directory" in str(failure["Error"])
    assert sorted(list_states(engine)) == [f"c{number}" for number in range(6)]
    assert "A /new" in engine.docker("diff", "c2").stdout
    check_whole(engine)


def test_a_killed_daemon_has_persisted_everything_it_reported(engine):
    made = {}
    started = set()
    for report in _create_together(engine, {f"c{number}": {} for number in range(40)}):
        if "Id" in report:
            made[report["Name"]] = report["Id"]
        elif "Started" in report:
            started.add(report["Name"])
        if len(started) == 5:
            engine.restart()
    assert len(started) < 40
    assert {name: engine.inspect(name)["Id"] for name in made} == made
    assert {list_states(engine)[name] for name in started} == {"running"}
    check_whole(engine)


# --- networks of a running container ----------------------------------------------------------


def _page(engine, network):
    """Create two networks, and return the address of a container in one, if it's published."""
    engine.call("POST", "/networks/create", {"Name": "inside", "Internal": True})
    engine.call("POST", "/networks/create", {"Name": "outside"})
    return start_page(engine.docker, "cc", "--network", network)


def _faces(engine):
    rows = engine.docker("exec", "cc", "ip", "-o", "link").stdout.splitlines()
    return [re.split("[:@]", row.split()[1])[0] for row in rows]


def _has_ports(engine):
    table = ["nft", "list", "map", "ip", f"sampan_{engine.tag}", "addrports"]
    return "elements" in subprocess.run(table, capture_output=True, text=True, check=False).stdout


def test_ports_of_an_interrupted_network_connect_are_published_by_the_next(engine, progress):
    assert _page(engine, "inside") == ""
    _cut_short(engine, "network connect outside cc", lambda: _has_ports(engine))
    engine.start()
    assert (_faces(engine), _has_ports(engine)) == (["lo", "eth0"], False)
    check_whole(engine)
    engine.docker("network", "connect", "outside", "cc")
    address = engine.docker("port", "cc", "80").stdout.strip()
    assert read_page(address) == "page\n"


def _networks(engine):
    return list(engine.inspect("cc")["NetworkSettings"]["Networks"])


def test_network_disconnect_is_atomic(engine, progress):
    address = _page(engine, "outside")
    unsettled = engine.home / "exec/netns-unsettled"
    _cut_short(engine, "network disconnect outside cc", lambda: any(unsettled.glob("*")))
    engine.start()
    assert (_networks(engine), _faces(engine)) == (["outside"], ["lo", "eth0"])
    assert read_page(address) == "page\n"
    member = '"network_name":"outside"'
    _restart_at(engine, "network disconnect outside cc", lambda: not progress.says(member))
    assert (_networks(engine), _faces(engine)) == ([], ["lo"])
    engine.docker("network", "connect", "outside", "cc")
    assert (_networks(engine), _faces(engine)) == (["outside"], ["lo", "eth0"])
    check_whole(engine)


def test_a_container_in_no_network_can_join_one_after_a_restart(engine):
    _page(engine, "outside")
    engine.docker("network", "disconnect", "outside", "cc")
    engine.restart()
    engine.docker("network", "connect", "outside", "cc")
    address = engine.docker("port", "cc", "80").stdout.strip()
    assert read_page(address) == "page\n"


def test_networks_use_the_current_container_name(engine, progress):
    _page(engine, "outside")
    engine.start_idle("peer", "--network", "outside")
    _restart_at(engine, "rename cc other", lambda: progress.says('"name":"other"'))
    engine.docker("exec", "peer", "ping", "-c", "1", "other")
    assert engine.docker("exec", "peer", "ping", "-c", "1", "cc", check=False).returncode == 1


def test_a_container_keeps_running_when_its_commit_is_interrupted(engine, progress):
    """At once, not with the next daemon."""
    shared = engine.home / "shared"
    shared.mkdir()
    beat = "while :; do date > /shared/beat; usleep 10000; done"
    start_script(engine.docker, "cc", beat, "-v", f"{shared}:/shared")

    def beats():
        before = (shared / "beat").stat().st_mtime_ns
        time.sleep(0.3)
        return (shared / "beat").stat().st_mtime_ns > before

    wait_until((shared / "beat").exists, "it doesn't begin")
    _cut_short(engine, "commit cc half", lambda: not beats())
    wait_until(beats, "it stands")
    engine.start()
    wait_until(beats, "the new daemon has frozen it")
    check_whole(engine)
    engine.docker("commit", "cc", "whole")
    wait_until(beats, "the commit has left it frozen")
    engine.docker("rm", "-f", "cc")
    engine.docker("rmi", "whole")


def _count_files(volumes):
    """Those of the volume `data`, also while it's being removed."""
    count = 0
    for folder in (volumes / "data/_data", volumes / ".removed/data/_data"):
        with suppress(FileNotFoundError):
            count += len(list(folder.iterdir()))
    return count


def test_a_removed_volume_never_reappears_partially(engine, progress):
    """Nor does its removal, once it's said to be there."""
    volumes = engine.home / "data/volumes"

    def create_and_fill():
        engine.docker("volume", "create", "--label", "org.sampan.trash=false", "data")
        assert engine.run_script("ls /data", "-v", "data:/data").stdout == ""
        (first := volumes / "data/_data/0").write_text("kept")
        for number in range(1, FILES):
            (first.parent / str(number)).hardlink_to(first)

    create_and_fill()
    _restart_at(engine, "volume rm data", lambda: _count_files(volumes) < FILES)
    assert not list_volumes(engine)
    create_and_fill()
    _cut_short(engine, "volume rm data", lambda: not (volumes / "data").exists())
    engine.start()
    assert engine.run_script(f"cat /data/{FILES - 1}", "-v", "data:/data").stdout == "kept"
    engine.docker("volume", "rm", "data")
    assert _count_files(volumes) == 0


def test_applied_limits_match_the_reported_limits(engine, progress):
    engine.start_idle("cc", "--pids-limit", "50", "-m", "64m")

    def most_processes():
        """As the kernel has it."""
        return engine.read_stats("cc")["pids_stats"]["limit"]

    _cut_short(engine, "update --pids-limit 33 -m 32m cc", lambda: most_processes() == 33)
    engine.start()
    assert engine.docker("inspect", "-f", "{{.HostConfig.PidsLimit}}", "cc").stdout == "50\n"
    assert most_processes() == 50
    engine.docker("update", "--pids-limit", "33", "cc")
    engine.restart()
    assert most_processes() == 33
