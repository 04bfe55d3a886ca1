"""A Compose project becomes an atomic stack with its data, and returns to Compose."""

import http.client
import signal
import subprocess
from contextlib import closing

import pytest

from integration.harness import BUSYBOX, SAMPAN
from integration.hub.sshd import Sshd
from integration.swarm.faults import Swarm, until
from integration.swarm.lab import Lab
from integration.swarm.stack_project import StackProject, writing
from support.programs import program

pytestmark = pytest.mark.timeout(600)

PORT = 8470
COMPOSE_FILE = f"""
x-sampan: {{update: {{order: atomic, monitor: 500ms}}}}
x-server: &server
  init: true
  restart: always
  healthcheck: {{test: [CMD, nc, 127.0.0.1, "80", -e, "true"], interval: 1s, retries: 60}}
services:
  db:
    <<: *server
    image: {BUSYBOX}
    command: httpd -f -h /www
    shm_size: 8m
    volumes: ["data:/data", /anonymous, "./db.cgi:/www/cgi-bin/notes:ro"]
  migrate:
    image: {BUSYBOX}
    command: wget -qO- http://db/cgi-bin/notes?migrated
    depends_on: {{db: {{condition: service_healthy}}}}
  web:
    <<: *server
    build: .
    ports: ["{PORT}:80"]
    secrets: [token]
    volumes: ["./greeting:/greeting:ro", "./empty:/empty:ro"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
jobs:
  report:
    image: {BUSYBOX}
    command: "true"
    triggers: {{schedule: [{{cron: "0 3 29 2 *"}}]}}
secrets: {{token: {{file: token}}}}
volumes: {{data: {{}}}}
"""
DATABASE = """#!/bin/sh
echo
echo $QUERY_STRING | tee -a /anonymous/notes >>/data/notes
cat /data/notes
"""
WEB = """#!/bin/sh
echo
echo $(cat /version /greeting /run/secrets/token /empty)
wget -qO- "http://db/cgi-bin/notes?$QUERY_STRING"
"""
SERVE = "httpd -f -h /www"


class Notes(StackProject):
    def __init__(self, node, directory):
        super().__init__(node, directory)
        self.node = node
        directory.mkdir()
        for name, text in (("db.cgi", DATABASE), ("web.cgi", WEB)):
            self.write(name, text)
            (directory / name).chmod(0o755)
        self.write("compose.yaml", COMPOSE_FILE)
        self.write("empty", "")
        self.write_release(1)

    def write_release(self, version, command=SERVE):
        self.write("version", f"image{version}\n")
        self.write("greeting", f"file{version}\n")
        self.write("token", f"secret{version}\n")
        steps = ["COPY web.cgi /www/cgi-bin/notes", "COPY version /", f"CMD {command}"]
        self.write("Dockerfile", "\n".join([f"FROM {BUSYBOX}", *steps]))

    def request(self, note=""):
        """Store a note; return the versions of image, file and secret, followed by all notes."""
        with closing(http.client.HTTPConnection(self.node.address, PORT, timeout=60)) as connection:
            self.node.call(connection.connect)
            connection.request("GET", f"/cgi-bin/notes?{note}")
            words = connection.getresponse().read().decode().split()
        if (note or "migrated") not in words:
            raise RuntimeError(f"the database did not answer: {words}")
        return words

    def list_compose_containers(self):
        label = "label=com.docker.compose.config-hash"
        return sorted(self.run("ps", "-a", "-f", label, "--format", "{{.ID}} {{.State}}").split())

    def read_anonymous_volume(self):
        volume = Swarm.get(self.node, "/volumes/notes_db_anonymous")
        return self.node.run("cat", f"{volume['Mountpoint']}/notes").stdout.split()


@pytest.fixture(scope="module")
def swarm():
    with Lab(2) as lab:
        yield Swarm.form(lab, managers=1)


@pytest.fixture
def notes(swarm, tmp_path):
    project = Notes(swarm.nodes[0], tmp_path / "notes")
    project.run("compose", "up", "-d", "--build")
    until(lambda: project.request("first"))
    yield project
    project.run("stack", "rm", "--detach=false", "notes")
    project.run("compose", "down", "-v")
    project.run("volume", "rm", "-f", "notes_db_anonymous")
    until(lambda: not any(swarm.containers(node, "notes_web", ended=True) for node in swarm.nodes))


def test_a_project_is_adopted_updated_and_rolled_back(notes):
    containers = notes.list_compose_containers()
    notes.write_release(1, "exit 3")
    assert "project notes was started again" in notes.deploy("--yes", status=1)
    assert notes.list_compose_containers() == containers
    assert "first" in until(notes.request)
    assert "notes.report" in notes.run("job", "ls")
    assert "always" in notes.run("inspect", "-f", "{{.HostConfig.RestartPolicy}}", "notes-db-1")

    notes.write_release(1)
    output = notes.deploy("--yes")
    assert "is at release 1" in output
    assert output.index("Copied") < output.index("Stopping")
    assert notes.run("why", "--format", "{{.Subject}}", "notes/web").strip() == "notes_web"
    assert notes.list_compose_containers() == []
    assert "notes.report" not in notes.run("job", "ls")
    assert "first" in notes.read_anonymous_volume()
    assert "belongs to the stack notes" in notes.run("compose", "up", "-d", status=1)
    member = ("--rm", "-l", "com.docker.compose.project=notes", "-v", "notes_data:/data")
    assert "belongs to the stack notes" in notes.run("run", *member, BUSYBOX, "true", status=125)
    assert "notes_data: on node1" in notes.deploy("--dry-run")
    migrations = until(notes.request).count("migrated")

    notes.write_release(2)
    notes.deploy()
    until(lambda: notes.request()[:3] == ["image2", "file2", "secret2"])
    notes.run("stack", "rollback", "--to", "1", "notes")
    until(lambda: notes.request()[:3] == ["image1", "file1", "secret1"])
    assert until(notes.request).count("migrated") == migrations
    assert [release["Number"] for release in notes.list_releases()] == [3, 2, 1]

    assert "name: notes_db_anonymous" in notes.run("stack", "rm", "--detach=false", "notes")
    notes.run("compose", "up", "-d")
    assert "first" in until(notes.request)


def interrupt_adoption(notes, marker, interrupt):
    with notes.start(*notes.deploy_words, "--yes") as client:
        assert any(marker in line for line in client.stdout)
        interrupt(client)
        client.communicate()


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["client", "daemon"])
def test_an_adoption_ends_without_its_client_and_after_a_crash(notes, victim):
    def kill(client):
        client.kill()
        if victim == "daemon":
            notes.node.restart(signal.SIGKILL)

    containers = notes.list_compose_containers()
    for marker in ("notes-web-1  Stopped", "Service notes_migrate"):
        notes.write_release(1, "exit 3")
        interrupt_adoption(notes, marker, kill)
        until(lambda: "notes.report" in notes.run("job", "ls"), 200)
        assert notes.list_compose_containers() == containers
        assert "first" in until(notes.request)
    notes.write_release(2)
    interrupt_adoption(notes, "Service notes_web", kill)
    until(lambda: not notes.list_compose_containers(), 200)
    assert {"image2", "first"} <= set(until(notes.request))


@pytest.mark.slow
def test_why_and_status_explain_a_failed_deploy(notes):
    notes.deploy("--yes")
    notes.write_release(2, "echo no such module; exit 3")
    notes.write("compose.yaml", COMPOSE_FILE.replace("?migrated", "?migrated-again"))
    notes.deploy(status=1)
    until(lambda: "in change 2, service web" in notes.run("why", "notes/web"))
    assert "no such module" in notes.run("why", "notes/web")
    until(lambda: "between releases 1 and 2" in str(Swarm.get(notes.node, "/sampan/status")))


@pytest.mark.slow
def test_ctrl_c_undoes_an_adoption(notes):
    containers = notes.list_compose_containers()
    interrupt_adoption(notes, "Stopping", lambda client: client.send_signal(signal.SIGINT))
    assert notes.list_compose_containers() == containers
    assert "first" in until(notes.request)


@pytest.mark.slow
def test_rollback_now_ends_a_deploy_that_hangs(notes):
    notes.deploy("--yes")
    until(notes.request)
    notes.write_release(2, "sleep 1000")
    with writing(notes.request), notes.start(*notes.deploy_words) as client:
        assert any("Service notes_web" in line for line in client.stdout)
        assert "Change 2 was ended" in notes.run("stack", "rollback", "--now", "--yes", "notes")
        client.communicate()
    assert client.returncode == 1
    assert notes.request()[0] == "image1"
    notes.node.docker("service", "update", "-d", "--env-add", "A=1", "notes_web")
    assert "modified" in notes.run("stack", "history", "notes")


@pytest.mark.slow
def test_a_stack_is_deployed_over_ssh(notes, tmp_path):
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    options = f"-i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile={tmp_path}/known"
    (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec {program("ssh")} {options} "$@"\n')
    (tmp_path / "ssh").chmod(0o755)
    for name in ("sampan", "docker"):
        (tmp_path / name).symlink_to(SAMPAN)
    path = f"{tmp_path}:/usr/bin:/bin"
    (tmp_path / "laptop").mkdir()
    laptop = Notes(notes.node, tmp_path / "laptop/notes")
    laptop.write_release(2)
    with Sshd(tmp_path / "sshd", SetEnv=f"PATH={path} DOCKER_HOST={notes.node.host}") as sshd:
        sshd.allow(key.with_suffix(".pub").read_text())
        laptop.environment |= {"PATH": path, "DOCKER_HOST": sshd.url(str(notes.node.socket))}
        laptop.deploy("--yes")
    assert {"image2", "file2", "secret2", "first"} <= set(until(notes.request))
    notes.write_release(2)
    assert "is up to date at release 1" in notes.deploy()
