"""A laptop: a project's folder that the engine's machine lacks, and a real sshd between them."""

import os
import shlex
import subprocess
from contextlib import contextmanager

from integration.harness import SAMPAN
from integration.hub.sshd import Sshd
from support.programs import program


class Laptop:
    """Runs clients in a mount namespace where `folder` appears at `path`; here that is empty."""

    def __init__(self, home, sshd):
        self.folder = home / "files"
        self.path = home / "laptop" / "shop"
        self.sshd = sshd
        self.key = (home / "key.pub").read_text()
        self.environment = {
            "PATH": f"{home / 'near'}:{os.environ['PATH']}",
            "DOCKER_HOST": sshd.url(""),
            "DOCKER_CONFIG": str(home),
        }
        self.folder.mkdir()
        self.path.parent.mkdir()
        self.allow()

    def allow(self, options=""):
        (self.sshd.home / "authorized_keys").write_text(f"{options} {self.key}")

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def count_logins(self):
        return self.sshd.log.read_text().count("Accepted publickey")

    def make_command(self, *words):
        steps = (
            ("mount", "-t", "tmpfs", "tmpfs", self.path.parent),
            ("mkdir", self.path),
            ("mount", "--bind", self.folder, self.path),
            ("cd", self.path),
            ("exec", *words),
        )
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        return ["unshare", "--mount", "sh", "-c", script]

    def sampan(self, *words, status=0, stdin="", **variables):
        done = subprocess.run(
            self.make_command(SAMPAN, *words),
            env=self.environment | variables,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == status, f"{words}: {done.stdout}{done.stderr}"
        return done


@contextmanager
def open_laptop(engine, home):
    """Yield a laptop that reaches the engine through an sshd with the default limits."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", home / "key"], check=True)
    for side in ("near", "far"):
        (home / side).mkdir()
    (home / "far/sampan").symlink_to(SAMPAN)
    options = f"-i {home}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile={home}/known"
    (home / "near/ssh").write_text(f'#!/bin/sh\nexec {program("ssh")} {options} "$@"\n')
    (home / "near/ssh").chmod(0o755)
    variables = f"PATH={home}/far:/usr/bin:/bin DOCKER_HOST={engine.host}"
    with Sshd(home / "sshd", SetEnv=variables) as sshd:
        yield Laptop(home, sshd)
