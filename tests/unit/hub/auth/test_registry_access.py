"""Docker's token flow end to end: what each caller's token opens, and what it never does."""

import itertools

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import update

from sampan.hub.accounts import access_tokens, users
from sampan.hub.accounts.permissions import Right, Role, TokenScope, decide
from sampan.hub.accounts.repository_access import filter_visible_paths, read_access_context
from sampan.hub.accounts.schema import access_tokens as table
from sampan.hub.accounts.scopes import Grant
from sampan.hub.accounts.signing import Signer
from sampan.hub.accounts.users import ANONYMOUS, Principal
from unit.hub.whole import Visitor, WholeHub, basic

LAYER = b"a layer that only this repository has"


@pytest.fixture(scope="module")
def port(harbour, alice):
    """alice/secret and yard/secret are private, alice/open is public; bob reads, max pushes."""
    harbour.images = {
        name: harbour.push(name, "v1", who="alice", layer=LAYER + name.encode()) for name in NAMES
    }
    for name in ("alice/secret", "yard/secret"):
        alice.patch(f"/v2/repositories/{name}", is_private=True)
        harbour.share(name, "bob", Role.READ)
    Visitor(harbour, "alice").send("/r/yard/secret/collaborators/teams", team="crew", role="write")
    return harbour


def make_token(port, who, scope=TokenScope.READ):
    return port.write(access_tokens.create, port.account(who).id, label="t", scope=scope)


def paths(port, name):
    manifest, layer = port.images[name]
    return {
        ("GET", f"/v2/{name}/manifests/v1"): "pull",
        ("HEAD", f"/v2/{name}/manifests/{manifest}"): "pull",
        ("GET", f"/v2/{name}/blobs/{layer}"): "pull",
        ("HEAD", f"/v2/{name}/blobs/{layer}"): "pull",
        ("GET", f"/v2/{name}/tags/list"): "pull",
        ("GET", f"/v2/{name}/referrers/{manifest}"): "pull",
        ("POST", f"/v2/{name}/blobs/uploads/"): "push",
        ("DELETE", f"/v2/{name}/manifests/unknown"): "delete",
    }


# who -> what they may in (alice/secret, alice/open, yard/secret)
EVERYTHING = {"pull", "push", "delete"}
MAY = {
    "": (set(), {"pull"}, set()),
    "eve": (set(), {"pull"}, set()),
    "bob": ({"pull"}, {"pull"}, {"pull"}),
    "max": (set(), {"pull"}, {"pull", "push"}),
    "edith": (set(), {"pull"}, EVERYTHING),
    "alice": (EVERYTHING, EVERYTHING, EVERYTHING),
    "root-admin": (EVERYTHING, EVERYTHING, EVERYTHING),
}
NAMES = ("alice/secret", "alice/open", "yard/secret")


@pytest.mark.parametrize("who", MAY)
@pytest.mark.parametrize("position", range(3))
def test_access_matrix_of_all_methods_and_users(port, who, position):
    """Ask with a token of all scopes, with one of pull alone, and with Basic credentials."""
    name = NAMES[position]
    allowed = MAY[who][position]
    wide, narrow = (port.docker(name, who, actions) for actions in ("pull,push,delete", "pull"))
    for request, action in paths(port, name).items():
        assert (wide.call(*request).status != 401) == (action in allowed), request
        assert (narrow.call(*request).status != 401) == (action in allowed & {"pull"}), request
        status = port.call(*request, **({"Authorization": basic(who)} if who else {})).status
        if not who:
            assert status == 401  # the challenge; a public pull begins with a token
        elif action in allowed:
            assert status not in {401, 403}, request
        else:
            assert status == (403 if "pull" in allowed else 404), request


@pytest.mark.parametrize("who", ["", "eve"])
@pytest.mark.parametrize("by_token", [True, False])
def test_a_hidden_repository_is_indistinguishable_from_a_missing_one(port, who, by_token):
    """The same status, headers but for the name, and body."""

    def ask(name, method, tail):
        docker = port.docker(name, who, "pull,push,delete")
        docker.header = docker.header if by_token else who and basic(who)
        answer = docker.call(method, f"/v2/{name}/{tail}")
        del answer.headers["Date"]
        return answer.status, f"{answer.headers}{answer.body}".replace("absent", "secret")

    reads = ("manifests/v1", "tags/list", f"blobs/{port.images['alice/secret'][1]}")
    writes = (("POST", "blobs/uploads/"), ("DELETE", "manifests/v1"))
    for request in (*(("GET", tail) for tail in reads), *writes):
        assert ask("alice/secret", *request) == ask("alice/absent", *request)


def test_a_private_blob_is_not_accessible_through_another_repository(port):
    """Try its digest in a readable repository, and a mount into one's own."""
    _, layer = port.images["alice/secret"]
    assert port.docker("alice/open", "eve").get(f"/v2/alice/open/blobs/{layer}").status == 404
    and_source = "pull,push repository:alice/secret:pull"
    eve = port.docker("eve/mine", "eve", and_source)
    for source in ("&from=alice/secret", ""):
        assert eve.begin(query=f"?mount={layer}{source}").status == 202, "mounted another's blob"
    assert eve.get(f"/v2/eve/mine/blobs/{layer}").status == 404
    alice = port.docker("alice/copy", "alice", and_source)
    assert alice.mount(layer, "alice/copy", "alice/secret").status == 201


def test_the_catalog_shows_what_one_may_see(port):
    secrets = {"alice/secret", "yard/secret"}
    assert port.list_catalog("alice") >= {*secrets, "alice/open"}
    assert not port.list_catalog("eve") & secrets
    assert port.list_catalog("max") & secrets == {"yard/secret"}
    for header in ({}, {"Authorization": port.token("registry:catalog:*")}):
        assert port.get("/v2/_catalog", **header).status == 401
    other = port.token("repository:alice/open:pull", who="alice")
    assert port.get("/v2/_catalog", Authorization=other).status == 401


def test_listings_agree_with_access_decisions(port):
    for who, scope in itertools.product(MAY, [None, *TokenScope]):
        caller = Principal(port.account(who), scope) if who else ANONYMOUS
        facts = {
            path: port.read(read_access_context, caller, *path.split("/"))[1] for path in NAMES
        }
        one_by_one = {path for path in NAMES if decide(facts[path], Right.PULL).allowed}
        assert port.read(filter_visible_paths, caller, list(NAMES)) == one_by_one, (who, scope)


@pytest.mark.parametrize("scope", list(TokenScope))
def test_an_access_token_grants_no_more_than_its_scope(port, scope):
    _, secret = make_token(port, "alice", scope)
    reach = {
        TokenScope.PUBLIC_READ: (set(), {"pull"}),
        TokenScope.READ: ({"pull"}, {"pull"}),
        TokenScope.WRITE: ({"pull", "push"}, {"pull", "push"}),
        TokenScope.ADMIN: (EVERYTHING, EVERYTHING),
    }[scope]
    for name, allowed in zip(("alice/secret", "alice/open"), reach, strict=True):
        docker = port.docker(name, "alice", "pull,push,delete", secret)
        for request, action in paths(port, name).items():
            assert (docker.call(*request).status != 401) == (action in allowed), request
    listed = port.list_catalog("alice", secret)
    assert ("alice/secret" in listed) == (scope is not TokenScope.PUBLIC_READ)


@pytest.mark.parametrize("way", ["switched off", "removed", "expired", "somebody else's name"])
def test_an_invalidated_access_token_grants_nothing(port, way):
    token, secret = make_token(port, "bob")
    if way == "switched off":
        port.write(access_tokens.edit, token.account_id, token.id, is_active=False)
    elif way == "removed":
        port.write(access_tokens.remove, token.account_id, token.id)
    elif way == "expired":
        port.execute(update(table).filter_by(id=token.id).values(expires_ns=1))
    assert port.knock("alice" if way == "somebody else's name" else "bob", secret).status == 401


def test_wrong_credentials_never_become_anonymous(port):
    headers = (basic("alice", "wrong-one"), basic("nobody"), "Basic !!", "Basic YWxpY2U=", "X y")
    for header in headers:
        for path in ("/token", "/v2/", "/v2/alice/open/manifests/v1"):
            assert port.get(path, Authorization=header).status == 401


def test_foreign_and_broken_tokens(port, tmp_path):
    grant = Grant("repository", "alice/secret", ("pull",))
    signer = port.services.signer
    foreign = Signer(Ed25519PrivateKey.generate())
    late = Signer(signer._key, clock=lambda: 1_000_000)
    account = port.read(users.get, "alice")
    good = signer.sign_registry_token("alice", "sampan-hub", [grant])
    head, body, signature = good.split(".")
    tokens = [
        foreign.sign_registry_token("alice", "sampan-hub", [grant]),
        late.sign_registry_token("alice", "sampan-hub", [grant]),
        signer.sign_registry_token("alice", "another-service", [grant]),
        signer.sign_api_token("alice", scope=None, stamp=f"{account.stamp}:"),
        signer.sign_refresh_token("alice", scope=None, stamp=f"{account.stamp}:"),
        jwt.encode({"sub": "alice"}, "k" * 32, algorithm="HS256", headers={"kid": signer.key_id}),
        f"{head}.{body}.",
        f"{head}.{body}.{signature[::-1]}",
        "",
    ]
    path = "/v2/alice/secret/manifests/v1"
    assert port.get(path, Authorization=f"Bearer {good}").status == 200
    mount = f"/v2/eve/mine/blobs/uploads/?mount={port.images['alice/secret'][1]}&from=alice/secret"
    ways = [*paths(port, "alice/secret"), ("GET", "/v2/"), ("GET", "/v2/_catalog"), ("POST", mount)]
    for token in tokens:
        answer = port.get(path, Authorization=f"Bearer {token}")
        assert 'error="invalid_token"' in answer.headers["WWW-Authenticate"]
        for request in ways:
            answer = port.call(*request, Authorization=f"Bearer {token}")
            assert (answer.status, LAYER in answer.body) == (401, False), (request, token)
    for scheme in ("Bearer", "JWT"):  # and a registry's token is none of the API
        assert port.get("/v2/user", Authorization=f"{scheme} {good}").status == 401


def test_the_challenge_names_the_token_server(port):
    answer = port.get("/v2/alice/secret/manifests/v1")
    assert answer.headers["WWW-Authenticate"] == (
        f'Bearer realm="http://127.0.0.1:{port.port}/token",service="sampan-hub",'
        'scope="repository:alice/secret:pull"'
    )


def _post(port, **fields):
    return port.post_form("/token", fields)


def test_oauth_grants(port):
    scope = "repository:alice/secret:pull"
    login = {"username": "alice", "password": "ahoy-ahoy-7", "service": "sampan-hub"}
    first = _post(port, grant_type="password", scope=scope, access_type="offline", **login).json
    again = _post(
        port, grant_type="refresh_token", scope=scope, refresh_token=first["refresh_token"]
    )
    for answer in (first, again.json):
        header = "Bearer " + answer["access_token"]
        assert port.get("/v2/alice/secret/manifests/v1", Authorization=header).status == 200
    assert "refresh_token" not in _post(port, grant_type="password", **login).json
    assert _post(port, grant_type="password", **{**login, "password": "no"}).status == 401
    assert _post(port, grant_type="refresh_token", refresh_token="x.y.z").status == 401
    assert _post(port, grant_type="client_credentials").status == 401
    assert _post(port, **{**login, "service": "else"}).status == 400


def test_a_refresh_token_is_revoked_with_the_password_and_the_access_token(port):
    token, secret = make_token(port, "max")
    common = {"grant_type": "password", "access_type": "offline", "username": "max"}
    by_pat = _post(port, password=secret, **common).json["refresh_token"]
    by_password = _post(port, password="ahoy-ahoy-7", **common).json["refresh_token"]

    def works(refresh):
        return _post(port, grant_type="refresh_token", refresh_token=refresh).status == 200

    assert works(by_pat)
    port.write(access_tokens.edit, token.account_id, token.id, is_active=False)
    assert not works(by_pat)
    assert works(by_password)
    hashed = port.services.passwords.hash("ahoy-ahoy-7")
    port.write(users.set_password, token.account_id, hashed)
    assert not works(by_password)


@pytest.mark.parametrize(
    ("who", "name"), [("eve", "bob/x"), ("max", "yard/x"), ("alice", "ghost/x"), ("alice", "x")]
)
def test_users_cannot_create_repositories_in_other_namespaces(port, who, name):
    answer = port.docker(name, who).begin()
    assert answer.status == 401
    answer = port.post(f"/v2/{name}/blobs/uploads/", Authorization=basic(who))
    assert answer.status == 404


def test_login_is_throttled(port):
    statuses = [port.knock("edith", f"guess-{number}").status for number in range(7)]
    assert statuses[:5] == [401] * 5
    assert 429 in statuses


def test_the_build_engine_is_sent_to_the_address_that_it_reaches(tmp_path):
    settings = {"public_url": "https://hub.example", "builder_registry": "inside:5000"}
    with WholeHub(tmp_path, **settings) as hub:
        for host in ("hub.example", "else:80"):
            assert hub.find_realm(Host=host) == "https://hub.example/token"
        assert hub.find_realm(Host="inside:5000") == "http://inside:5000/token"
