"""The ten steps that each application goes through, from `up` to a restore on a new machine."""

import http.client
import itertools
import json
import logging
import os
import shutil
import signal
import subprocess
import threading
import time
from contextlib import contextmanager
from pathlib import Path

from faults.apps.browser import UnexpectedStatus
from integration.compose.remote import open_laptop
from integration.harness import SAMPAN, eventually

PROJECTS = Path(__file__).with_name("projects")
_COMMAND_TIMEOUT_S = 1200
STARTUP_TIMEOUT_S = 300
_WRITE_INTERVAL_S = 0.5
_UNAVAILABLE = {502, 503, 504}
REQUEST_ERRORS = (UnexpectedStatus, OSError, http.client.HTTPException)

logger = logging.getLogger(__name__)


class Scenario:
    """One application on one server. A step raises AssertionError if it fails."""

    def __init__(self, application, archive, scratch, new_server):
        """`new_server` returns a running server with an empty engine."""
        self._application = application
        self._browser = application.browser
        self._archive = archive
        self._project = scratch / application.name
        self._repository = scratch / "repository"
        self._key_file = scratch / "key.txt"
        self._new_server = new_server
        self._numbers = itertools.count(1)
        self._release = "1"  # that must be serving
        self.acknowledged = []
        self.failed_writes = []
        self.steps = {
            "up": self.start_project,
            "domain": self.log_in,
            "upgrade under traffic": self.upgrade,
            "broken release": self.deploy_broken_release,
            "rollback": self.roll_back,
            "backup under writes": self.back_up,
            "backup test": self.test_backup,
            "down -v, undo": self.remove_and_undo,
            "reboot": self.reboot,
            "restore on an empty engine": self.restore_elsewhere,
        }

    @property
    def _server(self):
        return self._browser.server

    def start_project(self):
        self._sampan("load", "--quiet", "--input", self._archive)
        shutil.copytree(PROJECTS / self._application.name, self._project)
        self._deploy("1")
        for container in self._server.call("GET", "/containers/json?all=1"):
            details = self._server.inspect(container["Id"])
            assert details["State"]["Running"], f"{details['Name']} is not running"
            assert not details["State"].get("Health"), f"{details['Name']} has a health check"

    def log_in(self):
        domain = self._browser.domain
        self._wait_for_site("/assets/release.txt")
        assert self._server.fetch_plainly(domain) == (308, f"https://{domain}/")
        eventually(lambda: self._server.fetch(domain)[0] < 500, STARTUP_TIMEOUT_S)
        self._application.log_in()
        self._verify()
        for container in self._server.call("GET", "/containers/json"):
            story = self._server.call("GET", f"/sampan/history?name={container['Names'][0][1:]}")
            assert not story.get("Diagnosis"), story

    def upgrade(self):
        with self._writing():
            self._deploy_and_lose_client("2")
        self._release = "2"
        if slow_release := self._application.slow_release:
            # The proxy holds a request for at most a minute.
            with self._writing(tolerated=_UNAVAILABLE):
                self._deploy(slow_release)
            self._release = slow_release
        self._verify()

    def deploy_broken_release(self):
        with self._writing(tolerated=_UNAVAILABLE):
            output = self._deploy("broken", status=1)
        assert self._application.failure in output, output
        self._verify()

    def roll_back(self):
        """Roll back the code under writes; then deploy again and roll back the data too."""
        latest = self._release
        with self._writing():
            self._compose("rollback")
        self._release = str(int(latest) - 1)
        self._verify()

        self._deploy(latest)
        self._application.write("unwanted")
        output = self._compose("rollback", "--with-data")
        self._verify()
        if volume := self._application.unreverted_volume:
            assert volume in output, f"the rollback does not say that {volume} is unchanged"
        else:
            assert "unwanted" not in self._application.list_writes(), "the data was not reverted"
        self._deploy(self._release)

    def back_up(self):
        with self._writing():
            self._sampan("backup", "--to", self._repository)
        settings = json.loads((self._server.home / "data/backup/settings.json").read_text())
        self._key_file.write_text(settings["key"])
        self._verify()

    def test_backup(self):
        with self._writing():
            output = self._sampan("backup", "test")
        assert f"Container {self._application.name}-web-1: works" in output
        assert "not tested" not in output
        self._verify()

    def remove_and_undo(self):
        # Without `depends_on`, an application answers 500 while its database stops or starts.
        with self._writing(tolerated={500, *_UNAVAILABLE}, is_offline=True):
            self._compose("down", "--volumes")
            assert not self._server.call("GET", "/volumes")["Volumes"]
            self._sampan("undo")
            self._compose("up", "--detach")
            self._wait_for_site()
        self._verify()

    def reboot(self):
        with self._writing(tolerated={500, *_UNAVAILABLE}, is_offline=True):
            self._server.power_off()
        self._server.boot()
        self._wait_for_site()
        self._verify()

    def restore_elsewhere(self):
        """Restore a backup that was made under writes; it has all writes from before its start."""
        with self._writing():
            saved_count = len(self.acknowledged)
            self._sampan("backup")
        self._verify()
        old_server = self._server
        old_server.remove_containers()
        shutil.rmtree(self._project)
        self._browser.server = self._new_server()
        self._server.trust = old_server.trust  # it has no CA: the certificate must be restored
        self._sampan("restore", "--from", self._repository, "--key-file", self._key_file)
        assert (self._project / "compose.yaml").exists()
        self._wait_for_site()
        self._verify(self.acknowledged[:saved_count])

    def describe_server(self):
        """Return the state of the server and the project's last log lines, after a failure."""
        logs = ("compose", "--project-name", self._application.name, "logs", "--tail", "20")
        commands = [("ps", "--all"), ("status",), ("domains",), logs]
        results = [self._server.sampan(*command, check=False) for command in commands]
        return "\n".join(result.stdout + result.stderr for result in results)

    def _sampan(self, *arguments, status=0):
        result = self._server.sampan(*arguments, check=False, timeout=_COMMAND_TIMEOUT_S)
        output = result.stdout + result.stderr
        command = " ".join(map(str, ["sampan", *arguments]))
        logger.debug("%s $ %s\n%s", time.strftime("%T"), command, output)
        assert result.returncode == status, f"{command}: status {result.returncode}: {output}"
        return output

    def _compose(self, *arguments, status=0):
        file = self._project / "compose.yaml"
        return self._sampan("compose", "--file", file, *arguments, status=status)

    def _deploy(self, release, *, status=0):
        (self._project / ".env").write_text(f"RELEASE={release}\n")
        self._compose("build", "--quiet")
        return self._compose("up", "--detach", status=status)

    def _deploy_and_lose_client(self, release):
        """Deploy over ssh, and kill the client and its ssh during the first replacement."""
        (self._project / ".env").write_text(f"RELEASE={release}\n")
        self._compose("build", "--quiet")
        home = self._project.with_name("laptop")
        home.mkdir()
        with (
            open_laptop(self._server, home) as laptop,
            subprocess.Popen(
                [SAMPAN, "compose", "up", "--detach"],
                cwd=self._project,
                env=laptop.environment,
                stderr=subprocess.PIPE,
                start_new_session=True,
            ) as client,
        ):
            assert any(b"Replacing" in line for line in client.stderr), "nothing was replaced"
            os.killpg(client.pid, signal.SIGKILL)
        path = f"/sampan/projects/{self._application.name}"
        eventually(
            lambda: not self._server.call("GET", f"{path}/changes")["Running"], _COMMAND_TIMEOUT_S
        )
        last = self._server.call("GET", f"{path}/releases")[-1]
        assert last["IsActive"], last

    def _wait_for_site(self, path="/"):
        def is_serving():
            try:
                return self._browser.get(path)
            except REQUEST_ERRORS as error:
                logger.debug("%s the site is not up yet: %r", time.strftime("%T"), error)
                time.sleep(1)
                return False

        eventually(is_serving, STARTUP_TIMEOUT_S)

    def _wait_for_write(self):
        count = len(self.acknowledged)
        eventually(lambda: len(self.acknowledged) > count)

    def _write(self):
        name = f"write{next(self._numbers)}"
        self._application.write(name)
        self.acknowledged.append(name)

    @contextmanager
    def _writing(self, *, tolerated=(), is_offline=False):
        """Write during the block. A write may fail only with a `tolerated` status, or with a
        connection error if the site `is_offline`.
        """
        failures = []
        stopped = threading.Event()

        def write_until_stopped():
            while not stopped.wait(_WRITE_INTERVAL_S):
                try:
                    self._write()
                except Exception as error:  # noqa: BLE001 - judged below
                    logger.debug("%s a write failed: %r", time.strftime("%T"), error)
                    failures.append(error)

        def is_tolerated(error):
            if isinstance(error, UnexpectedStatus):
                return error.status in tolerated
            return is_offline and isinstance(error, REQUEST_ERRORS)

        writer = threading.Thread(target=write_until_stopped)
        writer.start()
        try:
            self._wait_for_write()
            yield
        finally:
            stopped.set()
            writer.join()
            self.failed_writes += failures
        unexpected = [error for error in failures if not is_tolerated(error)]
        assert not unexpected, f"{len(unexpected)} writes failed, first: {unexpected[0]!r}"

    def _verify(self, expected=None):
        """Check the release, the session, and the row and file of every acknowledged write."""
        release = self._browser.get("/assets/release.txt").strip()
        assert release == self._release, f"release {release} serves, not {self._release}"
        self._write()
        urls = self._application.list_writes()
        names = expected or self.acknowledged
        lost = [name for name in names if name not in urls]
        assert not lost, f"{len(lost)} of {len(names)} acknowledged writes are lost: {lost[:10]}"
        for name in names:
            assert self._browser.get(urls[name]) == name, f"the file of {name} is damaged"
        self._application.check_other_services()
