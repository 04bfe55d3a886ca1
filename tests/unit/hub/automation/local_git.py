"""A repository in a folder, and what checks it out."""

import os
import subprocess

from sampan.hub.automation.addresses import AddressGuard
from sampan.hub.automation.builds.checkout import Checkout
from sampan.lib.concurrency.workers import Workers


def git(folder, *words):
    named = {f"GIT_{a}_{b}": "a@b.c" for a in ("AUTHOR", "COMMITTER") for b in ("NAME", "EMAIL")}
    environment = {**os.environ, **named, "GIT_CONFIG_GLOBAL": "/dev/null"}
    words = ("-c", "protocol.file.allow=always", *words)
    done = subprocess.run(
        ["git", *words], cwd=folder, env=environment, capture_output=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.decode().strip()


def make_repository(tmp_path):
    folder = tmp_path / "open" / "app"
    folder.mkdir(parents=True)
    git(folder, "init", "-q", "-b", "main")
    (folder / "Dockerfile").write_text("FROM scratch\n")
    (folder / "sub").mkdir()
    (folder / "sub" / "x.txt").write_text("x")
    (folder / "out").symlink_to("/etc")
    git(folder, "add", "-A")
    git(folder, "commit", "-q", "-m", "one")
    git(folder, "tag", "-a", "v1", "-m", "annotated")
    return folder


def checkout(tmp_path, *networks):
    return Checkout(
        guard=AddressGuard(networks),
        folders=(tmp_path / "open",),
        known_hosts=tmp_path / "known_hosts",
        workers=Workers(),
    )


def scratch(tmp_path, name="scratch"):
    found = tmp_path / name
    found.mkdir()
    return found
