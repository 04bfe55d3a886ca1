import io
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest
import trustme

from sampan.client.api import Client
from sampan.client.errors import BadHost, ConnectFailed, DaemonUnreachable, UpgradeRefused
from sampan.client.exchange import Response, quote
from sampan.client.transport import EngineAddress, TlsFiles, dial


@pytest.mark.parametrize(
    ("text", "path", "host", "port"),
    [
        ("unix:///run/x.sock", "/run/x.sock", "", 0),
        ("tcp://1.2.3.4:99", "", "1.2.3.4", 99),
        ("tcp://[::1]:99/prefix", "", "::1", 99),
        ("somewhere", "", "somewhere", 2375),
        ("tcp://somewhere", "", "somewhere", 2375),
    ],
)
def test_endpoints(text, path, host, port):
    endpoint = EngineAddress(text)
    assert (endpoint.path, endpoint.host, endpoint.port) == (path, host, port)


@pytest.mark.parametrize("text", ["ftp://x", "tcp://x:port"])
def test_unusable_hosts_are_refused(text):
    with pytest.raises(BadHost):
        EngineAddress(text)


def test_a_missing_listener_is_reported(tmp_path):
    with pytest.raises(DaemonUnreachable, match=f"unix://{tmp_path}/no.sock"):
        dial(EngineAddress(f"unix://{tmp_path}/no.sock"))


class Canned(io.BytesIO):
    """A stream that hands out its bytes one at a time, as slow networks do."""

    def recv(self, size):
        return self.read(1)


@pytest.mark.parametrize(
    ("method", "rest", "body"),
    [
        ("GET", b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2;x\r\nde\r\n0\r\n\r\n", b"abcde"),
        ("GET", b"\r\nabc", b"abc"),  # without a length it ends with the connection
        ("HEAD", b"Content-Length: 9\r\n\r\n", b""),
    ],
)
def test_a_body_is_put_together_and_its_stream_closed(method, rest, body):
    stream = Canned(b"HTTP/1.1 200 OK\r\n" + rest)
    assert (Response(stream, method).read(), stream.closed) == (body, True)


def test_a_truncated_body_is_an_error():
    response = Response(Canned(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc"), "GET")
    with pytest.raises(ConnectFailed, match="unexpected EOF"):
        response.read()


def test_paths_and_queries_are_percent_encoded():
    assert quote("a b/ü", "/") == "a%20b/%C3%BC"


@pytest.fixture
def serve(tmp_path):
    """Answer one request on loopback; return its client, and what comes after the request."""

    def answer(reply, context):
        with listener.accept()[0] as plain:
            connection = context.wrap_socket(plain, server_side=True) if context else plain
            with connection:
                data = b""
                while b"\r\n\r\n" not in data:
                    data += connection.recv(65536)
                connection.sendall(reply)
                rest = b"".join(iter(lambda: connection.recv(65536), b""))
                connection.sendall(b"late")
                return rest

    def begin(reply, issuer=None, trusted=None):
        context = files = None
        if issuer:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            issuer.issue_cert("127.0.0.1").configure_cert(context)
            (trusted or issuer).cert_pem.write_to_path(tmp_path / "ca")
            files = TlsFiles(str(tmp_path / "ca"), "", "", verify=True)
        address = EngineAddress(f"tcp://127.0.0.1:{listener.getsockname()[1]}", tls=files)
        return Client(address), threads.submit(answer, reply, context)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        yield begin


@pytest.mark.parametrize("tls", [False, True])
def test_hijacked_streams_keep_early_bytes_and_read_on_after_the_half_close(serve, tls):
    client, seen = serve(b"HTTP/1.1 101 UPGRADED\r\n\r\nearly", tls and trustme.CA())
    hijacked = client.hijack("/exec/1/start", body={"Tty": False})
    received = hijacked.early
    while len(received) < 5:
        received += hijacked.stream.recv(100)
    hijacked.stream.sendall(b"input")
    hijacked.stream.shutdown_write()
    received += b"".join(iter(lambda: hijacked.stream.recv(100), b""))
    hijacked.stream.close()
    assert (received, seen.result()) == (b"earlylate", b"input")


def test_an_engine_that_does_not_upgrade_is_refused(serve):
    client, _ = serve(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    with pytest.raises(UpgradeRefused, match="received 200"):
        client.hijack("/exec/1/start")


def test_tls_refuses_an_untrusted_certificate(serve):
    client, seen = serve(b"", trustme.CA(), trusted=trustme.CA())
    with pytest.raises(ConnectFailed, match="certificate verify failed"):
        client.get("/info")
    assert isinstance(seen.exception(), OSError)
