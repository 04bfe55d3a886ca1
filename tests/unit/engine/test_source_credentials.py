"""Which credentials a git server gets: those of the build, never those of the daemon's user."""

import asyncio
import base64
import http.server
import os
import subprocess
import threading

import pytest

from sampan.builder.git_url import parse_git_url
from sampan.builder.secrets import ClientSecrets
from sampan.engine.builds.credentials import find_git_authorization, find_http_authorization
from sampan.engine.builds.git import CloneFailed, GitClones, SshAgentMissing
from sampan.lib.concurrency.workers import Workers
from support.programs import program


class Secrets:
    def __init__(self, **values):
        self._values = values

    async def get(self, id):  # noqa: A002
        value = self._values.get(id)
        return None if value is None else value.encode()


def basic(pair):
    return f"Basic {base64.b64encode(pair.encode()).decode()}"


class Guarded(http.server.SimpleHTTPRequestHandler):
    """Files for whoever brings `wanted`; all that was brought is kept."""

    def do_GET(self):
        brought = self.headers.get("Authorization", "")
        self.server.brought.add(brought)
        if brought.lower() == self.server.wanted.lower():
            super().do_GET()
            return
        self.send_response(401)
        self.send_header("WWW-Authenticate", 'Basic realm="x"')
        self.end_headers()

    def log_message(self, *_):
        """Quiet."""


@pytest.fixture
def server(tmp_path):
    root = tmp_path / "served"
    (root / "work").mkdir(parents=True)
    (root / "work" / "f").write_text("here\n")
    who = ("-c", "user.name=t", "-c", "user.email=t@localhost")
    for words in (
        ("-C", "work", "init", "-q"),
        ("-C", "work", "add", "f"),
        ("-C", "work", *who, "commit", "-qm", "m"),
        ("clone", "-q", "--bare", "work", "x.git"),
        ("-C", "x.git", "update-server-info"),
    ):
        environment = {"PATH": os.environ["PATH"], "HOME": str(root)}
        subprocess.run([program("git"), *words], cwd=root, env=environment, check=True)
    server = http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), lambda *args: Guarded(*args, directory=str(root))
    )
    server.brought = set()
    server.host = f"127.0.0.1:{server.server_port}"
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    yield server
    server.shutdown()
    server.server_close()


def clone(tmp_path, address, lent=None, **options):
    scratch = tmp_path / "a scratch"
    scratch.mkdir(exist_ok=True)
    clones = GitClones(scratch, Workers(), lent or ClientSecrets())
    return asyncio.run(clones.clone(parse_git_url(address), **options))


def test_credentials_of_the_daemon_user_are_never_sent(tmp_path, server, monkeypatch):
    home = tmp_path / "home"
    home.mkdir()
    (home / ".netrc").write_text("default login root password word\n")
    (home / ".git-credentials").write_text(f"http://root:word@{server.host}\n")
    (home / ".gitconfig").write_text("[credential]\n\thelper = store\n")
    monkeypatch.setenv("HOME", str(home))
    server.wanted = basic("root:word")
    with pytest.raises(CloneFailed):
        clone(tmp_path, f"http://{server.host}/x.git")
    assert server.brought == {""}


def test_a_password_in_the_address_is_used_and_not_kept(tmp_path, server):
    server.wanted = basic("ann:sec ret")
    cloned = clone(tmp_path, f"http://ann:sec%20ret@{server.host}/x.git", keep_git_dir=True)
    assert (cloned / "f").read_text() == "here\n"
    kept = [path for path in (cloned / ".git").rglob("*") if path.is_file()]
    assert kept
    assert not [path for path in kept if b"sec%20ret" in path.read_bytes()]


def test_a_password_in_the_address_is_in_no_message(tmp_path, server):
    server.wanted = "another"
    with pytest.raises(CloneFailed, match="failed to fetch remote") as caught:
        clone(tmp_path, f"http://ann:secret@{server.host}/x.git")
    assert "secret" not in caught.value.message


@pytest.mark.parametrize(
    ("secrets", "header"),
    [
        ({"GIT_AUTH_TOKEN": "t"}, basic("x-access-token:t")),
        ({"GIT_AUTH_HEADER": 'Bearer "t\\'}, 'Bearer "t\\'),
        ({"GIT_AUTH_TOKEN": "ann:secret", "GIT_AUTH_HEADER": "basic"}, basic("ann:secret")),
    ],
)
def test_secrets_authenticate_to_a_private_repository(tmp_path, server, secrets, header):
    server.wanted = header
    cloned = clone(tmp_path, f"http://{server.host}/x.git", ClientSecrets(Secrets(**secrets)))
    assert (cloned / "f").read_text() == "here\n"


def test_the_secret_of_a_host_comes_first():
    secrets = Secrets(
        **{"GIT_AUTH_TOKEN": "all", "GIT_AUTH_TOKEN.h:8": "own", "GIT_AUTH_HEADER.g": "Bearer g"}
    )

    def find(remote):
        return asyncio.run(find_git_authorization(secrets, remote))

    assert find("https://u@h:8/x.git").lower() == basic("x-access-token:own").lower()
    assert find("https://g/x.git") == "Bearer g"
    assert find("https://other/x.git").lower() == basic("x-access-token:all").lower()
    assert find("ssh://git@h:8/x.git") == ""


async def test_secrets_of_web_servers():
    secrets = Secrets(HTTP_AUTH_TOKEN_h="t", HTTP_AUTH_HEADER_g="Basic x")
    assert await find_http_authorization(secrets, "https://h:8/f") == "Bearer t"
    assert await find_http_authorization(secrets, "http://g/f") == "Basic x"
    assert await find_http_authorization(secrets, "http://other/f") == ""


def test_ssh_needs_an_agent_of_the_client(tmp_path):
    with pytest.raises(SshAgentMissing, match='no SSH key "default" forwarded from the client'):
        clone(tmp_path, "git@127.0.0.1:x/y.git")
