"""Every HTTP client of ours through real nginx, Caddy and Squid (fronts.py)."""

import ipaddress
import json
import os
import socket
import subprocess
from contextlib import ExitStack, closing
from functools import cache

import pytest

from integration.harness import SAMPAN
from integration.registry.fronts import AUTHORITY, KINDS, open_front
from integration.registry.registry_parts import pulled, pushed, texts
from sampan.engine.auto_updates.releases import ReleaseFetcher
from sampan.engine.builds.remote import UrlDownloader
from sampan.engine.images.remote.search import ImageSearch
from sampan.engine.images.remote.url_archive import RemoteArchives
from sampan.errors import SampanError
from sampan.hub.automation.addresses import AddressGuard
from sampan.hub.automation.outgoing import WebhookSender
from sampan.hub.sso import oidc
from sampan.lib.concurrency.workers import Workers
from sampan.lib.tls import make_client_context
from sampan.lib.web.proxies import read_proxies
from sampan.logs.destinations import HttpDestination
from sampan.oci.reference import parse_reference
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.login import RegistryLogins
from sampan.registry.settings import RegistrySettings
from sampan.swarm.membership.external_ca import ExternalSigner
from support.tarballs import make_tar
from support.web_servers import Nginx, Squid, proxy_to
from unit.hub.replication.test_copies import copy, get_digest
from unit.hub.running import PASSWORD, RunningRegistry, digest_of
from unit.hub.servers import WebServer
from unit.hub.whole import WholeHub
from unit.logs.receivers import Pipeline

pytestmark = pytest.mark.anyio

ROOT = AUTHORITY.cert_pem.bytes().decode()
ANSWER = json.dumps({"success": True, "result": {"certificate": ROOT}, "results": []}).encode()
ARCHIVE = make_tar({"file": b"text\n" * 1000})
EVERYWHERE = pytest.mark.parametrize("front", KINDS, indirect=True)
WITHOUT_PROXY = pytest.mark.parametrize("front", KINDS[:-1], indirect=True)


class Site(WebServer):
    """Answers JSON that fits all clients, with `status`; keeps what is posted."""

    def __init__(self):
        self.status = 200
        self.posted = []

    def answer(self, request):
        self.posted += [request.body] * bool(request.body)
        body = ARCHIVE if request.path.endswith(".tar") else ANSWER
        request.reply(self.status, body, Content_Type="application/json")


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    trusted = ("127.0.0.1/32",)
    with WholeHub(
        tmp_path_factory.mktemp("hub"), "ann", admin="captain", trusted_proxies=trusted
    ) as hub:
        yield hub


@pytest.fixture(scope="module")
def site():
    with Site() as site:
        yield site


@pytest.fixture(scope="module")
def fronts(hub, site, tmp_path_factory):
    with ExitStack() as stack:
        folder = tmp_path_factory.mktemp("fronts")
        yield cache(
            lambda kind: stack.enter_context(open_front(kind, folder, hub.address, site.address))
        )


@pytest.fixture
def front(request, fronts, site, monkeypatch):
    front = fronts(request.param)
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
    for name, value in front.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr("sampan.registry.failures.INITIAL_BACKOFF_S", 0.001)
    site.status = 200
    site.posted = []
    return front


@pytest.fixture
def connect(make_engine):
    """Make an engine with the proxies of the environment."""
    return lambda name, **more: make_engine(
        name, settings=RegistrySettings(proxies=read_proxies(os.environ), **more)
    )


def log_in(front, password=PASSWORD):
    return Credentials("ann", password, server_address=front.host)


@pytest.mark.parametrize("front", [*KINDS, "busy"], indirect=True)
async def test_an_engine_pushes_and_another_pulls(front, connect):
    first = connect("first")
    second = connect("second")
    name = f"{front.host}/ann/p{front.server.port}"
    assert await RegistryLogins(registries=first.registries).login(log_in(front)) is not None
    image = await first.add(f"{name}:1", {"file": os.urandom(300_000), "text": b"a" * 300_000})
    assert "Pushed" in texts(await pushed(first, name, "1", log_in(front)))
    assert "Pull complete" in texts(await pulled(second, name))
    assert second.images.resolve(f"{name}:1").id == image.id
    assert "up to date" in texts(await pulled(second, name, "1"))[-1]
    releases = ReleaseFetcher(second.registries)
    reference = parse_reference(f"{name}:1")
    assert await releases.fetch_tags(reference, ANONYMOUS) == ["1"]
    assert (
        await releases.fetch_digest(reference, ANONYMOUS)
        == second.images.find_named(reference).root_digest
    )
    if front.kind == "busy":
        statuses = {status for *_, status, _ in front.server.read_requests()}
        assert statuses >= {"408", "429", "500", "502", "522"}


@EVERYWHERE
async def test_errors_preserve_the_registry_message(front, connect, hub):
    engine = connect("engine")
    hub.push("ann/known", "1", who="ann")
    with pytest.raises(SampanError, match="ann/known:2 not found: manifest unknown"):
        await pulled(engine, f"{front.host}/ann/known:2")
    with pytest.raises(SampanError, match="incorrect username or password"):
        await RegistryLogins(registries=engine.registries).login(log_in(front, "wrong"))


@EVERYWHERE
async def test_search_import_and_add_get_the_true_bytes(front, connect, tmp_path):
    engine = connect("engine")
    url = f"https://{front.host}/root.tar"
    searcher = ImageSearch(registries=engine.registries)
    assert await searcher.search(f"{front.host}/x", credentials=ANONYMOUS) == []
    assert (await UrlDownloader(tmp_path, Workers()).download(url)).path.read_bytes() == ARCHIVE
    async with RemoteArchives().open(url) as archive:
        assert b"".join([chunk async for chunk in archive.chunks]) == ARCHIVE


@EVERYWHERE
def test_a_hub_mirrors_and_replicates(front, hub, tmp_path):
    layer = b"layer" * 1000
    name = f"ann/m{front.server.port}"
    image, _ = hub.push(name, "1", who="ann", layer=layer)
    with WholeHub(tmp_path, admin="captain", mirrors=(f"far=https://{front.host}",)) as ours:
        path = f"/v2/mirror/far/{name}"
        assert digest_of(ours.get(f"{path}/manifests/1").body) == image
        assert ours.get(f"{path}/blobs/{digest_of(layer)}").body == layer
        assert ours.get(f"{path}/tags/list").json["tags"] == ["1"]
        assert copy(ours, f"{front.host}/{name}", "captain/here").problem == ""
        back = f"{front.host}/captain/back{front.server.port}"
        assert copy(ours, "captain/here", back, name="back", password=PASSWORD).problem == ""
    assert get_digest(hub, back.partition("/")[2], "1") == image


@pytest.mark.parametrize("front", ["company"], indirect=True)
def test_imagetools_copies_to_another_registry(front, hub, tmp_path):
    image, layer = hub.push("ann/tools", "1", who="ann", layer=b"tools" * 1000)
    with RunningRegistry(tmp_path / "other") as other:
        words = ("create", "--prefer-index=false", "-t", f"{other.address}/team/app:1")
        source = f"{front.host}/ann/tools:1"
        client = {"DOCKER_CONFIG": str(tmp_path)}
        subprocess.run(
            [SAMPAN, "buildx", "imagetools", *words, source], env=os.environ | client, check=True
        )
        assert digest_of(other.get("/v2/team/app/manifests/1").body) == image
        assert other.get(f"/v2/team/app/blobs/{layer}").status == 200


@EVERYWHERE
async def test_single_sign_on_reads_its_provider(front):
    response = await oidc._fetch_json(
        make_client_context(), "POST", f"https://{front.host}/x", form={"a": "b"}
    )
    assert response == json.loads(ANSWER)


@WITHOUT_PROXY
async def test_a_webhook_s_answer_and_an_external_ca_are_read(front):
    poster = WebhookSender(AddressGuard([ipaddress.ip_network("127.0.0.1/32")]))
    outcome = await poster.post(f"https://{front.host}/hook", b"{}", {})
    assert outcome.status == 200
    assert outcome.response.startswith('{"success": true')
    url = f"https://{front.host}/api/v1/cfssl/sign"
    assert await ExternalSigner(lambda: None).fetch_root(url) == ROOT


@EVERYWHERE
@pytest.mark.parametrize("driver", ["splunk", "awslogs"])
def test_log_drivers_deliver_and_report_refusals(front, driver, site, tmp_path, monkeypatch):
    monkeypatch.setattr(HttpDestination, "retry_delays_s", (0.02, 0.02))
    monkeypatch.setattr("sampan.logs.sender.TICK_S", 0.01)
    monkeypatch.setattr("sampan.logs.sender.MIN_FREE_BYTES", 0)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    url = f"https://{front.host}"
    site.status = 503
    options = {"splunk_url": url, "splunk_token": "t"}
    if driver == "awslogs":
        options = {"awslogs_endpoint": url, "awslogs_group": "g", "awslogs_region": "r"}
    with closing(Pipeline(tmp_path / "queues", driver, {"every_s": 0.01}, **options)) as running:
        running.write(b"a line\n")
        running.until(lambda: running.reports)
        site.status = 200
        running.finish()
    assert 'status 503: {"success": true' in running.reports[0]
    assert b"a line" in site.posted[-1]


@pytest.mark.parametrize("front", ["company"], indirect=True)
async def test_proxy_errors_are_reported_without_the_proxy_password(front, connect, monkeypatch):
    with pytest.raises(
        SampanError, match=r'"https://other.test/v2/": proxyconnect: 403 Forbidden$'
    ):
        await pulled(connect("denied"), "other.test/app:1")
    monkeypatch.setenv("HTTPS_PROXY", os.environ["HTTPS_PROXY"].replace("pw1", "pw2"))
    with pytest.raises(SampanError, match=r": proxyconnect: 407 Proxy Authentication Required$"):
        await pulled(connect("unknown"), f"{front.host}/app:1")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("HTTPS_PROXY", f"127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(SampanError, match=r"proxyconnect tcp: dial tcp .* connection refused"):
            await pulled(connect("away"), f"{front.host}/app:1")


async def test_plain_http_goes_through_squid_itself(hub, make_engine):
    host = f"plain.test:{hub.port}"
    with Squid(["plain.test"]) as squid:
        proxies = read_proxies({"HTTP_PROXY": squid.url, "HTTPS_PROXY": squid.url})
        settings = RegistrySettings(insecure=(host,), proxies=proxies)
        first, second = (make_engine(name, settings=settings) for name in ("first", "second"))
        for version in (b"one", b"two"):  # Squid must not answer from its cache
            image = await first.add(f"{host}/ann/plain:1", {"file": version * 100_000})
            await pushed(first, f"{host}/ann/plain", "1", Credentials("ann", PASSWORD))
            await pulled(second, f"{host}/ann/plain:1")
            assert second.images.resolve(f"{host}/ann/plain:1").id == image.id


async def test_a_layer_too_large_for_nginx_is_reported(hub, make_engine, tmp_path):
    engine = make_engine()
    with Nginx(
        tmp_path, f"client_max_body_size 1m; location / {{ {proxy_to(hub.address)} }}"
    ) as nginx:
        await engine.add(f"{nginx.address}/ann/large:1", {"file": os.urandom(20 << 20)})
        with pytest.raises(SampanError, match="413 Request Entity Too Large"):
            await pushed(engine, f"{nginx.address}/ann/large", "1", Credentials("ann", PASSWORD))
