"""A small CA that signs over HTTPS as CFSSL does, for swarms whose certificates it makes.

`Signer(folder).serve(host)` runs it on a thread. `url` is what `--external-ca` takes, `root` the
file with its certificate, `issued` the names that it has signed; `refuses` makes it fail.
"""

import datetime as dt
import ipaddress
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

NAMES = {"O": NameOID.ORGANIZATION_NAME, "OU": NameOID.ORGANIZATIONAL_UNIT_NAME}


def _name(common_name, names=()):
    """As Go writes it, which isn't as cryptography does: the bytes differ, the text is the same."""
    parts = [(NAMES[key], name[key]) for name in names for key in NAMES if key in name]
    parts.append((NameOID.COMMON_NAME, common_name))
    plain = _ASN1Type.PrintableString
    return x509.Name([x509.NameAttribute(kind, text, plain) for kind, text in parts])


def _host(text):
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


class Signer:
    def __init__(self, folder):
        self.root = folder / "external.pem"
        self.issued = []
        self.refuses = False
        self._folder = folder
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._subject = _name("a company's CA")
        certificate = self._sign(self._subject, self._key.public_key(), [], is_ca=True)
        self.root.write_bytes(certificate)

    def _sign(self, subject, public, hosts, *, is_ca):
        begin = dt.datetime.now(dt.UTC) - dt.timedelta(hours=1)
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._subject)
            .public_key(public)
            .serial_number(x509.random_serial_number())
            .not_valid_before(begin)
            .not_valid_after(begin + dt.timedelta(days=3650 if is_ca else 30))
            .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
        )
        if not is_ca:
            both = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
            names = x509.SubjectAlternativeName([_host(host) for host in hosts])
            builder = builder.add_extension(x509.ExtendedKeyUsage(both), critical=False)
            builder = builder.add_extension(names, critical=False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    def answer(self, path, asked):
        if self.refuses:
            return {"success": False, "result": None, "errors": [{"code": 1, "message": "closed"}]}
        if path.endswith("/info"):
            return {"success": True, "result": {"certificate": self.root.read_text()}}
        subject = asked["subject"]
        public = x509.load_pem_x509_csr(asked["certificate_request"].encode()).public_key()
        is_ca = asked.get("profile") == "CA"
        name = _name(subject["CN"], subject["names"])
        signed = self._sign(name, public, asked.get("hosts", ()), is_ca=is_ca)
        self.issued.append(subject["CN"])
        return {"success": True, "result": {"certificate": signed.decode()}, "errors": []}

    def serve(self, host):
        """In the network namespace of this thread. Returns what ends it."""
        signer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.reply({"success": False})

            def do_POST(self):
                size = int(self.headers["Content-Length"])
                self.reply(signer.answer(self.path, json.loads(self.rfile.read(size))))

            def reply(self, answer):
                body = json.dumps(answer).encode()
                self.send_response(200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_words):
                """Nothing."""

        key = ec.generate_private_key(ec.SECP256R1())
        certificate = self._sign(_name("signing server"), key.public_key(), [host], is_ca=False)
        pair = self._folder / "server.pem"
        form = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        pair.write_bytes(certificate + key.private_bytes(serialization.Encoding.PEM, *form))
        server = ThreadingHTTPServer((host, 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        self.url = f"https://{host}:{server.server_port}/api/v1/cfssl/sign"
        thread = threading.Thread(target=server.serve_forever, daemon=True)
        thread.start()

        def close():
            server.shutdown()
            server.server_close()
            thread.join()

        return close
