"""Commands over ssh log in once, and work where the server allows no forwarding."""

import json
import subprocess
import tempfile
from pathlib import Path

import pytest

from integration.compose.remote import open_laptop
from integration.harness import SAMPAN, eventually

IDLE = {"image": "busybox", "command": "sleep 300", "stop_signal": "KILL", "volumes": ["data:/d"]}


@pytest.fixture
def laptop(engine, tmp_path):
    with open_laptop(engine, tmp_path) as laptop:
        yield laptop
        laptop.sampan("compose", "-p", "shop", "down", "-v", DOCKER_HOST=engine.host)


def define(laptop, count):
    services = {f"s{number}": IDLE for number in range(count)}
    laptop.write("compose.yaml", json.dumps({"services": services, "volumes": {"data": {}}}))


def test_each_command_logs_in_once_and_undo_reverses_a_whole_down(laptop):
    define(laptop, 14)
    laptop.sampan("compose", "up", "-d")
    laptop.sampan("compose", "exec", "-T", "s0", "sh", "-c", "cat >/d/file", stdin="kept")
    assert "ssh" not in laptop.sampan("compose", "down", "-v").stderr
    restored = laptop.sampan("undo").stdout
    assert restored.count("Restored container") == 14
    assert "Restored volume shop_data" in restored
    read = laptop.sampan("run", "--rm", "-v", "shop_data:/d", "busybox", "cat", "/d/file")
    assert (read.stdout, read.stderr) == ("kept", "")
    assert laptop.count_logins() == 5


def test_the_builds_of_one_command_share_its_login(laptop):
    laptop.write("Dockerfile", "FROM busybox\nENV A=b\n")
    laptop.write("compose.yaml", "services: {a: {build: .}, b: {build: .}}")
    laptop.sampan("compose", "build")
    assert laptop.count_logins() == 1
    laptop.sampan("rmi", "shop-a", "shop-b")


def test_a_key_that_may_not_forward_stays_within_the_limit_of_logins(laptop):
    define(laptop, 14)
    laptop.sampan("compose", "up", "-d")
    laptop.allow("restrict")
    laptop.sampan("compose", "stop")
    assert "MaxStartups" not in laptop.sshd.log.read_text()
    laptop.allow('command="sampan system dial-stdio"')
    assert laptop.sampan("compose", "ps", "-q").stdout == ""


def test_a_killed_client_leaves_neither_login_nor_directory(laptop):
    with tempfile.TemporaryDirectory() as folder:
        command = laptop.make_command(SAMPAN, "events")
        variables = laptop.environment | {"TMPDIR": folder}
        with subprocess.Popen(command, env=variables, stderr=subprocess.PIPE) as client:
            eventually(lambda: list(Path(folder).glob("*/engine")))
            client.kill()
            assert client.stderr.read() == b""  # ssh holds it until it ends
        eventually(lambda: not list(Path(folder).iterdir()))
