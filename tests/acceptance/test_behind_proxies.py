"""The main job in a company: every request goes through Squid to an nginx that compresses all.

The engine, the hub and the client are the `sampan` beside the Python that runs this test.
"""

import hashlib
import json
import shutil

import pytest
import trustme

from acceptance.browser import await_site, sign_in
from acceptance.client import Client
from acceptance.public import copy_root
from integration.harness import ROOT, Engine
from integration.hub.hubs import Hub
from support.ports import find_free_port
from support.web_servers import COMPRESS_ALL, Nginx, Squid, proxy_to
from unit.hub.running import PASSWORD

NOTICE = b"This site is for trying things out.\n" * 100
# The example's own services would make the test twice as long: the site also runs on SQLite.
COMPOSE = (
    "services: {{web: {{build: ., image: ann/microblog, ports: ['127.0.0.1:{port}:5000']}}}}\n"
)


@pytest.fixture
def front(tmp_path):
    """A hub with the base images, and files below /files, at https://hub.test:PORT."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    (tmp_path / "files").mkdir()
    (tmp_path / "files/notice.txt").write_bytes(NOTICE)
    hub = Hub(tmp_path / "hub", "--trusted-proxy", "127.0.0.1/32")
    copy_root(hub.root)
    site = f"location /files/ {{ root {tmp_path}; }} location / {{ {proxy_to(hub.address)} }}"
    with hub, Nginx(tmp_path, site, http=COMPRESS_ALL, tls=authority, names=["hub.test"]) as nginx:
        hub.add_user("ann")
        yield nginx


@pytest.fixture
def squid():
    with Squid(["hub.test"], login="ann:secret") as proxy:
        yield proxy


@pytest.fixture
def user(front, squid, tmp_path, monkeypatch):
    settings = {"default-registry": f"hub.test:{front.port}", "https-proxy": squid.url}
    (tmp_path / "daemon.json").write_text(json.dumps(settings))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    engine = Engine("--config-file", str(tmp_path / "daemon.json"))
    engine.may_fork = False
    with engine.running(busybox=False):
        yield Client("sampan", engine.host, engine.home / "user")


def test_the_main_workflow_works_behind_nginx_and_squid(user, front, tmp_path):
    def list_manifest_methods():
        return [method for method, target, *_ in front.read_requests() if "/manifests/" in target]

    assert "Login Succeeded" in user.run("docker login -u ann --password-stdin", stdin=PASSWORD)
    assert "Downloaded newer image" in user.run("docker pull python:3.14-alpine")
    before = list_manifest_methods()
    assert "Image is up to date" in user.run("docker pull python:3.14-alpine")
    assert list_manifest_methods() == [*before, "HEAD"]

    source = shutil.copytree(ROOT / "examples/microblog", tmp_path / "microblog")
    add = f"--checksum=sha256:{hashlib.sha256(NOTICE).hexdigest()} --chmod=644"
    with (source / "Dockerfile").open("a") as recipe:
        recipe.write(f"ADD {add} https://hub.test:{front.port}/files/notice.txt /\n")
    user.run("docker build --pull -t ann/microblog .", folder=source)
    assert list_manifest_methods() == [*before, "HEAD", "HEAD"]
    assert "latest: digest: sha256:" in user.run("docker push ann/microblog")
    user.run("docker rmi ann/microblog")

    port = find_free_port()
    (source / "compose.yaml").write_text(COMPOSE.format(port=port))
    user.run("docker-compose up -d --pull always --no-build", folder=source)
    await_site(port, lambda: user.run("docker-compose logs", folder=source))
    sign_in(port, "bob", register=True)
    assert user.run("docker exec microblog-web-1 cat /notice.txt") == NOTICE.decode()
    user.run("docker-compose down -t 0", folder=source)

    packed = " ".join(target for _, target, _, how in front.read_requests() if how == "gzip")
    assert all(part in packed for part in ("/token", "/manifests/", "/files/notice.txt"))
