"""A CA as Docker's manual makes it, with Python's newer, stricter default."""

import ssl
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from sampan.lib.tls import client_context, skip_roots


def certificate(name, key, *, issuer=None, signer=None, extensions=()):
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    now = datetime.now(UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
    )
    for extension in extensions:
        made = made.add_extension(extension, critical=False)
    return made.sign(signer or key, hashes.SHA256())


@pytest.fixture
def files(tmp_path):
    """ca.pem lacks the key usage and identifiers that stricter checks want."""
    ca_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    basic = x509.BasicConstraints(ca=True, path_length=None)
    ca = certificate("ca", ca_key, extensions=[basic])
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    own = certificate("server", key, issuer=ca, signer=ca_key, extensions=[names])
    pem = serialization.Encoding.PEM
    (tmp_path / "ca.pem").write_bytes(ca.public_bytes(pem))
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (tmp_path / "server.pem").write_bytes(own.public_bytes(pem) + private)
    return tmp_path


def shake_hands(client, server):
    """In memory. Raises ssl.SSLError."""
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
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


def test_a_ca_without_key_usage_will_do_whatever_pythons_default_is(files, monkeypatch):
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
    shake_hands(client_context(files / "ca.pem"), server)


def test_certificates_are_still_checked(files):
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(files / "server.pem")
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(client_context(), server)


def test_contexts_without_roots_are_for_a_while_only(files, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(files / "ca.pem"))

    def count_roots():
        return ssl.create_default_context().cert_store_stats()["x509_ca"]

    before = count_roots()
    assert before
    with skip_roots():
        assert count_roots() == 0
    assert count_roots() == before
