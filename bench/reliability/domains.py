"""The microblog under a domain, with real Caddy and Pebble. As root, with PYTHONPATH=tests:

python -m bench.reliability.domains UPDATES RESTARTS [CADDY]

Four visitors on a second machine load and post to the sign-in page all the time. The images are
built on another engine, since the server has no way out.
"""

import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from acceptance.public import Public
from bench.reliability.outcome import Outcome, check_log, run_clients
from integration.harness import ROOT, running_engine
from integration.internet.authority import WebServer

NAME = "blog.test"
LONG = {"timeout": 1800}
OVERRIDE = """
services:
  web:
    labels: {{org.sampan.domain: {name}}}
    environment: {{RELEASE: "{release}"}}
"""


def build_images(scratch, project):
    """Return an archive with the microblog's three images."""
    public = Public(scratch)
    public.start()
    try:
        with running_engine(*public.options(), busybox=False) as engine:
            compose = ("compose", "-f", project / "compose.yaml")
            engine.sampan(*compose, "build", **LONG)
            engine.sampan(*compose, "pull", "mysql", "elasticsearch", **LONG)
            images = engine.sampan(*compose, "config", "--images").stdout.split()
            engine.sampan("save", "-o", scratch / "images.tar", *images, **LONG)
    finally:
        public.stop()
    return scratch / "images.tar"


def measure(server, project, updates, restarts):
    outcome = Outcome()

    def release(number, *words):
        (project / "more.yaml").write_text(OVERRIDE.format(name=NAME, release=number))
        files = ("-f", project / "compose.yaml", "-f", project / "more.yaml")
        server.sampan("compose", *files, "up", "-d", *words, **LONG)

    def visit(chance, _number):
        status, _ = server.fetch(NAME, "/auth/login", method=chance.choice(("GET", "POST")))
        outcome.figures["requests"] += 1
        outcome.check(status in {200, 400}, f"status {status}")  # 400: a post without its token
        time.sleep(0.1)

    began = time.monotonic()
    release(0)
    outcome.figures["seconds of compose up"] = round(time.monotonic() - began, 1)
    server.await_page(NAME, "Sign in", "/auth/login")
    outcome.figures["seconds until HTTPS"] = round(time.monotonic() - began, 1)
    with run_clients([visit] * 4, outcome):
        for number in range(1, updates + 1):
            release(number, "--rolling")
            has_it = f"RELEASE={number}" in server.inspect("microblog-web-1")["Config"]["Env"]
            outcome.check(has_it, f"update {number} wasn't made")
        for number in range(restarts):
            server.restart(signal.SIGKILL if number % 2 else signal.SIGTERM)
            time.sleep(1)
    outcome.figures["starts and reloads of Caddy"] = server.count_reloads()
    check_log(server, outcome)
    return outcome


def main(updates, restarts, caddy=""):
    with tempfile.TemporaryDirectory() as scratch:
        project = shutil.copytree(ROOT / "examples/microblog", Path(scratch, "microblog"))
        archive = build_images(Path(scratch), project)
        with WebServer().running(busybox=False) as server, server.running_authority():
            if caddy:
                server.shell(f"cp {caddy} /usr/local/bin/caddy")
            server.sampan("load", "-i", archive, **LONG)
            outcome = measure(server, project, int(updates), int(restarts))
    sys.stdout.write(f"{dict(outcome.figures)}\nfaults: {outcome.faults[:20]}\n")
    return bool(outcome.faults)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
