"""Upgrade a prebuilt image as docs/guides/deploy.md says, and roll it back with its data."""

import re
import shutil
from contextlib import suppress

import yaml

from faults.apps.steps import PROJECTS, REQUEST_ERRORS, STARTUP_TIMEOUT_S, Scenario
from integration.harness import PATIENCE, eventually


class UpgradeScenario(Scenario):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._old_version = ""
        self.steps = {
            "up": self.start_project,
            "upgrade by the guide": self.upgrade,
            "rollback --with-data": self.roll_back,
        }

    def start_project(self):
        def read_version():
            with suppress(*REQUEST_ERRORS):
                return self._application.read_version()
            return ""

        name = self._application.name
        self._sampan("load", "--quiet", "--input", self._archive)
        shutil.copytree(PROJECTS / name, self._project)
        for suite in self._application.suites:
            self._sampan(
                "build", "-t", f"{name}:{suite}", "--build-arg", f"SUITE={suite}", self._project
            )
        self._compose("up", "--detach")
        self._old_version = eventually(read_version, STARTUP_TIMEOUT_S)
        self._application.set_up()
        for _ in range(5):
            self._write()

    def upgrade(self):
        """Make all of the guide's edits at once. The image is local, so nothing is pulled."""
        file = self._project / "compose.yaml"
        project = yaml.safe_load(file.read_text())
        project["x-sampan"] = {"update": {"order": "atomic", "snapshot": True}}
        if PATIENCE > 1:  # on a busy machine, Rails boots for longer than the default timeout
            project["x-sampan"]["update"]["timeout"] = f"{2 * PATIENCE}m"
        web = project["services"]["web"]
        if "db" in project["services"]:
            web["depends_on"] = ["db"]
        web["image"] = f"{self._application.name}:{self._application.suites[-1]}"
        file.write_text(yaml.safe_dump(project))
        self._compose("up", "--detach")
        assert self._application.read_version() != self._old_version
        self._application.write("unwanted")
        assert self._application.list_writes() == {*self.acknowledged, "unwanted"}

    def roll_back(self):
        output = self._compose("rollback", "--with-data")
        assert "is not restored" not in output, output
        assert re.search("Ready: it (answers|listens)", output), output
        assert self._application.read_version() == self._old_version
        self._write()
        assert self._application.list_writes() == set(self.acknowledged)
