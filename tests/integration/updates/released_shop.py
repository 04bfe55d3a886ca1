"""A project of three services whose versions fail or hang on demand."""

import json
import os
import subprocess
from contextlib import contextmanager

from integration.harness import BUSYBOX, SAMPAN, eventually
from integration.updates.test_other_writers import list_problems

# A container exits if `fail-ROLE-V` exists, and stays unhealthy while `hold-ROLE-V` does.
SCRIPT = "[ ! -e /flags/fail-$$ROLE-$$V ] && touch /up && exec sleep 600"
CHECK = "[ -e /up -a ! -e /flags/hold-$$ROLE-$$V ]"


class Shop:
    """The services `api`, `web` and `worker`; each depends on the one before it."""

    def __init__(self, engine, directory):
        self.engine = engine
        self.flags = directory / "flags"
        self.flags.mkdir()
        self.file = directory / "compose.yaml"
        self.update = "rolling"
        self.top_level = {}
        self.services = {
            "api": self.define("api"),
            "web": self.define("web", depends_on=["api"]),
            "worker": self.define("worker", depends_on=["web"]),
        }

    def define(self, role, **settings):
        return {
            "image": BUSYBOX,
            "command": ["sh", "-c", SCRIPT],
            "environment": {"ROLE": role, "V": "${V:-}"},
            "volumes": [f"{self.flags}:/flags:ro"],
            "healthcheck": {"test": CHECK, "start_period": "10m", "start_interval": "200ms"},
            "stop_signal": "KILL",
            "network_mode": "none",
            **settings,
        }

    @contextmanager
    def spawn(self, *words, version=""):
        project = {"name": "shop", "services": self.services, **self.top_level}
        if self.update:
            project["x-sampan"] = {"update": {"order": self.update, "drain": "0s"}}
        self.file.write_text(json.dumps(project))
        with subprocess.Popen(
            [SAMPAN, "compose", "-f", self.file, *words],
            env={**os.environ, "DOCKER_HOST": self.engine.host, "V": str(version)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as client:
            try:
                yield client
            finally:
                client.kill()

    def run(self, *words, version="", status=0):
        with self.spawn(*words, version=version) as client:
            output = client.stdout.read()
            assert client.wait() == status, output
        return output

    def up(self, version, *flags, status=0):
        return self.run("up", "-d", *flags, version=version, status=status)

    def fail(self, service, version, *flags):
        (self.flags / f"fail-{service}-{version}").touch()
        return self.up(version, *flags, status=1)

    @contextmanager
    def held_in_web(self, *words, version):
        """Yield a client whose change waits for the new `web`, and a function that releases it."""
        hold = self.flags / f"hold-web-{version}"
        hold.touch()
        with self.spawn(*words, version=version) as client:
            await_line(client, "shop-web-1  Waiting")
            yield client, hold.unlink

    def await_idle(self):
        eventually(
            lambda: not self.engine.call("GET", "/sampan/projects/shop/changes")["Running"], 120
        )

    def map_versions(self):
        """Map each running container to its version."""
        versions = {}
        for listed in self.engine.call("GET", "/containers/json"):
            config = self.engine.call("GET", f"/containers/{listed['Id']}/json")["Config"]
            variables = dict(entry.split("=", 1) for entry in config["Env"])
            versions[listed["Names"][0].removeprefix("/shop-").removesuffix("-1")] = variables["V"]
        return dict(sorted(versions.items()))

    def read_versions(self):
        return " ".join(self.map_versions().values())

    def read_history(self):
        rows = map(json.loads, self.run("history", "--format", "json").splitlines())
        return {row["Number"]: "active" if row["IsActive"] else row["State"] for row in rows}

    def find_problem(self):
        return list_problems(self.engine).get("deploy of shop")


def await_line(client, text):
    lines = []
    for line in client.stdout:
        if text in line:
            return line
        lines.append(line)
    raise AssertionError("".join(lines))
