"""A company's sign-in page on loopback: the OpenID Connect provider pyop behind HTTPS."""

import json
import ssl
import threading
from functools import cache
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import trustme
from Cryptodome.PublicKey import RSA
from jwkest.jwk import RSAKey
from pyop.authz_state import AuthorizationState
from pyop.provider import Provider
from pyop.subject_identifier import HashBasedSubjectIdentifierFactory
from pyop.userinfo import Userinfo

CLIENT, SECRET = "sampan-hub", "s3cret: of the/hub"
AUTHORITY = trustme.CA()
BACK = "/login/company/back"


@cache
def _generate_key(_name: str):
    return RSA.generate(2048)


def _key(name: str, algorithm: str = "RS256") -> RSAKey:
    return RSAKey(key=_generate_key(name), alg=algorithm, kid=name)


class Company:
    """Whoever comes to its page is `person`, a key of `people`. `back`: the hub's address there."""

    def __init__(self, people: dict[str, dict], *, id_token_claims=()) -> None:
        self.people, self.person, self._keys = people, next(iter(people)), 1
        self.id_token_claims = id_token_claims
        self.tamper = lambda answer: answer
        self.is_away = False
        self.refresh_s: int | None = None  # life of refresh tokens; None: there are none
        company = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                company._answer(self, urlsplit(self.path).path, urlsplit(self.path).query)

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"])).decode()
                company._answer(self, self.path, body)

            def log_message(self, *_):
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        AUTHORITY.issue_cert("127.0.0.1").configure_cert(context)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.issuer = f"https://127.0.0.1:{self._server.server_port}"

    def register(self, back: str, algorithm: str = "RS256") -> None:
        described = {
            "issuer": self.issuer,
            "authorization_endpoint": f"{self.issuer}/authorize",
            "token_endpoint": f"{self.issuer}/token",
            "userinfo_endpoint": f"{self.issuer}/userinfo",
            "jwks_uri": f"{self.issuer}/keys",
            "end_session_endpoint": f"{self.issuer}/leave",
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "scopes_supported": ["openid", "profile", "email"],
            "id_token_signing_alg_values_supported": [algorithm],
        }
        client = {
            "client_secret": SECRET,
            "redirect_uris": [back],
            "response_types": ["code"],
            "subject_type": "public",
            "token_endpoint_auth_method": "client_secret_basic",
        }
        self.provider = Provider(
            _key("first", algorithm),
            described,
            AuthorizationState(
                HashBasedSubjectIdentifierFactory("salt"), refresh_token_lifetime=self.refresh_s
            ),
            {CLIENT: client},
            Userinfo(self.people),
            extra_scopes={"groups": ["groups"]},
        )

    def configure(self, root, more: str = "") -> None:
        """Write the logins.toml of a hub in `root`."""
        AUTHORITY.cert_pem.write_to_path(root / "ca.pem")
        (root / "secret").write_text(SECRET + "\n")
        (root / "logins.toml").write_text(
            f'[oidc]\nissuer = "{self.issuer}"\nclient-id = "{CLIENT}"\n'
            f'client-secret-file = "secret"\nca = "{root / "ca.pem"}"\n{more}'
        )

    def rotate(self) -> None:
        """Another key from now on; the old one isn't published any more."""
        self._keys += 1
        self.provider.signing_key = _key(f"key {self._keys}")

    def _answer(self, handler, path: str, text: str) -> None:
        headers = {name: handler.headers[name] for name in handler.headers}
        status, location, shape = 503 if self.is_away else 200, "", {}
        if path == "/.well-known/openid-configuration":
            shape = self.provider.provider_configuration.to_dict()
        elif path == "/keys":
            shape = self.provider.jwks
        elif path == "/authorize":
            asked = self.provider.parse_authentication_request(text)
            assert asked["code_challenge_method"] == "S256"
            answer = self.provider.authorize(asked, self.person)
            status, location = 303, answer.request(asked["redirect_uri"], False)
        elif path == "/token":
            try:
                # as Okta: one way of saying who asks, not two (RFC 6749 2.3)
                assert ("Authorization" in headers) != ("client_id=" in text), "two ways at once"
                extra = {name: self.people[self.person][name] for name in self.id_token_claims}
                shape = self.provider.handle_token_request(text, headers, extra).to_dict()
            except Exception as error:  # noqa: BLE001 - whatever the library finds wrong
                status, shape = 400, {"error": "invalid_grant", "error_description": str(error)}
        elif path == "/userinfo":
            shape = self.provider.handle_userinfo_request(None, headers).to_dict()
        handler.send_response(status)
        if location:
            handler.send_header("Location", location)
        handler.send_header("Content-Type", "application/json")
        body = json.dumps(self.tamper(shape)).encode()
        handler.send_header("Content-Length", str(len(body)))
        handler.end_headers()
        handler.wfile.write(body)

    def visit(self, url: str) -> str:
        """Go to the provider as a browser does, and return the path that it redirects back to."""
        parts = urlsplit(url)
        context = ssl.create_default_context()
        AUTHORITY.configure_trust(context)
        connection = HTTPSConnection(parts.netloc, context=context, timeout=20)
        connection.request("GET", f"{parts.path}?{parts.query}")
        answer = connection.getresponse()
        answer.read()
        connection.close()
        back = urlsplit(answer.headers["Location"])
        return f"{back.path}?{back.query}"

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()


def query_of(url: str) -> dict[str, str]:
    return dict(parse_qsl(urlsplit(url).query))
