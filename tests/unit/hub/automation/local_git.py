"""A repository in a folder, what checks it out, and the calls of a git server."""

import hashlib
import hmac
import json
import os
import subprocess
from urllib.parse import urlsplit

from sampan.hub.automation.addresses import AddressGuard
from sampan.hub.automation.builds.checkout import Checkout
from sampan.lib.concurrency.workers import Workers


def git(folder, *words):
    named = {f"GIT_{a}_{b}": "a@b.c" for a in ("AUTHOR", "COMMITTER") for b in ("NAME", "EMAIL")}
    environment = {**os.environ, **named, "GIT_CONFIG_GLOBAL": "/dev/null"}
    words = ("-c", "protocol.file.allow=always", *words)
    return subprocess.check_output(["git", *words], cwd=folder, env=environment, text=True).strip()


def add_commit(folder, message="next", **files):
    """Write the files, commit all changes, and return the commit's id."""
    for name, text in files.items():
        (folder / name).write_text(text)
    git(folder, "add", "-A")
    git(folder, "commit", "-q", "--allow-empty", "-m", message)
    return git(folder, "rev-parse", "HEAD")


def init(folder, **files):
    """Make a repository with one commit."""
    folder.mkdir(parents=True, exist_ok=True)
    git(folder, "init", "-q", "-b", "main")
    add_commit(folder, **files)
    return folder


def checkout(tmp_path):
    places = {"directories": (tmp_path / "open",), "known_hosts": tmp_path / "known_hosts"}
    return Checkout(guard=AddressGuard(), workers=Workers(), **places)


def scratch(tmp_path, name="scratch"):
    directory = tmp_path / name
    directory.mkdir()
    return directory


def tell(hub, branch="main", *, secret="", path=""):
    """Report a push as the git server of `hub.source` does."""
    body = json.dumps({"ref": f"refs/heads/{branch}", "after": "a" * 40}).encode()
    proof = sign(body, secret or hub.source["trigger_secret"])
    path = path or urlsplit(hub.source["trigger_url"]).path
    return hub.post(path, body, X_GitHub_Event="push", X_Hub_Signature_256=proof)


def sign(body, secret):
    return "sha256=" + hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()
