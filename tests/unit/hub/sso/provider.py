"""A company's sign-in page on loopback: the OpenID Connect provider pyop behind HTTPS."""

import json
from functools import cache
from urllib.parse import parse_qsl, urlsplit

import trustme
from Cryptodome.PublicKey import RSA
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key
from jwkest.jwk import RSAKey
from pyop.authz_state import AuthorizationState
from pyop.provider import Provider
from pyop.subject_identifier import HashBasedSubjectIdentifierFactory
from pyop.userinfo import Userinfo

from unit.hub.servers import WebServer, make_tls

CLIENT = "sampan-hub"
SECRET = "s3cret: of the/hub"
AUTHORITY = trustme.CA()
BACK = "/login/company/back"


@cache
def _generate_key(_name: str):
    made = generate_private_key(65537, 2048).private_numbers()  # far quicker than RSA.generate
    return RSA.construct((made.p * made.q, 65537, made.d, made.p, made.q), consistency_check=False)


def _key(name: str, algorithm: str = "RS256") -> RSAKey:
    return RSAKey(key=_generate_key(name), alg=algorithm, kid=name)


class Company(WebServer):
    """Whoever comes to its page is `person`, a key of `people`. `back`: the hub's address there."""

    def __init__(self, people: dict[str, dict], *, id_token_claims=()) -> None:
        self.people = people
        self.person = next(iter(people))
        self._keys = 1
        self.id_token_claims = id_token_claims
        self.tamper = lambda answer: answer
        self.is_away = False
        self.refresh_s: int | None = None  # life of refresh tokens; None: there are none
        self.tls = make_tls(AUTHORITY, "127.0.0.1")

    @property
    def issuer(self):
        return f"https://{self.address}"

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

    def answer(self, request) -> None:
        path = request.path
        headers = dict(request.headers)
        text = request.body.decode()
        status = 503 if self.is_away else 200
        shape = {}
        if path == "/.well-known/openid-configuration":
            shape = self.provider.provider_configuration.to_dict()
        elif path == "/keys":
            shape = self.provider.jwks
        elif path == "/token":
            try:
                # as Okta: one way of saying who asks, not two (RFC 6749 2.3)
                assert ("Authorization" in headers) != ("client_id=" in text), "two ways at once"
                extra = {name: self.people[self.person][name] for name in self.id_token_claims}
                shape = self.provider.handle_token_request(text, headers, extra).to_dict()
            except Exception as error:  # noqa: BLE001 - whatever the library finds wrong
                status = 400
                shape = {"error": "invalid_grant", "error_description": str(error)}
        elif path == "/userinfo":
            shape = self.provider.handle_userinfo_request(None, headers).to_dict()
        body = json.dumps(self.tamper(shape)).encode()
        request.reply(status, body, Content_Type="application/json")

    def visit(self, url: str) -> str:
        """Go to the provider as a browser does, and return the path that it redirects back to."""
        page, _, query = url.partition("?")
        assert page == f"{self.issuer}/authorize"
        asked = self.provider.parse_authentication_request(query)
        assert asked["code_challenge_method"] == "S256"
        answer = self.provider.authorize(asked, self.person)
        back = urlsplit(answer.request(asked["redirect_uri"], False))
        return f"{back.path}?{back.query}"


def query_of(url: str) -> dict[str, str]:
    return dict(parse_qsl(urlsplit(url).query))
