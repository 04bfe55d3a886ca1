"""Real applications move from Compose on one server to an atomic stack on three.

Each keeps its compose.yaml and its data. Then a client writes through all servers during an update,
a broken release and a rollback: no request may fail, and no acknowledged write may be lost.
"""

import base64
import json
import re
import shutil
from itertools import count, cycle
from pathlib import Path

import pytest

from acceptance.browser import Browser
from acceptance.public import make_images
from faults.apps.images import ensure_archive
from faults.apps.prebuilt import Redmine
from integration.harness import ROOT, running_engine
from integration.swarm.entry_lab import open_entry_lab
from integration.swarm.faults import until
from integration.swarm.stack_project import StackProject, writing

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]

WAIT_S = 300


class RedmineProject(StackProject):
    """PostgreSQL, a migration, a worker, a cron job, a secret, a mounted file and a domain."""

    source = Path(__file__).with_name("redmine")
    failure = "status 500"

    def prepare(self, cluster):
        self.cluster = cluster
        self.run("load", "-i", str(ensure_archive(Redmine)))
        self.write("db_password", "secret")

    def write_release(self, release):
        self.write("release", release)

    def read_release(self, node):
        return self._request(node, "/release")

    def set_up(self, node):
        self._request(node, "/projects.json", {"project": {"name": "N", "identifier": "notes"}})

    def add_note(self, node, name):
        self._request(node, "/projects/notes/issues.json", {"issue": {"subject": name}})

    def list_notes(self, node, page):
        return [issue["subject"] for issue in self._list_issues(node, page)]

    def check_other_services(self, node):
        """Wait until the worker and the cron job have processed a new issue."""
        self.add_note(node, "last")
        until(lambda: self._list_issues(node, 1, 1)[0]["done_ratio"], WAIT_S)
        until(lambda: self._list_issues(node, 1, 1)[0]["estimated_hours"], WAIT_S)

    def _list_issues(self, node, page, limit=100):
        return json.loads(self._request(node, f"/issues.json?limit={limit}&page={page}"))["issues"]

    def _request(self, node, path, document=None):
        login = base64.b64encode(b"admin:admin").decode()
        options = {"method": "POST", "body": json.dumps(document)} if document else {}
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        status, text = self.cluster.fetch(node, "redmine.test", path, headers=headers, **options)
        if status not in {200, 201}:
            raise RuntimeError(f"{node.name}: {path}: status {status}: {text[:500]}")
        return text


class MicroblogProject(StackProject):
    """The example, with MySQL, OpenSearch and a published port."""

    source = ROOT / "examples/microblog"
    failure = "no such module"

    def prepare(self, cluster):
        """Build the example's Dockerfile outside the lab, which has no package registry."""
        self.cluster = cluster
        self._browsers = {}
        servers = ("mysql:9", "opensearchproject/opensearch:3")
        archive = self.directory.with_name("images.tar")
        with running_engine(busybox=False) as engine:
            make_images(engine, "python:3.14-alpine", *servers)
            engine.sampan("build", "-t", "microblog-base", self.directory, timeout=1200)
            engine.sampan("save", "-o", archive, "microblog-base", *servers, timeout=1200)
        self.run("load", "-i", str(archive))
        archive.unlink()
        self.write("Dockerfile", "FROM microblog-base\nCOPY microblog.py ./\n")

    def write_release(self, release):
        code = f"app.add_url_rule('/release', 'release', lambda: '{release}')\n"
        if release == "broken":
            code = "import sys\nassert 'gunicorn' not in sys.modules, 'no such module'\n"
        self.write("microblog.py", (self.source / "microblog.py").read_text() + code)

    def read_release(self, node):
        with self.cluster.as_visitor():
            return Browser(8000, host=node.address).get("/release")

    def set_up(self, node):
        fields = {"username": "ann", "email": "a@example.com", "password": "pw", "password2": "pw"}
        with self.cluster.as_visitor():
            Browser(8000, host=node.address).submit("/auth/register", **fields)

    def add_note(self, node, name):
        with self.cluster.as_visitor():
            assert name in self._sign_in(node).submit("/index", post=f"note {name}")

    def list_notes(self, node, page):
        with self.cluster.as_visitor():
            return re.findall(r"note (\w+)", self._sign_in(node).get(f"/explore?page={page}"))

    def check_other_services(self, node):
        """Find the first post. The search index has no volume, so it must be rebuilt."""
        for server in self.cluster.nodes:
            for container in self.cluster.swarm.containers(server, "app_web"):
                server.sampan("exec", container, "venv/bin/flask", "reindex")
        with self.cluster.as_visitor():
            assert "note before" in self._sign_in(node).get("/search?q=before")

    def _sign_in(self, node):
        if node not in self._browsers:
            self._browsers[node] = Browser(8000, host=node.address)
            self._browsers[node].submit("/auth/login", username="ann", password="pw")
        return self._browsers[node]


def list_all_notes(project, node):
    notes = set()
    for page in count(1):
        if not (names := project.list_notes(node, page)):
            break
        notes.update(names)
    return notes


@pytest.mark.parametrize("application", [RedmineProject, MicroblogProject])
def test_an_application_moves_to_three_servers(application, tmp_path):
    with open_entry_lab(size=3, managers=3) as cluster:
        first = cluster.nodes[0]
        cluster.dns_addresses = [first.address]
        project = application(first, shutil.copytree(application.source, tmp_path / "app"))
        project.prepare(cluster)
        project.write_release("one")
        project.run("compose", "up", "-d", "--build")
        until(lambda: project.read_release(first) == "one", WAIT_S)
        project.set_up(first)
        project.add_note(first, "before")

        cluster.dns_addresses = [node.address for node in cluster.nodes]
        project.deploy("--yes")
        for node in cluster.nodes:
            until(lambda node=node: project.read_release(node) == "one", WAIT_S)
        assert "is up to date" in project.deploy()

        entries = cycle(cluster.nodes)
        with writing(lambda name: project.add_note(next(entries), name), 1) as acknowledged:
            project.write_release("two")
            project.deploy()
            assert project.read_release(first) == "two"
            project.write_release("broken")
            assert project.failure in project.deploy(status=1)
            assert project.read_release(first) == "two"
            project.run("stack", "rollback", "--to", "1", project.name)
            assert project.read_release(first) == "one"
        assert list_all_notes(project, first) == {"before", *acknowledged}
        assert project.list_releases()[0]["IsActive"]
        project.check_other_services(first)
