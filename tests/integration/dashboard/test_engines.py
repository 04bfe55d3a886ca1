"""The dashboard's start, and engines that are far, away or old."""

import os
import signal
import socket
import subprocess
import sys
import time

from integration.dashboard.served import Served
from integration.engine.test_other_systems import AS_ON_MACOS
from integration.harness import BUSYBOX, SAMPAN, Engine, eventually
from integration.hub.sshd import Sshd
from integration.updates.test_automatic import Releasing
from released.versions import find_program
from support.programs import program, write_script


def test_a_laptop_sees_an_engine_through_ssh_with_few_logins(file_engine, tmp_path):
    engine = file_engine
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    options = f"-i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile={tmp_path}/known"
    write_script(tmp_path / "ssh", f'exec {program("ssh")} {options} "$@"')
    engine.sampan("run", "--name", "far", BUSYBOX, "echo", "ahoy")
    setting = f"PATH={SAMPAN.parent}:/usr/bin:/bin DOCKER_HOST={engine.host}"
    with Sshd(tmp_path / "sshd", SetEnv=setting) as sshd:
        sshd.allow(key.with_suffix(".pub").read_text())
        served = Served(sshd.url(""), tmp_path, PATH=f"{tmp_path}:{os.environ['PATH']}")
        served.program = sys.executable, "-c", AS_ON_MACOS
        with served:
            assert f"sampan -H {sshd.url('')} backup --to DIRECTORY" in served.read()
            assert "ahoy" in served.read("service?name=far")
            assert "There is no job." in served.read("safety")
            logins = sshd.log.read_text().count("Accepted")
            for _ in range(3):
                served.read()
            assert sshd.log.read_text().count("Accepted") == logins
            engine.restart()
            assert "far finished" in served.read()
            assert served.stop(signal.SIGINT) == 0
        assert served.log.read_text() == f"{served.address}\n"
        eventually(lambda: sshd.log.read_text().count("Disconnected from") > logins)


def test_the_dashboard_waits_for_an_unreachable_engine_and_refuses_an_old_one(tmp_path):
    engine = Engine()
    engine.program = find_program("42acd119")
    with Served(engine.host, tmp_path) as served:
        assert "The dashboard is waiting for the engine." in served.log.read_text()
        for path in ("", "service?name=web", "safety"):
            assert "Is the sampan daemon running?" in served.read(path, 503)
        with engine.running(busybox=False):
            for path in ("", "service?name=web", "safety"):
                assert "it is Docker, or an older Sampan" in served.read(path, 503)
            refused = engine.sampan("dashboard", "--listen", "127.0.0.1:0", check=False)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert refused.stderr.startswith("this engine has no dashboard: it is Docker, or an older")


def test_the_update_list_queries_no_registry(file_engine, tmp_path):
    hour = (time.localtime().tm_hour + 12) % 24  # the engine itself doesn't check before then
    labels = (
        "-l",
        "org.sampan.update=minor",
        "-l",
        f"org.sampan.update-window={hour:02}:00-{hour:02}:30",
    )
    with Served(file_engine.host, tmp_path) as served:
        with Releasing() as registry:
            image = registry.release("app:1.0.0", "one")
            file_engine.sampan("run", "-d", *labels, image, "sh", "/main")
            registry.release("app:1.1.0", "two")
            assert "app:1.0.0 not checked yet" in served.read("safety")
            file_engine.sampan("updates")
        assert "app:1.0.0 → 1.1.0 waits for the window" in served.read("safety")


def test_a_failed_start_reports_the_reason(file_engine):
    def start(address):
        return file_engine.sampan("dashboard", "--listen", address, check=False).stderr

    assert start("9400").startswith("invalid address '9400': expected HOST:PORT")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert "Address already in use" in start(f"127.0.0.1:{taken.getsockname()[1]}")
    code = "import sys; sys.modules['jinja2'] = None; from sampan.cli.main import entry; entry()"
    words = [sys.executable, "-c", code, "-H", file_engine.host, "dashboard"]
    said = subprocess.run(words, capture_output=True, text=True, check=False).stderr
    assert said.startswith("the dashboard needs Jinja2 (jinja2 is missing); reinstall")
