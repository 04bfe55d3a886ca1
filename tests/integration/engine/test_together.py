"""Containers made at one request share the way to the disk, and nothing else."""

import json
import signal
from contextlib import closing, suppress
from http.client import HTTPException

import pytest

from integration.harness import BUSYBOX
from integration.killing import check_whole


@pytest.fixture
def engine(file_engine):
    """What a test leaves in it is an error."""
    yield file_engine
    try:
        check_whole(file_engine)
    finally:
        file_engine.remove_containers()


def _news(engine, configs):
    """As it comes; ends when the daemon does."""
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
            while line := answer.readline():
                yield json.loads(line)


def test_one_that_cannot_be_made_fails_alone(engine):
    configs: dict[str, dict[str, object]] = {f"c{number}": {} for number in range(12)}
    configs["c2"] = {"Volumes": {"/etc": {}}, "WorkingDir": "/new"}  # files for each of the two
    configs["c6"] = {"WorkingDir": "/etc/passwd"}  # found out when the first ones run already
    news = list(_news(engine, configs))
    (failure,) = [one for one in news if "Error" in one]
    assert failure["Name"] == "c6"
    assert "/etc/passwd is not a directory" in str(failure["Error"])
    made = engine.docker("ps", "-a", "--format", "{{.Names}}").stdout.split()
    assert sorted(made) == [f"c{number}" for number in range(6)]
    files = engine.docker("diff", "c2").stdout
    assert "A /new" in files


def test_a_killed_daemon_has_all_that_it_told_of(engine):
    configs: dict[str, dict[str, object]] = {f"c{number}": {} for number in range(40)}
    made, started = {}, set()
    for one in _news(engine, configs):
        if "Id" in one:
            made[one["Name"]] = one["Id"]
        elif "Started" in one:
            started.add(one["Name"])
        if len(started) == 5:
            engine.restart(signal.SIGKILL)
    assert len(started) < len(configs)
    rows = engine.docker("ps", "-a", "--no-trunc", "--format", "{{.Names}} {{.ID}} {{.State}}")
    found = {
        name: (identifier, state)
        for name, identifier, state in map(str.split, rows.stdout.splitlines())
    }
    assert {name: found[name][0] for name in made} == made
    assert {found[name][1] for name in started} == {"running"}
