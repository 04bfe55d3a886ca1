"""Logs of real containers, read through the real docker CLI and written to receivers."""

import json
import os
import re
import socket
import subprocess
from pathlib import Path

import pytest

from integration.engine.scenes import refuse
from integration.harness import BUSYBOX, Engine, docker_cli, eventually, running_engine
from unit.logs.receivers import HttpReceiver

JOURNAL = Path("/run/systemd/journal/socket")


@pytest.fixture
def docker(engine):
    yield engine.docker
    engine.remove_containers()


def run_logged(docker, driver, options, script, *flags, check=True):
    """Run the container `box` with a log driver and its options, which blanks separate."""
    logged = ("--log-driver", driver, *(f"--log-opt={option}" for option in options.split()))
    return docker("run", "--name", "box", *logged, *flags, BUSYBOX, "sh", "-c", script, check=check)


def home(engine, name):
    return engine.home / "data/containers" / engine.inspect(name)["Id"]


def collect(receiver, count):
    receiver.settimeout(60)
    return [receiver.recv(1 << 20) for _ in range(count)]


def test_a_log_is_bounded_and_compressed_by_default(engine, docker):
    script = "yes 0123456789012345678901234567890123456789 | head -n 600000"
    # the container stays, since its end doesn't wait for a slow compression
    docker("run", "-d", "--name", "big", BUSYBOX, "sh", "-c", f"{script}; echo end; sleep 999")
    eventually(lambda: docker("logs", "--tail", "1", "big").stdout == "end\n")
    folder = home(engine, "big")
    endings = {"-json.log", "-json.log.1.gz", "-json.log.2.gz"}
    eventually(lambda: {path.name[64:] for path in folder.glob("*-json*")} == endings)
    assert max(path.stat().st_size for path in folder.glob("*-json*")) < 10_001_000
    assert engine.inspect("big")["HostConfig"]["LogConfig"] == {"Type": "json-file", "Config": {}}


def test_max_size_minus_one_means_no_limit(engine, docker):
    script = "yes 0123456789012345678901234567890123456789 | head -n 150000"
    docker("run", "--name", "big", "--log-opt", "max-size=-1", BUSYBOX, "sh", "-c", script)
    (log,) = home(engine, "big").glob("*-json.log*")
    assert log.stat().st_size > 12_000_000


@pytest.mark.parametrize("files", ["1", "3"])
def test_followers_miss_and_duplicate_nothing_during_constant_rotation(engine, docker, files):
    """About a thousand files of 10 kB, written as fast as the container can."""
    count = 100_000
    options = ["--log-opt", "max-size=10k", "--log-opt", f"max-file={files}"]
    script = f"read x < /go; seq 1 {count}"
    docker("create", "--name", "fast", *options, BUSYBOX, "sh", "-c", f"mkfifo /go; {script}")
    docker("start", "fast")
    argv = [docker_cli(), "-H", engine.host, "logs", "-f", "fast"]
    followers = [subprocess.Popen(argv, stdout=subprocess.PIPE) for _ in range(2)]
    folder = home(engine, "fast")
    eventually(lambda: len(list(folder.glob("*.follower-*"))) >= 2)
    docker("exec", "fast", "sh", "-c", "echo > /go")
    outputs = [follower.communicate(timeout=60)[0] for follower in followers]
    expected = b"".join(b"%d\n" % number for number in range(1, count + 1))
    assert [output == expected for output in outputs] == [True, True]
    assert not list(folder.glob("*.follower-*"))


def test_details_are_the_selected_labels_env_vars_and_the_tag(docker):
    options = "labels=app env=STAGE tag={{.Name}}/{{.ImageName}}"
    run_logged(docker, "json-file", options, "echo hello", "-lapp=web", "-lx=y", "-eSTAGE=test")
    shown = docker("logs", "--details", "box").stdout
    assert shown == "STAGE=test,app=web,tag=box%2Fbusybox%3Alatest hello\n"


def test_syslog_gets_lines_also_while_the_daemon_is_dead(engine, docker, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(tmp_path / "log"))
        address = f"syslog-address=unixgram://{tmp_path}/log"
        options = address + " syslog-facility=local0 tag=app-{{.Name}}"
        run_logged(docker, "syslog", options, "echo first; sleep 1; echo second >&2; sleep 9", "-d")
        (first,) = collect(receiver, 1)
        assert re.fullmatch(r"<134>.* app-box\[\d+\]: first\n", first.decode())
        engine.restart()
        (second,) = collect(receiver, 1)
        assert re.fullmatch(r"<131>.* app-box\[\d+\]: second\n", second.decode())
        seen = docker("logs", "box")  # of the cache
        assert (seen.stdout, seen.stderr) == ("first\n", "second\n")
        assert docker("inspect", "-f", "{{.LogPath}}", "box").stdout == "\n"


def test_without_its_cache_a_remote_log_cannot_be_read_back(docker):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        address = f"gelf-address=udp://127.0.0.1:{receiver.getsockname()[1]}"
        run_logged(docker, "gelf", f"{address} cache-disabled=true", "echo hello")
        assert len(collect(receiver, 1)) == 1
    assert "configured logging driver does not support reading" in refuse(docker, "logs", "box")


def test_fluentd_gets_a_containers_lines(docker):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        address = f"fluentd-address=localhost:{listener.getsockname()[1]}"
        run_logged(docker, "fluentd", address + " tag=docker.{{.Name}}", "echo hello", "-d")
        client, _ = listener.accept()
        with client, client.makefile("rb") as stream:
            message = stream.read()
    assert message.startswith(b"\x94\xaadocker.box")
    assert message.endswith(b"\xa6source\xa6stdout\xa3log\xa5hello\x80")
    assert docker("logs", "box").stdout == "hello\n"


def test_lines_of_a_removed_container_outlast_refusals_and_a_killed_sender(engine, docker):
    with HttpReceiver(403, 403, answer=b'{"text":"Invalid token","code":4}') as receiver:
        url = f"splunk-url=http://127.0.0.1:{receiver.port}"
        run_logged(docker, "splunk", f"{url} splunk-token=x", "echo hello", "--rm")
        refusal = 'splunk: status 403: {"text":"Invalid token","code":4}'
        eventually(lambda: refusal in engine.log.read_text())
        os.kill(int(re.findall(r"log sender started pid=(\d+)", engine.log.read_text())[-1]), 9)
        eventually(lambda: len(receiver.requests) >= 3)
    assert b"hello" in receiver.requests[-1][2]


def test_a_container_runs_and_exits_while_its_log_receiver_is_unreachable(docker, tmp_path):
    script = "yes | head -n 100000 | wc -l; exit 3"
    done = run_logged(docker, "syslog", f"syslog-address=unix://{tmp_path}/no", script, check=False)
    assert (done.returncode, done.stdout) == (3, "100000\n")


@pytest.mark.skipif(JOURNAL.exists(), reason="a real journal is here")
def test_journald_gets_entries_with_dockers_fields(docker):
    JOURNAL.parent.mkdir(parents=True, exist_ok=True)
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
            receiver.bind(str(JOURNAL))
            done = run_logged(docker, "journald", "labels=a.b", "echo hello", "-d", "-la.b=c")
            identifier = done.stdout.strip()
            (message,) = collect(receiver, 1)
    finally:
        JOURNAL.unlink()
        JOURNAL.parent.rmdir()
    assert dict(row.split("=", 1) for row in message.decode().splitlines()) == {
        "CONTAINER_ID": identifier[:12],
        "CONTAINER_ID_FULL": identifier,
        "CONTAINER_NAME": "box",
        "CONTAINER_TAG": identifier[:12],
        "IMAGE_NAME": BUSYBOX,
        "SYSLOG_IDENTIFIER": identifier[:12],
        "A_B": "c",
        "PRIORITY": "6",
        "MESSAGE": "hello",
    }


def test_the_daemon_has_a_default_driver_and_options(tmp_path):
    config = tmp_path / "daemon.json"
    config.write_text(json.dumps({"log-driver": "local", "log-opts": {"max-size": "2m"}}))
    with running_engine("--config-file", str(config)) as engine:

        def settings(*options):
            name = engine.docker("create", *options, BUSYBOX).stdout.strip()
            return engine.inspect(name)["HostConfig"]["LogConfig"]

        assert settings() == {"Type": "local", "Config": {"max-size": "2m"}}
        both = {"max-size": "2m", "max-file": "2"}
        assert settings("--log-opt", "max-file=2") == {"Type": "local", "Config": both}
        assert settings("--log-driver", "json-file") == {"Type": "json-file", "Config": {}}
        assert engine.docker("info", "-f", "{{.LoggingDriver}}").stdout == "local\n"


def test_a_daemon_with_impossible_log_options_does_not_start():
    engine = Engine("--log-driver", "syslog", "--log-opt", "nosuch=1")
    with pytest.raises(AssertionError, match="failed to set log opts: unknown log opt 'nosuch'"):
        engine.start()
