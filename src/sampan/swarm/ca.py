"""The swarm's CA: issues and parses node certificates, without file I/O.

A certificate's CN is the node id, OU the role (`swarm-manager`, `swarm-worker`) and O the cluster
id. Keys are ECDSA P-256. A node uses its certificate as both server and client, and managers also
use it for the store. Validity starts an hour early to allow for clock skew. Renewal happens at a
random point between 50% and 80% of the lifetime, so that nodes do not all renew at once.
"""

import base64
import random
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from msgspec import Struct

from sampan.errors import InvalidArgument

ROOT_LIFETIME = timedelta(days=20 * 365)
CLOCK_SKEW = timedelta(hours=1)
MIN_LIFETIME = timedelta(hours=1)  # Docker refuses less
DEFAULT_LIFETIME = timedelta(days=90)
BASIC_CONSTRAINTS_OID = "2.5.29.19"
ROLE_UNITS = {"manager": "swarm-manager", "worker": "swarm-worker"}


class InvalidCsr(InvalidArgument):
    """The certificate signing request (CSR) is invalid."""


class NodeSubject(Struct, frozen=True):
    """The node, role and cluster that a certificate names."""

    node_id: str
    role: str
    cluster_id: str


class KeyPair(Struct, frozen=True):
    """A certificate and its key as PEM. A node's `certificate` may be followed by intermediates."""

    certificate: bytes
    key: bytes


def generate_key() -> bytes:
    """Return a new private key as PKCS#8 PEM."""
    return _encode_key(ec.generate_private_key(ec.SECP256R1()))


def generate_root(now: datetime | None = None) -> KeyPair:
    """Return a new self-signed root."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "swarm-ca")])
    return _self_sign(ec.generate_private_key(ec.SECP256R1()), name, now)


def resign_with_subject(root: KeyPair, cross: bytes) -> KeyPair:
    """Self-sign the root again with the exact subject bytes of `cross`.

    Go compares subjects as bytes, and a name has several possible encodings.
    """
    name = x509.load_pem_x509_certificate(cross).subject
    return _self_sign(_load_key(root.key), name, None)


def has_same_subject(root: bytes, cross: bytes) -> bool:
    """Return whether both certificates have the same subject, byte for byte."""
    root_name, other = (x509.load_pem_x509_certificate(pem).subject for pem in (root, cross))
    return root_name.public_bytes() == other.public_bytes()


def _self_sign(key: ec.EllipticCurvePrivateKey, name: x509.Name, now: datetime | None) -> KeyPair:
    """Create a self-signed root CA certificate, and return it with the key, both as PEM.

    It is valid for `ROOT_LIFETIME` from `CLOCK_SKEW` before `now`, and allows one intermediate CA.
    """
    not_before = (now or datetime.now(UTC)) - CLOCK_SKEW
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_before + ROOT_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=1), critical=True)
        .add_extension(_make_usage(signs_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return KeyPair(certificate.public_bytes(serialization.Encoding.PEM), _encode_key(key))


def parse_root(certificate: str, key: str) -> KeyPair:
    """Return a user's root after checking that the key belongs to it. Raises InvalidArgument."""
    try:
        root = x509.load_pem_x509_certificate(certificate.encode())
        private = _load_key(key.encode())
    except (ValueError, TypeError) as error:
        raise InvalidArgument("could not parse the signing CA's certificate and key") from error
    if root.public_key() != private.public_key():
        raise InvalidArgument("the signing CA's key doesn't belong to its certificate")
    return KeyPair(certificate.encode(), _encode_key(private))


def cross_sign(root: KeyPair, other_certificate: bytes) -> bytes:
    """Sign another root as an intermediate, so that trusting `root` covers its certificates.

    The resulting PEM certificate is valid only while both roots are.
    """
    issuer = x509.load_pem_x509_certificate(root.certificate)
    other = x509.load_pem_x509_certificate(other_certificate)
    builder = (
        x509.CertificateBuilder()
        .subject_name(other.subject)
        .issuer_name(issuer.subject)
        .public_key(other.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(max(other.not_valid_before_utc, issuer.not_valid_before_utc))
        .not_valid_after(min(other.not_valid_after_utc, issuer.not_valid_after_utc))
    )
    for extension in other.extensions:
        if not isinstance(extension.value, x509.AuthorityKeyIdentifier):
            builder = builder.add_extension(extension.value, critical=extension.critical)
    # All roots share one subject, so without this extension the result would look self-signed.
    builder = builder.add_extension(_make_authority_id(issuer), critical=False)
    signed = builder.sign(_load_key(root.key), hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def read_csr_key(csr: bytes) -> bytes:
    """Return the public key of a certificate request as DER. Raises InvalidCsr."""
    try:
        public = x509.load_pem_x509_csr(csr).public_key()
    except ValueError as error:
        raise InvalidCsr("invalid certificate request") from error
    return public.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def make_csr(key: bytes) -> bytes:
    """Return a PEM certificate request without names: the CA chooses them."""
    private = _load_key(key)
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return builder.sign(private, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def sign(
    root: KeyPair,
    csr: bytes,
    identity: NodeSubject,
    *,
    lifetime: timedelta = DEFAULT_LIFETIME,
    addresses: tuple[str, ...] = (),
    now: datetime | None = None,
    backdated: bool = False,
) -> bytes:
    """Issue a node's PEM certificate. Raises InvalidCsr for an invalid or non-EC CSR.

    `lifetime` is raised to at least an hour, but the certificate never outlives its root. A
    `backdated` certificate is valid from the root's start, so it remains valid after a fast clock
    is corrected.
    """
    try:
        request = x509.load_pem_x509_csr(csr)
        if not request.is_signature_valid:
            raise InvalidCsr("the certificate request isn't signed by its key")
    except ValueError as error:
        raise InvalidCsr("invalid certificate request") from error
    issuer = x509.load_pem_x509_certificate(root.certificate)
    subject = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, identity.cluster_id),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, ROLE_UNITS[identity.role]),
            x509.NameAttribute(NameOID.COMMON_NAME, identity.node_id),
        ]
    )
    not_before = (now or datetime.now(UTC)) - CLOCK_SKEW
    not_after = min(
        not_before + CLOCK_SKEW + max(lifetime, MIN_LIFETIME), issuer.not_valid_after_utc
    )
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    public = request.public_key()
    if not isinstance(public, ec.EllipticCurvePublicKey):
        raise InvalidCsr("the certificate request has no elliptic curve key")
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.subject)
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(not_before, issuer.not_valid_before_utc) if backdated else not_before)
        .not_valid_after(not_after)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_make_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(_make_sans(identity, addresses), critical=False)
        .add_extension(_make_authority_id(issuer), critical=False)  # tells roots of one name apart
    )
    signed = builder.sign(_load_key(root.key), hashes.SHA256())
    return signed.public_bytes(serialization.Encoding.PEM)


def read_identity(certificate: bytes) -> NodeSubject:
    """Return a certificate's node identity without verifying it. Raises InvalidArgument."""
    subject = x509.load_pem_x509_certificate(certificate).subject
    roles = {unit: role for role, unit in ROLE_UNITS.items()}
    try:
        return NodeSubject(
            node_id=_read_attribute(subject, NameOID.COMMON_NAME),
            role=roles[_read_attribute(subject, NameOID.ORGANIZATIONAL_UNIT_NAME)],
            cluster_id=_read_attribute(subject, NameOID.ORGANIZATION_NAME),
        )
    except (KeyError, IndexError) as error:
        raise InvalidArgument("not the certificate of a member of a swarm") from error


def is_issued_for(certificate: bytes, csr: bytes, identity: NodeSubject, root: bytes) -> bool:
    """Return whether the certificate has the requested key and identity and is signed by `root`.

    Malformed input returns False.
    """
    try:
        parsed = x509.load_pem_x509_certificate(certificate)
        return (
            read_identity(certificate) == identity
            and parsed.public_key() == x509.load_pem_x509_csr(csr).public_key()
            and is_signed_by(certificate, root)
        )
    except (ValueError, InvalidArgument):
        return False


def make_root_csr(root: KeyPair) -> tuple[bytes, str, bytes]:
    """Return the CSR, common name and basic constraints (DER) for cross-signing the root.

    The root must have an elliptic curve key; other key types raise InvalidArgument.
    """
    certificate = x509.load_pem_x509_certificate(root.certificate)
    key = _load_key(root.key)
    builder = x509.CertificateSigningRequestBuilder().subject_name(certificate.subject)
    constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value
    builder = builder.add_extension(constraints, critical=True)
    request = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return (
        request,
        _read_attribute(certificate.subject, NameOID.COMMON_NAME),
        constraints.public_bytes(),
    )


def is_ca_with_same_key(certificate: bytes, other: bytes) -> bool:
    """Return whether the certificate is a CA's and has the key of `other`; False if malformed."""
    try:
        parsed = x509.load_pem_x509_certificate(certificate)
        constraints = parsed.extensions.get_extension_for_class(x509.BasicConstraints)
    except (ValueError, x509.ExtensionNotFound):
        return False
    expected_key = x509.load_pem_x509_certificate(other).public_key()
    return constraints.value.ca and parsed.public_key() == expected_key


def normalize(certificate: str) -> str:
    """Return the first certificate of a PEM text in canonical form. Raises InvalidArgument."""
    try:
        parsed = x509.load_pem_x509_certificate(certificate.encode())
    except ValueError as error:
        raise InvalidArgument("could not parse the CA certificate") from error
    return parsed.public_bytes(serialization.Encoding.PEM).decode()


def is_signed_by(certificate: bytes, root_certificate: bytes) -> bool:
    """Return whether the first root in `root_certificate` signed the certificate directly."""
    parsed = x509.load_pem_x509_certificate(certificate)
    root = x509.load_pem_x509_certificate(root_certificate)
    try:
        parsed.verify_directly_issued_by(root)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def choose_renewal_time(certificate: bytes, rng: random.Random, issued_s: int = 0) -> datetime:
    """Return a random time between 50% and 80% of the certificate's lifetime.

    The lifetime counts from `issued_s` (Unix time) or from the start of validity plus `CLOCK_SKEW`,
    whichever is later.
    """
    parsed = x509.load_pem_x509_certificate(certificate)
    not_before = max(
        parsed.not_valid_before_utc + CLOCK_SKEW, datetime.fromtimestamp(issued_s, UTC)
    )
    lifetime = parsed.not_valid_after_utc - not_before
    return not_before + lifetime * rng.uniform(0.5, 0.8)


def read_expiry(certificate: bytes) -> datetime:
    return x509.load_pem_x509_certificate(certificate).not_valid_after_utc


def describe_root(root_certificate: bytes) -> tuple[str, str]:
    """Return subject and public key as the API's TLSInfo has them: base64 of their DER."""
    root = x509.load_pem_x509_certificate(root_certificate)
    public = root.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return (
        base64.b64encode(root.subject.public_bytes()).decode(),
        base64.b64encode(public).decode(),
    )


def _make_sans(identity: NodeSubject, addresses: tuple[str, ...]) -> x509.SubjectAlternativeName:
    """Build the SANs: node id, role, localhost, 127.0.0.1 and `addresses`."""
    names: list[x509.GeneralName] = [
        x509.DNSName(identity.node_id),
        x509.DNSName(ROLE_UNITS[identity.role]),
        x509.DNSName("localhost"),
    ]
    for address in ("127.0.0.1", *addresses):
        try:
            names.append(x509.IPAddress(ip_address(address)))
        except ValueError:
            names.append(x509.DNSName(address))
    return x509.SubjectAlternativeName(names)


def _make_authority_id(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Return the issuer's subject key identifier as an authority ID, or derive one from its key."""
    try:
        extension = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    except x509.ExtensionNotFound:
        public = issuer.public_key()
        assert isinstance(public, ec.EllipticCurvePublicKey)
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(public)
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)


def _make_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """Return the key usage: digital signatures, and optionally certificate and CRL signing."""
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _read_attribute(name: x509.Name, kind: x509.ObjectIdentifier) -> str:
    return str(name.get_attributes_for_oid(kind)[0].value)


def _load_key(key: bytes) -> ec.EllipticCurvePrivateKey:
    """Load a PEM key. Raises ValueError if malformed, and InvalidArgument for a non-EC key."""
    private_key = serialization.load_pem_private_key(key, None)
    if not isinstance(private_key, ec.EllipticCurvePrivateKey):
        raise InvalidArgument("only elliptic curve keys are used")
    return private_key


def _encode_key(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
