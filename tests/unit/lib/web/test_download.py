"""A GET of a URL that a user named, and what of the surroundings goes with it."""

import asyncio
import ssl
from contextlib import asynccontextmanager

import aiohttp
import pytest
import trustme

from sampan.lib.web.download import TooManyRedirects, open_url

ENTRY = "login root password word\n"


class Server:
    """Answers all alike and keeps the heads of the requests."""

    def __init__(self):
        self.heads = []
        self.answer = "200 OK\r\nContent-Length: 2\r\n\r\nhi"

    async def _serve(self, reader, writer):
        self.heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(f"HTTP/1.1 {self.answer}".encode())
        await writer.drain()
        writer.close()

    @asynccontextmanager
    async def running(self, context=None):
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=context)
        async with server:
            self.host = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            yield self


async def fetch(url, **options):
    async with open_url(url, aiohttp.ClientTimeout(total=10), **options) as response:
        return response.status, await response.read()


@pytest.fixture(autouse=True)
def surroundings(monkeypatch, tmp_path):
    """An entry of ~/.netrc for loopback and one for everybody; no proxies."""
    (tmp_path / ".netrc").write_text(f"machine 127.0.0.1 {ENTRY}default {ENTRY}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("NETRC", raising=False)
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.lower(), raising=False)
    return monkeypatch


async def test_netrc_passwords_are_never_sent():
    async with Server().running() as server:
        assert await fetch(f"http://{server.host}/x") == (200, b"hi")
    (head,) = server.heads
    assert "authorization" not in head.lower()


async def test_proxies_of_the_environment_are_used_with_their_own_password_only(surroundings):
    async with Server().running() as proxy:
        surroundings.setenv("HTTP_PROXY", f"ann:secret@{proxy.host}")
        assert await fetch("http://files.example/x") == (200, b"hi")
        surroundings.setenv("HTTP_PROXY", proxy.host)
        await fetch("http://files.example/x")
    first, second = proxy.heads
    assert first.startswith("GET http://files.example/x ")
    assert "Proxy-Authorization: Basic YW5uOnNlY3JldA==" in first
    assert "authorization" not in second.lower()


async def test_the_certificate_of_an_https_proxy_is_verified(surroundings, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    async with Server().running(context) as proxy:
        surroundings.setenv("HTTP_PROXY", f"https://{proxy.host}")
        with pytest.raises(aiohttp.ClientConnectorCertificateError):
            await fetch("http://files.example/x")
        surroundings.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert await fetch("http://files.example/x") == (200, b"hi")


@pytest.mark.parametrize(
    ("options", "sent"), [({}, "Basic "), ({"authorization": "Bearer t"}, "Bearer t\r\n")]
)
async def test_url_passwords_and_authorization_are_not_sent_to_other_servers(options, sent):
    async with Server().running() as first, Server().running() as second:
        first.answer = f"302 Found\r\nLocation: http://{second.host}/y\r\n\r\n"
        assert await fetch(f"http://ann:secret@{first.host}/x", **options) == (200, b"hi")
    assert f"Authorization: {sent}" in first.heads[0]
    assert "authorization" not in second.heads[0].lower()


async def test_redirects_are_limited():
    async with Server().running() as server:
        server.answer = "302 Found\r\nLocation: /again\r\n\r\n"
        with pytest.raises(TooManyRedirects):
            await fetch(f"http://{server.host}/x")


async def test_percent_escapes_of_signed_urls_are_preserved():
    async with Server().running() as first, Server().running() as second:
        first.answer = f"302 Found\r\nLocation: http://{second.host}/%7ey?s=a%2Fb%3a\r\n\r\n"
        await fetch(f"http://{first.host}/x?s=%2F")
        await fetch(f"http://{second.host}/ä b")
    targets = [head.split()[1] for head in (*first.heads, *second.heads)]
    assert targets == ["/x?s=%2F", "/%7ey?s=a%2Fb%3a", "/%C3%A4%20b"]
