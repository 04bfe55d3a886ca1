import base64
import random
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509

from sampan.errors import InvalidArgument
from sampan.swarm import ca
from sampan.swarm.ca import NodeSubject

WHO = NodeSubject("n0de", "manager", "clu5ter")


@pytest.fixture(scope="module")
def root():
    return ca.generate_root()


def member(root, identity=WHO, **options):
    key = ca.generate_key()
    return ca.KeyPair(ca.sign(root, ca.make_csr(key), identity, **options), key)


def test_a_certificate_contains_the_node_identity(root):
    identity = member(root)
    assert ca.read_identity(identity.certificate) == WHO
    assert ca.is_signed_by(identity.certificate, root.certificate)
    assert not ca.is_signed_by(identity.certificate, ca.generate_root().certificate)
    extensions = x509.load_pem_x509_certificate(identity.certificate).extensions
    assert extensions.get_extension_for_class(x509.KeyUsage).value.digital_signature  # for TLS


def test_the_root_certificate_has_no_node_identity(root):
    with pytest.raises(InvalidArgument, match="not the certificate of a member"):
        ca.read_identity(root.certificate)


@pytest.mark.parametrize("text", [b"", b"nonsense", b"-----BEGIN CERTIFICATE REQUEST-----\nAA==\n"])
def test_a_bad_request_is_refused(root, text):
    with pytest.raises(InvalidArgument, match="invalid certificate request"):
        ca.sign(root, text, WHO)


def test_certificate_lifetime_and_renewal(root):
    now = datetime(2030, 1, 1, tzinfo=UTC)
    certificate = member(root, lifetime=timedelta(days=10), now=now).certificate
    assert ca.read_expiry(certificate) == now + timedelta(days=10)
    for seed in range(20):
        moment = ca.choose_renewal_time(certificate, random.Random(seed))
        assert now + timedelta(days=5) <= moment <= now + timedelta(days=8)
    short = member(root, lifetime=timedelta(seconds=1), now=now).certificate
    assert ca.read_expiry(short) == now + timedelta(hours=1)


def test_a_backdated_certificate_is_renewed_by_its_time_of_issue(root):
    now = datetime.now(UTC) + timedelta(days=400)
    identity = member(root, lifetime=timedelta(days=10), now=now, backdated=True).certificate
    moment = ca.choose_renewal_time(identity, random.Random(1), int(now.timestamp()))
    assert timedelta(days=4.9) < moment - now < timedelta(days=8.1)


def test_no_certificate_outlives_the_root_ca(root):
    late = datetime.now(UTC) + ca.ROOT_LIFETIME - timedelta(days=30)
    certificate = member(root, now=late).certificate
    assert ca.read_expiry(certificate) == ca.read_expiry(root.certificate)


def test_root_ca_info_in_the_api(root):
    subject, key = ca.describe_root(root.certificate)
    assert base64.b64decode(subject).endswith(b"swarm-ca")
    assert key.startswith("MFkwEwYHKoZIzj0CAQ")


def test_a_certificate_from_an_external_ca_is_checked_against_the_request():
    root = ca.generate_root()
    other = ca.generate_root()
    key = ca.generate_key()
    csr = ca.make_csr(key)
    identity = ca.NodeSubject("n1", "worker", "c1")
    signed = ca.sign(root, csr, identity)
    assert ca.is_issued_for(signed, csr, identity, root.certificate)
    assert not ca.is_issued_for(signed, csr, identity, other.certificate)
    assert not ca.is_issued_for(signed, ca.make_csr(ca.generate_key()), identity, root.certificate)
    promoted = ca.NodeSubject("n1", "manager", "c1")
    assert not ca.is_issued_for(signed, csr, promoted, root.certificate)
    assert not ca.is_issued_for(b"nothing", csr, identity, root.certificate)
