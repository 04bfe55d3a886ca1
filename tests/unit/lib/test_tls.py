"""A CA as Docker's manual makes it, with Python's newer, stricter default."""

import os
import ssl
import subprocess

import pytest

from sampan.lib.tls import import_aiohttp_without_cas, make_client_context


@pytest.fixture
def files(tmp_path):
    """ca.pem lacks the key usage that stricter checks want."""
    new = "openssl req -x509 -newkey ed25519 -nodes"
    script = f"""{new} -subj /CN=ca -keyout ca.key -out ca.pem
        {new} -subj /CN=server -addext subjectAltName=IP:127.0.0.1 -CA ca.pem -CAkey ca.key \\
            -keyout /dev/stdout | cat > server.pem"""
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    return tmp_path


def shake_hands(client, server):
    """In memory. Raises ssl.SSLError."""
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    ends = [
        client.wrap_bio(to_client, to_server, server_hostname="127.0.0.1"),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    while ends:
        for end in list(ends):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            ends.remove(end)


def test_a_ca_without_key_usage_is_accepted_regardless_of_python_defaults(files, monkeypatch):
    plain = ssl.create_default_context

    def strict(*words, **named):
        context = plain(*words, **named)
        context.verify_flags |= ssl.VERIFY_X509_STRICT  # as Python 3.13 has it
        return context

    server = plain(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(files / "server.pem")
    monkeypatch.setattr(ssl, "create_default_context", strict)
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate verify failed"):
        shake_hands(strict(cafile=files / "ca.pem"), server)
    shake_hands(make_client_context(files / "ca.pem"), server)
    with pytest.raises(ssl.SSLCertVerificationError):  # certificates are still checked
        shake_hands(make_client_context(), server)


@pytest.mark.parametrize("configured", [None, "/etc/company-cas.pem"])
def test_importing_aiohttp_restores_the_configured_ca_bundle(monkeypatch, configured):
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if configured:
        monkeypatch.setenv("SSL_CERT_FILE", configured)
    import_aiohttp_without_cas()
    assert os.environ.get("SSL_CERT_FILE") == configured
