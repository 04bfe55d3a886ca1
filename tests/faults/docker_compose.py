"""Deploys by the real Docker Compose, with a long migration. As root, with PYTHONPATH=tests:

python -m faults.docker_compose DEPLOYS [SECONDS_OF_THE_MIGRATION]

Visitors on a second machine load gunicorn's page through a published port, a domain and Traefik.
Compose 2 and 5 take turns, and every fifth release is broken.
"""

import http.client
import json
import os
import subprocess
import sys
import time
from contextlib import closing, suppress
from functools import partial

from faults.outcome import Outcome, check_log, eventually, run_clients
from faults.updates import APP, FOLDERS, fetch
from integration.harness import BUSYBOX
from integration.internet.authority import WebServer
from support.programs import CONDA, TOOLS

NAME = "shop.test"
PORTS = {"the port": 8000, "Traefik": 8001}
WAYS = (*PORTS, "the domain")
PROGRAMS = (TOOLS / "docker-compose", CONDA / "docker-compose")
SYSTEM = [f"{folder}:{folder}:ro" for folder in FOLDERS]


def describe_project(server, migration_s):
    web = {
        "command": "/usr/bin/python3 /shop.py",
        "environment": ["VERSION"],
        "volumes": [*SYSTEM, f"{APP.with_name('shop.py')}:/shop.py:ro"],
        "ports": [f"{PORTS['the port']}:80"],
        "healthcheck": {"test": "/bin/wget -qO- 127.0.0.1", "interval": "2s"},
        "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        "labels": {
            "org.sampan.update.order": "rolling",
            "org.sampan.domain": f"{NAME}:80",
            "traefik.enable": "true",
            "traefik.http.routers.web.rule": "PathPrefix(`/`)",
            "traefik.http.services.web.loadbalancer.server.port": "80",
        },
    }
    traefik = {
        "command": "/traefik --entrypoints.web.address=:80 --global.checknewversion=false "
        "--providers.docker.exposedbydefault=false",
        "volumes": [
            *SYSTEM,
            f"{CONDA}/traefik:/traefik:ro",
            f"{server.socket}:/var/run/docker.sock",
        ],
        "ports": [f"{PORTS['Traefik']}:80"],
        "stop_signal": "KILL",
    }
    migrate = {"command": f"sleep {migration_s}", "environment": ["VERSION"]}
    services = {"web": web, "traefik": traefik, "migrate": migrate}
    return {"services": {name: {"image": BUSYBOX, **keys} for name, keys in services.items()}}


def ask(server, way):
    """Return the version that answers in this way."""
    if way not in PORTS:
        connection = server.connect(NAME)
    else:
        connection = http.client.HTTPConnection(NAME)
        connection.sock = server.visitor.connect(server.visitor.router, PORTS[way], timeout_s=30)
    with closing(connection):
        return fetch(connection).decode()


def serves(server, version):
    with suppress(OSError, http.client.HTTPException):
        return all(ask(server, way) == version for way in WAYS)
    return False


def measure(server, deploys, migration_s):
    outcome = Outcome()
    file = server.home / "compose.yaml"
    file.write_text(json.dumps(describe_project(server, migration_s)))

    def deploy(program, version, *services):
        return subprocess.run(
            [program, "-p", "shop", "-f", file, "up", "-d", *services],
            env=os.environ | {"DOCKER_HOST": server.host, "VERSION": version},
            capture_output=True,
            text=True,
            check=False,
        )

    def visit(way, _chance, _number):
        ask(server, way)
        outcome.figures[f"requests through {way}"] += 1
        time.sleep(0.05)

    serving = "0"
    first = deploy(PROGRAMS[0], serving)
    assert eventually(lambda: serves(server, serving), 120), first.stderr
    with run_clients([partial(visit, way) for way in WAYS], outcome):
        for number in range(1, deploys + 1):
            is_broken = number % 5 == 3
            version = f"bad{number}" if is_broken else str(number)
            # Only `web`: each Compose would recreate the other's Traefik, for its bind mounts.
            done = deploy(PROGRAMS[number % 2], version, "web")
            if is_broken:
                is_told = done.returncode == 1 and "no database" in done.stderr
                outcome.check(is_told, f"broken deploy {number}: {done.stderr}")
            else:
                serving = str(number)
                outcome.check(done.returncode == 0, f"deploy {number}: {done.stderr}")
            outcome.figures["undone" if is_broken else "updated"] += 1
            outcome.check(eventually(partial(serves, server, serving), 20), f"{serving} is absent")
    check_log(server, outcome)
    return outcome


def deploy_with_compose(deploys, migration_s="12"):
    with WebServer().running() as server, server.running_authority():
        return measure(server, deploys, migration_s)


def main(deploys, migration_s="12"):
    outcome = deploy_with_compose(int(deploys), migration_s)
    sys.stdout.write(f"{dict(outcome.figures)}\nfaults: {outcome.faults[:20]}\n")
    return bool(outcome.faults)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
