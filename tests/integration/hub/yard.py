"""A hub with one user, her tool's token, and a bare git repository beside it that she may push to.

git push --> bare repository --(post-receive: the signed call of GitHub)--> hub --> builds
"""

import shlex
import sys
from contextlib import contextmanager
from functools import partial

from integration.harness import BUSYBOX
from integration.hub.hubs import Hub
from integration.hub.layouts import skopeo
from unit.hub.automation.local_git import add_commit, git
from unit.hub.running import PASSWORD
from unit.hub.servers import wait_until
from unit.hub.whole import Tool, Visitor

__all__ = ["PASSWORD", "Yard", "git"]
# what a git server does after a push, in one line: the signed call of GitHub
NOTIFY = """
import hashlib, hmac, json, sys, urllib.request
for line in sys.stdin:
    old, new, ref = line.split()
    body = json.dumps({"ref": ref, "before": old, "after": new}).encode()
    sign = "sha256=" + hmac.new(SECRET.encode(), body, hashlib.sha256).hexdigest()
    headers = {"X-GitHub-Event": "push", "X-Hub-Signature-256": sign}
    urllib.request.urlopen(urllib.request.Request(URL, body, headers)).read()
"""


class Yard:
    """`account` has the private repository `account`/`name`, and PASSWORD. `hub`: one that runs."""

    def __init__(self, home, *options, account="alice", name="app", hub=None):
        self.home = home
        self.account = account
        self.repository_name = f"{account}/{name}"
        self.bare = home / "git" / "app.git"
        self.bare.mkdir(parents=True)
        git(self.bare, "init", "-q", "--bare", "-b", "main")
        self.work = home / "work"
        git(home, "clone", "-q", str(self.bare), str(self.work))
        self.hub = hub or Hub(
            home,
            "--webhook-allow", "127.0.0.1/32", "--git-folder", str(home / "git"),
            "--gc-interval", "0", "--public-by-default", *options,
        )  # fmt: skip
        if hub is None:
            self.hub.start()
        self.hub.add_user(account)
        self.tool = Tool(self.hub, account)
        self.api("POST", "/repositories", namespace=account, name=name, is_private=True)

    def neighbour(self, account):
        """Another account of the same hub, with a source of its own."""
        return Yard(self.home / "git" / account, account=account, hub=self.hub)

    def let(self, account, role):
        """Make somebody a collaborator."""
        path = f"/r/{self.repository_name}/collaborators"
        assert Visitor(self.hub, self.account).send(path, name=account, role=role).status == 200

    def publish_base(self, engine):
        """The engine's busybox as a public image here: builds take nothing from the engine."""
        archive = self.home / "busybox.tar"
        engine.docker("save", "-o", archive, BUSYBOX)
        name = f"{self.hub.address}/{self.account}/busybox"
        credentials = ("--dest-creds", f"{self.account}:{PASSWORD}")
        skopeo("copy", *credentials, f"docker-archive:{archive}", f"docker://{name}:latest")
        return name

    def run_built(self, engine, *command, tag="latest"):
        """Pull and run the built image, and return what it prints."""
        name = f"{self.hub.address}/{self.repository_name}:{tag}"
        login = ("login", "-u", self.account, "--password-stdin", self.hub.address)
        engine.docker(*login, stdin=PASSWORD)
        return engine.docker("run", "--rm", "--pull", "always", name, *command).stdout

    def api(self, method, path, **body):
        answer = self.tool.call(method, "/v2" + path, **body)
        assert answer.status < 400, (path, answer.body)
        return answer.json if answer.body else None

    def repository(self, method, tail, **body):
        return self.api(method, f"/repositories/{self.repository_name}{tail}", **body)

    def notify_after_push(self, source):
        hook = self.bare / "hooks" / "post-receive"
        text = f"SECRET = {source['trigger_secret']!r}\nURL = {source['trigger_url']!r}\n{NOTIFY}"
        (self.home / "notify.py").write_text(text)
        run = f"exec {shlex.quote(sys.executable)} {shlex.quote(str(self.home / 'notify.py'))}"
        hook.write_text(f"#!/bin/sh\n{run}\n")
        hook.chmod(0o755)

    def commit(self, **files):
        return add_commit(self.work, **files)

    def push(self, **files):
        """Commit the files, push the branch, and return the commit's id."""
        commit = self.commit(**files)
        git(self.work, "push", "-q", "origin", "main")
        return commit

    def wait_for_build(self, build_id, *states, seconds=25):
        read = partial(self.repository, "GET", f"/builds/{build_id}")
        wait_until(lambda: read()["state"] in states, lambda: (read(), self.log(build_id)), seconds)
        return read()

    @contextmanager
    def building(self, engine):
        """Stop the hub afterwards, and remove its images from the engine."""
        try:
            yield self
        finally:
            self.hub.stop()
            listed = engine.docker("images", "--format", "{{.Repository}}:{{.Tag}}").stdout.split()
            mine = [name for name in listed if name.startswith(self.hub.address)]
            engine.docker("rmi", "-f", *mine, check=False)

    def log(self, build_id):
        path = f"/v2/repositories/{self.repository_name}/builds/{build_id}/log"
        return self.tool.get(path).body.decode()

    def deliveries(self, name="ci"):
        return self.repository("GET", f"/webhook_pipeline/{name}/deliveries")["results"]

    def hook(self, url, name="ci"):
        return self.tool.add_webhook(self.repository_name, name, url).json
