"""Certificates: who is believed, and what is said of those who aren't."""

import socket
import ssl
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import trustme

from sampan.errors import InvalidArgument
from sampan.lib.web.proxies import Proxies
from sampan.oci.reference import parse_reference
from sampan.registry import transport
from sampan.registry.client import PULL_ACTIONS
from sampan.registry.failures import Unreachable
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.settings import RegistrySettings
from sampan.registry.transport import PinningResolver
from unit.registry.registry_double import always, in_turn

AUTHORITY = trustme.CA()
NETWORKS = ("10.0.0.0/8", "127.0.0.0/8")
NAME = "reg.example"  # found at 127.0.0.1, but not a name of loopback


@pytest.fixture(autouse=True)
def name_on_loopback(monkeypatch):
    real = socket.getaddrinfo

    def find(host, *arguments, **options):
        return real("127.0.0.1" if host == NAME else host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", find)
    monkeypatch.setattr(transport, "LOOPBACK_NETWORKS", ())  # as if it were elsewhere


def issue(days=1):
    end = datetime.now(UTC) + timedelta(days=days)
    return AUTHORITY.issue_cert(NAME, "127.0.0.1", not_before=end - timedelta(9), not_after=end)


@pytest.fixture
def serve(start_double):
    """Return the port of a registry: with TLS if it gets a certificate, `mutual` if asked."""

    async def start(certificate=None, *, mutual=False):
        tls = certificate and ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        if tls:
            certificate.configure_cert(tls)
            AUTHORITY.configure_trust(tls)
            tls.verify_mode = ssl.CERT_REQUIRED if mutual else ssl.CERT_NONE
        return (await start_double(always(), tls)).port

    return start


@pytest.fixture
def find(make_registries, tmp_path):
    """Return the endpoint at which a new client with these settings finds the registry."""

    async def run(port, host=NAME, **settings):
        registries = make_registries(RegistrySettings(certs_dir=tmp_path, **settings))
        reference = parse_reference(f"{host}:{port}/x")
        return (
            await registries.open_repository(reference, ANONYMOUS, actions=PULL_ACTIONS)
        ).endpoint

    return run


def trust(tmp_path, port):
    (folder := tmp_path / f"{NAME}:{port}").mkdir()
    AUTHORITY.cert_pem.write_to_path(folder / "ca.crt")
    return folder


@pytest.mark.parametrize(
    ("days", "text"), [(1, "signed by unknown authority"), (-1, "has expired or is not yet valid")]
)
async def test_a_bad_certificate_is_refused_with_the_docker_message(
    tmp_path, serve, find, days, text
):
    port = await serve(issue(days))
    if days < 0:
        trust(tmp_path, port)
    with pytest.raises(Unreachable) as caught:
        await find(port)
    said = f"tls: failed to verify certificate: x509: certificate {text}"
    assert caught.value.message == f'Get "https://{NAME}:{port}/v2/": {said}'


async def test_certs_d_is_honoured_and_reloaded(tmp_path, serve, make_registries):
    port = await serve(issue(), mutual=True)
    client = issue()
    registries = make_registries(RegistrySettings(certs_dir=tmp_path))

    def ask():
        registries._discovery_cache.clear()
        return registries.open_repository(
            parse_reference(f"{NAME}:{port}/x"), ANONYMOUS, actions=PULL_ACTIONS
        )

    with pytest.raises(Unreachable, match="unknown authority"):
        await ask()
    folder = trust(tmp_path, port)
    with pytest.raises(Unreachable, match=r"(?i)certificate required|EOF|reset"):
        await ask()
    client.cert_chain_pems[0].write_to_path(folder / "client.cert")
    with pytest.raises(InvalidArgument, match=r"^missing key client.key for client cert"):
        await ask()
    client.private_key_pem.write_to_path(folder / "client.key")
    assert (await ask()).endpoint.base == f"https://{NAME}:{port}"
    (folder / "client.cert").unlink()
    with pytest.raises(InvalidArgument, match=r"^missing client certificate client.cert"):
        await ask()


async def test_a_registry_ca_applies_only_to_its_token_server_and_storage(
    tmp_path, start_double, make_registries
):
    """As with a company's GitLab, whose registry is on another port than its pages."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    issue().configure_cert(tls)
    other = await start_double(always(text='{"token": "t"}'), tls)
    ask = {"WWW-Authenticate": f'Bearer realm="https://{NAME}:{other.port}/token"'}
    moved = {"Location": f"https://{NAME}:{other.port}/blob"}
    answers = in_turn({"status": 401, "headers": ask}, {"status": 307, "headers": moved})
    trust(tmp_path, port := (await start_double(answers, tls)).port)
    registries = make_registries(RegistrySettings(certs_dir=tmp_path))
    open_at = partial(registries.open_repository, credentials=ANONYMOUS, actions=PULL_ACTIONS)
    async with (await open_at(parse_reference(f"{NAME}:{port}/x"))).request("GET", "blobs/x"):
        assert [path[:5] for _, path, _ in other.requests] == ["/toke", "/blob"]
    with pytest.raises(Unreachable, match="unknown authority"):
        await open_at(parse_reference(f"{NAME}:{other.port}/x"))


async def test_plain_http_only_where_configured(serve, find):
    port = await serve()
    for insecure in ((NAME,), (f"{NAME}:{port}",), NETWORKS):
        assert (await find(port, insecure=insecure)).base == f"http://{NAME}:{port}"
    assert (await find(port, "localhost")).insecure
    proxies = Proxies(http=f"http://127.0.0.1:{await serve()}")  # which looks the name up itself
    for settings in ({}, {"insecure": NETWORKS[:1]}, {"insecure": NETWORKS, "proxies": proxies}):
        with pytest.raises(Unreachable, match="server gave HTTP response to HTTPS client"):
            await find(port, **settings)


async def test_an_insecure_registry_may_have_any_certificate(serve, find):
    port = await serve(issue())
    for host, insecure in ((NAME, (NAME,)), (NAME, NETWORKS), ("127.0.0.1", ())):
        assert (await find(port, host, insecure=insecure)).base == f"https://{host}:{port}"


async def test_a_hostname_that_moves_out_of_the_insecure_networks_is_not_followed():
    addresses = ["10.1.2.3"]

    class Names:
        async def resolve(self, host, port=0, family=0):
            return [{"hostname": host, "host": address, "port": port} for address in addresses]

    resolver = PinningResolver()
    resolver._inner = Names()
    assert not await resolver.try_pin(NAME, ["192.168.0.0/16"])
    assert await resolver.try_pin(NAME, ["10.0.0.0/8"])
    addresses.append("198.51.100.1")
    assert [address["host"] for address in await resolver.resolve(NAME)] == ["10.1.2.3"]
    assert len(await resolver.resolve("other.example")) == 2
    del addresses[0]
    with pytest.raises(OSError, match="is no longer in a network"):
        await resolver.resolve(NAME)


def test_cas_created_as_in_the_docker_docs_are_trusted():
    """Python 3.13 would want a key usage in them."""
    context = transport._build_tls_context(RegistrySettings(), NAME, [])
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT
