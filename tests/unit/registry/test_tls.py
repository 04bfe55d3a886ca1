"""Certificates: who is believed, and what is said of those who aren't."""

import datetime as dt
import ipaddress
import socket
import ssl
from contextlib import asynccontextmanager

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from sampan.errors import InvalidArgument
from sampan.lib.web.proxies import Proxies
from sampan.oci.reference import parse_reference
from sampan.registry import transport
from sampan.registry.client import PULL, Registries
from sampan.registry.failures import Unreachable
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.settings import RegistrySettings
from sampan.registry.transport import GuardedResolver
from unit.registry.registry_double import RegistryDouble, always

NAME = "reg.example"  # found at 127.0.0.1, but not a name of loopback


@pytest.fixture(autouse=True)
def name_on_loopback(monkeypatch):
    real = socket.getaddrinfo

    def find(host, *arguments, **options):
        return real("127.0.0.1" if host == NAME else host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", find)
    monkeypatch.setattr(transport, "LOOPBACK", ())  # as if it were elsewhere


def make_certificate(folder, name, *, days=1):
    """Self-signed, with its key: NAME.cert and NAME.key in the folder."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    today = dt.datetime.now(dt.UTC)
    alternatives = [x509.DNSName(NAME), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(today - dt.timedelta(days=9))
        .not_valid_after(today + dt.timedelta(days=days))
        .add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
        .sign(key, hashes.SHA256())
    )
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"{name}.cert"
    path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    path.with_suffix(".key").write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return path


async def try_it(settings, port, host=NAME):
    registries = Registries(settings)
    try:
        reference = parse_reference(f"{host}:{port}/x")
        return await registries.repository(reference, ANONYMOUS, actions=PULL)
    finally:
        await registries.close()


@asynccontextmanager
async def serve(certificate=None, clients=None):
    """Over TLS, or in the open without a certificate; `clients`: only theirs are let in."""
    tls = None
    if certificate is not None:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(certificate, certificate.with_suffix(".key"))
        if clients is not None:
            tls.verify_mode = ssl.CERT_REQUIRED
            tls.load_verify_locations(clients)
    async with RegistryDouble(always(), tls) as server:
        yield server.port


@pytest.mark.parametrize(
    ("days", "text"),
    [
        (1, "certificate signed by unknown authority"),
        (-1, "certificate has expired or is not yet valid"),
    ],
)
async def test_an_unknown_certificate_is_refused_in_dockers_words(tmp_path, days, text):
    certificate = make_certificate(tmp_path, "server", days=days)
    certs = tmp_path / "certs.d"
    async with serve(certificate) as port:
        if days < 0:
            folder = certs / f"{NAME}:{port}"
            folder.mkdir(parents=True)
            (folder / "ca.crt").write_bytes(certificate.read_bytes())
        with pytest.raises(Unreachable) as caught:
            await try_it(RegistrySettings(certs_dir=certs), port)
    assert caught.value.message == (
        f'Get "https://{NAME}:{port}/v2/": tls: failed to verify certificate: x509: {text}'
    )


async def test_certs_d_is_honoured_and_read_anew(tmp_path):
    certificate = make_certificate(tmp_path / "server", "server")
    client = make_certificate(tmp_path / "client", "client")
    async with serve(certificate, clients=client) as port:
        folder = tmp_path / "certs.d" / f"{NAME}:{port}"
        registries = Registries(RegistrySettings(certs_dir=tmp_path / "certs.d"))
        reference = parse_reference(f"{NAME}:{port}/x")

        async def ask():
            registries._discovered.clear()
            return await registries.repository(reference, ANONYMOUS, actions=PULL)

        with pytest.raises(Unreachable, match="unknown authority"):
            await ask()
        folder.mkdir(parents=True)
        (folder / "ca.crt").write_bytes(certificate.read_bytes())
        with pytest.raises(Unreachable, match=r"(?i)certificate required|EOF|reset"):
            await ask()
        (folder / "client.cert").write_bytes(client.read_bytes())
        with pytest.raises(InvalidArgument, match=r"^missing key client.key for client cert"):
            await ask()
        (folder / "client.key").write_bytes(client.with_suffix(".key").read_bytes())
        assert (await ask()).endpoint.base == f"https://{NAME}:{port}"
        (folder / "client.cert").unlink()
        with pytest.raises(InvalidArgument, match=r"^missing client certificate client.cert"):
            await ask()
        await registries.close()


async def test_plain_http_only_where_configured(tmp_path):
    async with serve() as port:
        settings = RegistrySettings(certs_dir=tmp_path)
        with pytest.raises(Unreachable, match="server gave HTTP response to HTTPS client"):
            await try_it(settings, port)
        for insecure in (NAME, f"{NAME}:{port}"):
            settings = RegistrySettings(certs_dir=tmp_path, insecure=(insecure,))
            found = await try_it(settings, port)
            assert found.endpoint.base == f"http://{NAME}:{port}"
        assert (await try_it(RegistrySettings(), port, "localhost")).endpoint.insecure


async def test_networks_of_insecure_registries_count_for_names(tmp_path, monkeypatch):
    settings = RegistrySettings(certs_dir=tmp_path, insecure=("10.0.0.0/8", "127.0.0.0/8"))
    async with serve() as port:
        assert (await try_it(settings, port)).endpoint.base == f"http://{NAME}:{port}"
        with pytest.raises(Unreachable, match="HTTP response to HTTPS client"):
            await try_it(RegistrySettings(insecure=("10.0.0.0/8",)), port)
    async with serve(make_certificate(tmp_path, "server")) as port:
        assert (await try_it(settings, port)).endpoint.base == f"https://{NAME}:{port}"


async def test_a_name_is_not_trusted_for_its_address_where_a_proxy_looks_it_up(tmp_path):
    async with serve() as port, serve() as proxy:
        settings = RegistrySettings(
            certs_dir=tmp_path,
            insecure=("127.0.0.0/8",),
            proxies=Proxies(http=f"http://127.0.0.1:{proxy}"),
        )
        with pytest.raises(Unreachable, match="HTTP response to HTTPS client"):
            await try_it(settings, port)


async def test_a_name_that_leaves_those_networks_is_not_followed():
    addresses = ["10.1.2.3"]

    class Names:
        async def resolve(self, host, port=0, family=0):
            return [{"hostname": host, "host": one, "port": port} for one in addresses]

    resolver = GuardedResolver()
    resolver._inner = Names()
    assert not await resolver.trust(NAME, ["192.168.0.0/16"])
    assert await resolver.trust(NAME, ["10.0.0.0/8"])
    addresses.append("198.51.100.1")
    assert [one["host"] for one in await resolver.resolve(NAME)] == ["10.1.2.3"]
    assert len(await resolver.resolve("other.example")) == 2
    del addresses[0]
    with pytest.raises(OSError, match="has left the networks"):
        await resolver.resolve(NAME)


def test_cas_made_by_dockers_recipe_are_believed():
    """Python 3.13 would want a key usage in them."""
    context = transport._context(RegistrySettings(), NAME, [])
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT


async def test_an_insecure_registry_may_have_any_certificate(tmp_path):
    async with serve(make_certificate(tmp_path, "server")) as port:
        settings = RegistrySettings(insecure=(NAME,), certs_dir=tmp_path / "none")
        assert (await try_it(settings, port)).endpoint.base.startswith("https://")
        found = await try_it(RegistrySettings(), port, "127.0.0.1")
        assert found.endpoint.base.startswith("https://")
