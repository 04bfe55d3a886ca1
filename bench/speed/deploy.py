"""Deploys of examples/microblog from a laptop over ssh: Sampan, and Docker Compose with dockerd.

The laptop has network and mount namespaces of its own, and reaches a real sshd with the default
limits through a relay that adds 50 ms to each round trip. It logs in as a user in the group
`sampan`. A round changes one line, and takes the time from `up -d --build` until the new version
answers. Sampan updates without a gap, and counts a version as ready once it listens. The image's
packages are installed beforehand, as the namespaces have no way out.

Then a changed config file and secret, a broken release and a rollback are checked under load.
"""

import argparse
import http.client
import os
import queue
import shlex
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

from bench.speed import microblog
from bench.speed.engines import own_place, sampan
from bench.speed.rounds import order, ratio, seconds
from faults.outcome import Outcome, eventually, run_clients
from integration.harness import ROOT, SAMPAN, docker_cli
from integration.hub.sshd import Sshd
from support.dockerd import dockerd
from support.programs import CONDA, program

SERVER = "198.18.61.1"
LAPTOP = "198.18.61.2"
DELAY_S = 0.025  # in each direction
GOAL = 0.5  # of Docker's time
MOST_BYTES = 1_000_000  # that a deploy of one changed line may send
ACCOUNT_ID = 61061
PORTS = {"sampan": 8001, "dockerd": 8002}
DOCKERFILE = f"""FROM {microblog.IMAGE}
COPY --chown=microblog app app
COPY --chown=microblog microblog.py config.py ./
"""
COMPOSE_FILE = """
services:
  web:
    build: .
    ports: ["${PORT}:5000"]
    volumes: ["./site.txt:/home/microblog/app/static/site.txt:ro"]
    secrets: [{source: token, target: /home/microblog/app/static/token.txt}]
    x-sampan: {update: {monitor: "${MONITOR}"}}
secrets: {token: {file: token.txt}}
"""


class Relay:
    """Passes connections on to a port with a delay, and counts the bytes that clients send."""

    def __init__(self, port):
        self.sent_bytes = 0
        self._target = ("127.0.0.1", port)
        self._door = socket.create_server((SERVER, 22))
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            near, _ = self._door.accept()
            far = socket.create_connection(self._target)
            for source, sink in ((near, far), (far, near)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pieces = queue.SimpleQueue()
                reading = (source, pieces, source is near)
                threading.Thread(target=self._read, args=reading, daemon=True).start()
                threading.Thread(target=self._write, args=(sink, pieces), daemon=True).start()

    def _read(self, source, pieces, is_counted):
        with suppress(OSError):
            while piece := source.recv(1 << 16):
                if is_counted:
                    self.sent_bytes += len(piece)
                pieces.put((time.monotonic() + DELAY_S, piece))
        pieces.put((0, b""))

    @staticmethod
    def _write(sink, pieces):
        with suppress(OSError):
            for due_s, piece in iter(pieces.get, (0, b"")):
                time.sleep(max(0, due_s - time.monotonic()))
                sink.sendall(piece)
            sink.shutdown(socket.SHUT_WR)


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def add_account(home):
    """Add the user `ann` and the group `sampan`, in this mount namespace alone."""
    rows = {
        "passwd": f"ann:*:{ACCOUNT_ID}:{ACCOUNT_ID}::{home}:/bin/sh\n",
        "group": f"ann:x:{ACCOUNT_ID}:\nsampan:x:{ACCOUNT_ID + 1}:ann\n",
    }
    for name, row in rows.items():
        kept = Path("/etc", name).read_text().splitlines(keepends=True)
        (home / name).write_text("".join(line for line in kept if "sampan:" not in line) + row)
        shell(f"mount --bind {home / name} /etc/{name}")


class Laptop:
    """The client's machine. The server lacks `home/own`; it shares `home/shared`."""

    def __init__(self, stack, home, sshd):
        self.home = home
        self.sshd = sshd
        holding = ["unshare", "--net", "--mount", "sh", "-c", "echo; exec cat"]
        holder = subprocess.Popen(holding, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.enter_context(holder).stdout.readline()
        self._entering = ["nsenter", "--target", str(holder.pid), "--net", "--mount"]
        inside = shlex.join(self._entering)
        shell(f"""
            ip link add server type veth peer name laptop netns {holder.pid}
            ip address add {SERVER}/30 dev server; ip link set server up
            {inside} ip address add {LAPTOP}/30 dev laptop; {inside} ip link set laptop up
            mkdir {home}/own {home}/files {home}/near {home}/client
            {inside} mount --bind {home}/files {home}/own
            ssh-keygen -q -t ed25519 -N '' -f {home}/key
            mkdir {home}/client/cli-plugins
            ln -s {CONDA}/docker-compose {CONDA}/docker-buildx {home}/client/cli-plugins
        """)
        options = f"-i {home}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile={home}/known"
        (home / "near/ssh").write_text(f'#!/bin/sh\nexec {program("ssh")} {options} "$@"\n')
        (home / "near/ssh").chmod(0o755)
        shutil.copy(home / "key.pub", sshd.home / "authorized_keys")

    def count_logins(self):
        return self.sshd.log.read_text().count("Accepted publickey")

    def start(self, words, folder, **variables):
        environment = {"PATH": f"{self.home}/near:{CONDA}:{os.environ['PATH']}", **variables}
        environment["DOCKER_CONFIG"] = str(self.home / "client")
        return subprocess.Popen(
            [*self._entering, "env", "-C", folder, *words],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


class Site:
    """The project for one engine. Docker Compose sends no files, so its folder is the server's."""

    def __init__(self, laptop, name, host):
        self.laptop = laptop
        self.name = name
        self._host = f"ssh://ann@{SERVER}{host.removeprefix('unix://')}"
        is_ours = name == "sampan"
        self._program = SAMPAN if is_ours else docker_cli()
        self._folder = laptop.home / ("own" if is_ours else "shared") / "blog"
        self.files = laptop.home / ("files" if is_ours else "shared") / "blog"
        shutil.copytree(ROOT / "examples/microblog", self.files)
        (self.files / "Dockerfile").write_text(DOCKERFILE)
        (self.files / "compose.yaml").write_text(COMPOSE_FILE)
        for file in ("site.txt", "token.txt", "app/static/version.txt"):
            (self.files / file).write_text("0")

    def start(self, *words, monitor="0s"):
        variables = {"DOCKER_HOST": self._host, "PORT": str(PORTS[self.name]), "MONITOR": monitor}
        return self.laptop.start([self._program, "compose", *words], self._folder, **variables)

    def fetch(self, name):
        connection = http.client.HTTPConnection(SERVER, PORTS[self.name], timeout=30)
        with closing(connection):
            connection.request("GET", f"/static/{name}.txt")
            answer = connection.getresponse()
            if answer.status != http.client.OK:
                raise http.client.HTTPException(answer.status)
            return answer.read().decode()

    def has_version(self, version):
        with suppress(OSError, http.client.HTTPException):
            return self.fetch("version") == version
        return False

    def deploy(self, version):
        """Deploy one changed line, and return the seconds until it is served."""
        (self.files / "app/static/version.txt").write_text(version)
        begun_s = time.monotonic()
        with self.start("up", "-d", "--build") as client:
            is_served = eventually(lambda: client.poll() or self.has_version(version), 300)
            took_s = time.monotonic() - begun_s
            said = client.stdout.read()
        assert client.returncode == 0, said
        assert is_served, said
        return took_s


def compare(sites, relay, rounds):
    """Print the comparison, and return the goals that were missed."""
    times = {name: [] for name in sites}
    logins = dict.fromkeys(sites, 0)
    sent_bytes = dict.fromkeys(sites, 0)
    for site in sites.values():
        site.deploy("first")
    for number in range(rounds):
        for name in order(list(sites), number):
            site = sites[name]
            before = site.laptop.count_logins()
            relay.sent_bytes = 0
            times[name].append(site.deploy(f"round {number}"))
            logins[name] = max(logins[name], site.laptop.count_logins() - before)
            sent_bytes[name] = max(sent_bytes[name], relay.sent_bytes)
    ours = times["sampan"]
    theirs = times["dockerd"]
    rows = [
        ("a deploy over ssh", "Sampan", "Docker", "goal"),
        ("---",) * 4,
        ("until the new version answers", seconds(ours), seconds(theirs), ""),
        ("to Docker's time", ratio(ours, theirs), "", GOAL),
        ("logins", logins["sampan"], logins["dockerd"], 1),
        ("bytes sent", sent_bytes["sampan"], sent_bytes["dockerd"], MOST_BYTES),
    ]
    sys.stdout.writelines(f"| {' | '.join(map(str, row))} |\n" for row in rows)
    share = statistics.median(own / other for own, other in zip(ours, theirs, strict=True))
    outcome = Outcome()
    outcome.check(share <= GOAL, "the deploy is too slow")
    outcome.check(logins["sampan"] == 1, "the deploy has not one login")
    outcome.check(sent_bytes["sampan"] < MOST_BYTES, "the deploy sends too much")
    return outcome.faults


def check_changes(site):
    """Change the files, break the code and roll back, while a visitor loads the site."""
    outcome = Outcome()

    def visit(_chance, _number):
        site.fetch("version")
        outcome.figures["requests"] += 1
        time.sleep(0.02)

    def check(words, status, content):
        logins = site.laptop.count_logins()
        with site.start(*words, monitor="5s") as client:
            said = client.stdout.read()
        outcome.check(client.returncode == status, f"{words}: {said}")
        outcome.check(site.laptop.count_logins() == logins + 1, f"{words}: not one login")
        served = (site.fetch("site"), site.fetch("token"))
        outcome.check(served == (content, content), f"{words}: serves {served}")

    with run_clients([visit], outcome):
        for file in ("site.txt", "token.txt"):
            (site.files / file).write_text("1")
        check(["up", "-d", "--build"], 0, "1")
        (site.files / "microblog.py").write_text("import missing")
        check(["up", "-d", "--build"], 1, "1")
        check(["rollback"], 0, "0")
    return outcome


def main():
    parser = argparse.ArgumentParser(prog="scripts/bench deploy", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--image", type=Path, help=f"an archive with {microblog.IMAGE}")
    options = parser.parse_args()
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        home.chmod(0o755)
        image = options.image or home / "microblog.tar"
        if not options.image:
            microblog.build(image)
        own_place()
        add_account(home)
        stack.callback(shell, "umount /etc/passwd /etc/group")
        shell(f"mkdir {home}/far; ln -s {SAMPAN} {docker_cli()} {home}/far")
        sshd = stack.enter_context(Sshd(home / "sshd", SetEnv=f"PATH={home}/far:/usr/bin:/bin"))
        laptop = Laptop(stack, home, sshd)
        relay = Relay(sshd.port)
        sites = {}
        # crun fails at `:ro` on some kernels.
        theirs = partial(dockerd, "--default-runtime", "runc")
        for name, start in (("dockerd", theirs), ("sampan", sampan)):
            engine = stack.enter_context(start("--group", "sampan"))
            engine.home.chmod(0o711)
            loading = [docker_cli(), "-H", engine.host, "load", "-qi", image]
            subprocess.run(loading, check=True, stdout=subprocess.DEVNULL)
            sites[name] = Site(laptop, name, engine.host)
        missed = compare(sites, relay, options.rounds)
        outcome = check_changes(sites["sampan"])
    outcome.faults[:0] = missed
    sys.stdout.write(f"{dict(outcome.figures)}\nfaults: {outcome.faults[:20]}\n")
    return bool(outcome.faults)


if __name__ == "__main__":
    sys.exit(main())
