"""`kill -9` of the daemon between the steps of one request, and what its client says then."""

import json
import re
import subprocess
import time
from contextlib import ExitStack, suppress

import pytest

from integration.harness import BUSYBOX, SAMPAN, read_page
from integration.killing import Progress, check_whole, held_commits, kill, wait_until

GONE = "error during connect: the daemon closed the connection"
SERVICES = 8


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()
    file_engine.sampan("trash", "empty", "-f")  # its containers keep their homes


@pytest.fixture
def progress(engine):
    found = Progress(engine)
    wait_until(lambda: not (found.homes() or found.monitors()), "something of the last test stays")
    return found


def _begin(engine, *words):
    return subprocess.Popen(
        [SAMPAN, "-H", engine.host, *words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def _cut_short(engine, words, has_begun):
    """Kill the daemon when a command has begun, and before it can commit anything."""
    with held_commits(Progress(engine).database):
        client = engine.client(*words.split())
        wait_until(has_begun, f"{words} doesn't begin")
        kill(engine)
    assert client.wait(60) == 1


def _states(engine):
    return [row["State"] for row in engine.call("GET", "/containers/json?all=1")]


# --- sampan run: one request that makes, attaches and starts ----------------------------------


def before_its_record(progress, held):
    wait_until(progress.homes, "nothing is made")


def before_its_start(progress, held):
    wait_until(progress.records, "no record")


def before_its_process(progress, held):
    wait_until(progress.monitors, "no monitor")


def before_it_runs(progress, held):
    wait_until(progress.processes, "no process")


def before_its_record_says_so(progress, held):
    wait_until(progress.records, "no record")
    held.enter_context(held_commits(progress.database))
    wait_until(progress.launched, "it doesn't run")


MOMENTS = [
    (before_its_record, []),
    (before_its_start, ["created"]),
    (before_its_process, ["created"]),
    (before_it_runs, ["created"]),
    (before_its_record_says_so, ["created"]),
]


@pytest.mark.parametrize("options", [(), ("--rm",), ("-d", "--rm")], ids=" ".join)
@pytest.mark.parametrize(("moment", "stays"), MOMENTS)
def test_a_run_is_there_whole_or_not_at_all(engine, progress, moment, stays, options):
    with ExitStack() as held:
        if stays:
            options = ("-v", "/v", *options)
        else:
            held.enter_context(held_commits(progress.database))
        client = _begin(engine, "run", "--name", "cc", *options, BUSYBOX, "true")
        moment(progress, held)
        kill(engine)
    said = client.communicate(timeout=60)[1]
    assert (client.returncode, GONE in said) == (125, True), said
    engine.start()
    assert _states(engine) == ([] if "--rm" in options else stays)
    check_whole(engine)
    if _states(engine):
        engine.docker("start", "-a", "cc")
        engine.docker("rm", "-v", "cc")
    assert not engine.call("GET", "/volumes")["Volumes"]
    assert engine.sampan("run", "--rm", "--name", "cc", BUSYBOX, "echo", "ok").stdout == "ok\n"


def test_a_run_goes_on_when_its_client_knows_of_it(engine):
    script = "echo ready; sleep 100"
    client = _begin(engine, "run", "--rm", "--name", "cc", BUSYBOX, "sh", "-c", script)
    assert client.stdout is not None
    assert client.stdout.readline() == "ready\n"
    kill(engine)
    said = client.communicate(timeout=60)[1]
    assert (client.returncode, GONE in said) == (125, True), said
    engine.start()
    assert _states(engine) == ["running"]
    engine.docker("stop", "-t", "0", "cc")
    wait_until(lambda: _states(engine) == [], "it stays")
    check_whole(engine)


# --- sampan compose up: one request for all containers ----------------------------------------


@pytest.mark.parametrize("count", [1, SERVICES // 2])
@pytest.mark.parametrize("step", ["homes", "records", "monitors", "processes", "launched"])
def test_a_project_comes_up_after_all(engine, progress, tmp_path, step, count):
    service = {"image": BUSYBOX, "command": "sleep 600", "volumes": ["/v"]}
    services = {f"s{number}": service for number in range(SERVICES)}
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "p", "services": services}))
    compose = ("compose", "-f", tmp_path / "compose.yaml")
    client = _begin(engine, *compose, "up", "-d")
    wait_until(lambda: getattr(progress, step)() >= count, f"too few {step}")
    kill(engine)
    said = client.communicate(timeout=60)[1]
    assert (client.returncode, GONE in said) == (1, True), said
    engine.start()
    assert set(_states(engine)) <= {"created", "running"}
    check_whole(engine)
    engine.sampan(*compose, "up", "-d")
    assert _states(engine) == ["running"] * SERVICES
    engine.sampan(*compose, "down", "-v", "-t", "0")
    check_whole(engine)
    for what in ("ps -aq", "volume ls -q", "network ls -qf type=custom"):
        assert engine.docker(*what.split()).stdout == ""


# --- networks of a running container ----------------------------------------------------------


@pytest.fixture
def networks(engine):
    engine.docker("network", "create", "--internal", "inside")
    engine.docker("network", "create", "outside")
    yield
    engine.remove_containers()
    engine.docker("network", "rm", "inside", "outside")


def _page(engine, network):
    """A container's address, once it's published."""
    script = "echo page > index.html; exec httpd -f -p 80"
    published = ("-p", "127.0.0.1:0:80", "--network", network)
    engine.docker("run", "-d", "--name", "cc", *published, BUSYBOX, "sh", "-c", script)
    return engine.docker("port", "cc", "80", check=False).stdout.strip()


def _faces(engine):
    rows = engine.docker("exec", "cc", "ip", "-o", "link").stdout.splitlines()
    return [re.split("[:@]", row.split()[1])[0] for row in rows]


def _has_ports(engine):
    table = ["nft", "list", "map", "ip", f"sampan_{engine.tag}", "addrports"]
    return "elements" in subprocess.run(table, capture_output=True, text=True, check=False).stdout


@pytest.mark.usefixtures("networks")
def test_ports_of_a_connection_that_was_cut_are_published_with_the_next(engine, progress):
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


@pytest.mark.usefixtures("networks")
def test_a_network_is_left_or_not(engine, progress):
    address = _page(engine, "outside")
    _cut_short(
        engine,
        "network disconnect outside cc",
        lambda: any(engine.home.glob("exec/netns-unsettled/*")),
    )
    engine.start()
    assert (_networks(engine), _faces(engine)) == (["outside"], ["lo", "eth0"])
    assert read_page(address) == "page\n"
    client = engine.client("network", "disconnect", "outside", "cc")
    wait_until(lambda: not progress.says('"network_name":"outside"'), "the record stays")
    kill(engine)
    client.wait(60)
    engine.start()
    assert (_networks(engine), _faces(engine)) == ([], ["lo"])
    engine.docker("network", "connect", "outside", "cc")
    assert (_networks(engine), _faces(engine)) == (["outside"], ["lo", "eth0"])
    check_whole(engine)


@pytest.mark.usefixtures("networks")
def test_a_container_in_no_network_can_join_one_after_a_restart(engine):
    _page(engine, "outside")
    engine.docker("network", "disconnect", "outside", "cc")
    engine.restart()
    engine.docker("network", "connect", "outside", "cc")
    address = engine.docker("port", "cc", "80").stdout.strip()
    assert read_page(address) == "page\n"


@pytest.mark.usefixtures("networks")
def test_networks_know_a_container_by_the_name_that_it_has(engine, progress):
    for name in ("cc", "peer"):
        engine.start_idle(name, "--network", "outside")
    client = engine.client("rename", "cc", "other")
    wait_until(lambda: progress.says('"name":"other"'), "the name stays")
    kill(engine)
    client.wait(60)
    engine.start()
    engine.docker("exec", "peer", "ping", "-c", "1", "other")
    assert engine.docker("exec", "peer", "ping", "-c", "1", "cc", check=False).returncode == 1


def test_a_container_goes_on_when_its_commit_is_cut(engine, progress):
    """At once, not with the next daemon."""
    shared = engine.home / "shared"
    shared.mkdir()
    beat = "while :; do date > /shared/beat; usleep 10000; done"
    options = ("-d", "--name", "cc", "-v", f"{shared}:/shared")
    engine.docker("run", *options, BUSYBOX, "sh", "-c", beat)

    def beats() -> bool:
        before = (shared / "beat").stat().st_mtime_ns
        time.sleep(0.3)
        return (shared / "beat").stat().st_mtime_ns > before

    wait_until((shared / "beat").exists, "it doesn't begin")
    _cut_short(engine, "commit cc half", lambda: not beats())
    wait_until(beats, "it stands")
    engine.start()
    assert beats()
    check_whole(engine)
    engine.docker("commit", "cc", "whole")
    assert beats()
    engine.docker("rm", "-f", "cc")
    engine.docker("rmi", "whole")


def _count_files(volumes):
    """Those of the volume `data`, also while it's being removed."""
    found = 0
    for folder in (volumes / "data/_data", volumes / ".removed/data/_data"):
        with suppress(FileNotFoundError):
            found += len(list(folder.iterdir()))
    return found


def test_a_removed_volume_never_comes_back_by_half(engine, progress):
    """Nor does its removal, once it's said to be there."""
    volumes, mount = engine.home / "data/volumes", ("-v", "data:/data")
    fill = "for i in $(seq 3000); do echo $i > /data/$i; done"

    def run(*words: str) -> str:
        return engine.docker("run", "--rm", *mount, BUSYBOX, *words).stdout

    final = ("volume", "create", "--label", "org.sampan.trash=false", "data")
    engine.docker(*final)
    run("sh", "-c", fill)
    client = engine.client("volume", "rm", "data")
    wait_until(lambda: _count_files(volumes) < 3000, "nothing is deleted")
    kill(engine)
    client.wait(60)
    engine.start()
    assert engine.docker("volume", "ls", "-q").stdout == ""
    engine.docker(*final)
    assert run("ls", "/data") == ""
    run("sh", "-c", fill)
    _cut_short(engine, "volume rm data", lambda: not (volumes / "data").exists())
    engine.start()
    assert run("cat", "/data/3000") == "3000\n"
    engine.docker("volume", "rm", "data")
    assert _count_files(volumes) == 0


def test_limits_are_those_that_the_engine_tells(engine, progress):
    limits = ("--pids-limit", "50", "-m", "64m")
    engine.start_idle("cc", *limits)

    def most_processes() -> int:
        """As the kernel has it."""
        return engine.read_stats("cc")["pids_stats"]["limit"]

    _cut_short(engine, "update --pids-limit 33 -m 32m cc", lambda: most_processes() == 33)
    engine.start()
    assert engine.docker("inspect", "-f", "{{.HostConfig.PidsLimit}}", "cc").stdout == "50\n"
    assert most_processes() == 50
    engine.docker("update", "--pids-limit", "33", "cc")
    engine.restart()
    assert most_processes() == 33
