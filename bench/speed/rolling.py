"""Compare a rolling `sampan compose up` with `docker compose up` on dockerd, which has downtime.

Both engines get the same Compose file, with six web servers on three levels of `depends_on` and
default update settings. A round changes an environment variable of all services and times
`up -d --wait`, while a client requests each published port in turn.

The exit status is 1 if a goal is missed, or if a request to Sampan's containers fails.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from bench.speed.engines import own_place, sampan
from bench.speed.rounds import order, ratio, seconds
from faults.outcome import Outcome, eventually, run_clients
from integration.harness import BUSYBOX, SAMPAN, busybox_rootfs, docker_cli
from support.dockerd import dockerd
from support.programs import TOOLS

SERVICES = range(6)
SERVICES_PER_LEVEL = 2
REQUEST_INTERVAL_S = 0.02
EXITS_AT_SIGTERM = "trap exit TERM; httpd -f -h /tmp & wait"
IGNORES_SIGTERM = "exec httpd -f -h /tmp"  # process 1 has no default signal handlers
HEALTH_CHECK = {"test": "wget -qO- http://127.0.0.1/", "interval": "5s"}


class Case(NamedTuple):
    title: str
    command: str
    has_health_check: bool
    goal: float | None  # the highest ratio to Docker's time


CASES = {
    "exits": Case(
        "programs that exit at SIGTERM", EXITS_AT_SIGTERM, has_health_check=True, goal=0.2
    ),
    "ignores": Case(
        "programs that ignore SIGTERM", IGNORES_SIGTERM, has_health_check=True, goal=0.35
    ),
    "unchecked": Case("no health checks", EXITS_AT_SIGTERM, has_health_check=False, goal=None),
}


def render_compose_file(case):
    condition = "service_healthy" if case.has_health_check else "service_started"
    services = {}
    for number in SERVICES:
        level = number // SERVICES_PER_LEVEL
        dependencies = [other for other in SERVICES if other // SERVICES_PER_LEVEL == level - 1]
        service = {
            "image": BUSYBOX,
            "command": ["sh", "-c", f"echo $$VERSION >/tmp/index.html; {case.command}"],
            "environment": {"VERSION": "${VERSION}"},
            "ports": [f"127.0.0.1:${{PORT_PREFIX}}{number}:80"],
            "depends_on": {f"web{other}": {"condition": condition} for other in dependencies},
            "x-sampan": {"update": "rolling"},
        }
        if case.has_health_check:
            service["healthcheck"] = HEALTH_CHECK
        services[f"web{number}"] = service
    return json.dumps({"name": "rolling", "services": services})


class Project:
    """The project on one engine. A service's port is `port_prefix` followed by its number."""

    def __init__(self, directory, client, host, port_prefix):
        self._directory = directory
        self._client = client
        self._port_prefix = port_prefix
        self._environment = {
            **os.environ,
            "DOCKER_CONFIG": str(directory),
            "DOCKER_HOST": host,
            "PORT_PREFIX": port_prefix,
        }

    def run(self, *arguments, version="", stdin=b""):
        result = subprocess.run(
            [self._client, *arguments],
            cwd=self._directory,
            env={**self._environment, "VERSION": version},
            input=stdin,
            capture_output=True,
            check=False,
        )
        assert result.returncode == 0, result.stderr.decode()

    def fetch_version(self, service):
        """Return the version that a service responds with, or None if the request fails."""
        address = f"127.0.0.1:{self._port_prefix}{service}"
        try:
            with closing(http.client.HTTPConnection(address, timeout=5)) as connection:
                connection.request("GET", "/")
                response = connection.getresponse()
                body = response.read()
        except (OSError, http.client.HTTPException):
            return None
        return body.decode().strip() if response.status == http.client.OK else None

    def deploy(self, version):
        """Return the seconds that `up` takes, and verify that all services have the version."""
        started_s = time.monotonic()
        self.run("compose", "up", "-d", "--wait", version=version)
        duration_s = time.monotonic() - started_s
        is_served = eventually(lambda: set(map(self.fetch_version, SERVICES)) == {version}, 30)
        assert is_served, f"{self._client} did not deploy {version}"
        return duration_s

    def deploy_under_load(self, version, outcome):
        def request(_chance, number):
            outcome.figures["requests"] += 1
            outcome.check(self.fetch_version(number % len(SERVICES)), "a request failed")
            time.sleep(REQUEST_INTERVAL_S)

        with run_clients([request], outcome):
            return self.deploy(version)


def compare(case, projects, rounds):
    """Print the case's row, and return whether Sampan met the goal without a failed request."""
    times = {name: [] for name in projects}
    outcomes = {name: Outcome() for name in projects}
    for project in projects.values():
        project.deploy("first")
    for number in range(rounds):
        for name in order(list(projects), number):
            times[name].append(projects[name].deploy_under_load(f"round{number}", outcomes[name]))
    for project in projects.values():
        project.run("compose", "down", "--timeout", "0")
    pairs = zip(times["sampan"], times["dockerd"], strict=True)
    median_ratio = statistics.median(ours / theirs for ours, theirs in pairs)
    is_missed = case.goal is not None and round(median_ratio, 2) > case.goal
    failures = [
        f"{len(outcome.faults)} of {outcome.figures['requests']}" for outcome in outcomes.values()
    ]
    cells = (
        case.title,
        seconds(times["sampan"]),
        seconds(times["dockerd"]),
        ratio(times["sampan"], times["dockerd"]),
        f"{case.goal or ''}{', missed' if is_missed else ''}",
        "; ".join(failures),
    )
    sys.stdout.write(f"| {' | '.join(cells)} |\n")
    sys.stdout.flush()
    return not is_missed and not outcomes["sampan"].faults


def main():
    parser = argparse.ArgumentParser(prog="scripts/bench rolling", description=__doc__)
    parser.add_argument("--case", choices=CASES, action="append", help="the default is all cases")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    own_place()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (directory / "cli-plugins").symlink_to(TOOLS / "cli-plugins")
        docker_engine = stack.enter_context(dockerd())
        sampan_engine = stack.enter_context(sampan())
        projects = {
            "sampan": Project(directory, SAMPAN, sampan_engine.host, "801"),
            "dockerd": Project(directory, docker_cli(), docker_engine.host, "802"),
        }
        for project in projects.values():
            project.run("import", "-", BUSYBOX, stdin=busybox_rootfs())
        heading = "case | Sampan | Docker | ratio | goal | failed requests: Sampan; Docker"
        sys.stdout.write(f"| {heading} |\n|{'---|' * 6}\n")
        passed = []
        for name in options.case or CASES:
            (directory / "compose.yaml").write_text(render_compose_file(CASES[name]))
            passed.append(compare(CASES[name], projects, options.rounds))
    return int(not all(passed))


if __name__ == "__main__":
    sys.exit(main())
