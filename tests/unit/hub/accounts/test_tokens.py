"""Token scopes as asked for, and the tokens themselves: what is refused and why."""

import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from functools import partial

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from sampan.errors import DataLoss
from sampan.hub.accounts.scopes import Grant, make_challenge, parse_scopes
from sampan.hub.accounts.signing import (
    API_TOKEN_TTL_S,
    REGISTRY_TOKEN_TTL_S,
    BadSignedToken,
    Signer,
    load_or_create_key,
)
from unit.hub.running import Clock

GRANT = Grant("repository", "alice/app", ("pull", "push"))
NOW_S = 1_800_000_000
KEY = Ed25519PrivateKey.generate()


@pytest.fixture
def signer():
    return Signer(KEY, clock=Clock(NOW_S))


@pytest.mark.parametrize(
    ("given", "read"),
    [
        (["repository:a/b:pull"], {"a/b": ("pull",)}),
        (["repository:a:push,pull repository:b:pull"], {"a": ("pull", "push"), "b": ("pull",)}),
        (["repository:a/b:pull", "repository:a/b:push"], {"a/b": ("pull", "push")}),
        (["repository:a/b:*"], {"a/b": ("delete", "pull", "push")}),
        (["repository(plugin):a/b:pull"], {"a/b": ("pull",)}),
        (["repository:host:5000/b:pull"], {"host:5000/b": ("pull",)}),
        (["repository:a/b:fly", "repository:a/b", "registry:catalog:pull"], {}),
        (["", "nonsense", "::", "repository::pull", "x:y:pull"], {}),
    ],
)
def test_scopes(given, read):
    assert list(parse_scopes(given)) == [Grant("repository", *entry) for entry in read.items()]


def test_the_catalog_is_a_scope():
    assert list(parse_scopes(["registry:catalog:*"])) == [Grant("registry", "catalog", ("*",))]


def test_scopes_are_bounded():
    assert len(parse_scopes([f"repository:a/b{number}:pull" for number in range(500)])) == 20


def test_challenge():
    assert make_challenge("http://h/token", "h", [GRANT], error="insufficient_scope") == (
        'Bearer realm="http://h/token",service="h",'
        'scope="repository:alice/app:pull,push",error="insufficient_scope"'
    )


def test_a_registry_token_carries_its_grants(signer):
    claims = signer.verify_registry_token(
        signer.sign_registry_token("alice", "hub:5000", [GRANT]), "hub:5000"
    )
    assert claims.subject == "alice"
    assert claims.grants == (GRANT,)


def test_a_token_of_one_kind_is_not_valid_as_another_kind(signer):
    registry = signer.sign_registry_token("alice", "hub:5000", [GRANT])
    api = signer.sign_api_token("alice", scope=None, stamp="s")
    refresh = signer.sign_refresh_token("alice", scope="repo:read", stamp="s")
    assert signer.verify_api_token(api).stamp == "s"
    assert signer.verify_refresh_token(refresh).scope == "repo:read"
    for check, foreign in [
        (signer.verify_api_token, (registry, refresh)),
        (signer.verify_refresh_token, (registry, api)),
        (lambda token: signer.verify_registry_token(token, "hub:5000"), (api, refresh)),
        (lambda token: signer.verify_registry_token(token, "other:5000"), (registry,)),
        (lambda token: signer.verify_registry_token(token, ""), (registry, api, refresh)),
    ]:
        for token in foreign:
            with pytest.raises(BadSignedToken):
                check(token)


def test_token_validity_period(signer):
    token = signer.sign_registry_token("alice", "hub", [GRANT])
    clock = signer._clock
    api = signer.sign_api_token("alice", scope=None, stamp="")
    clock.now_s = NOW_S + REGISTRY_TOKEN_TTL_S - 1
    signer.verify_registry_token(token, "hub")
    for later_s, reason in ((REGISTRY_TOKEN_TTL_S, "expired"), (-3600, "not valid yet")):
        clock.now_s = NOW_S + later_s
        with pytest.raises(BadSignedToken, match=reason):
            signer.verify_registry_token(token, "hub")
    clock.now_s = NOW_S + API_TOKEN_TTL_S
    with pytest.raises(BadSignedToken, match="expired"):
        signer.verify_api_token(api)


def _encode(value):
    data = value if isinstance(value, bytearray) else json.dumps(value).encode()
    return urlsafe_b64encode(data).rstrip(b"=").decode()


def test_forged_and_foreign_tokens(signer):
    good = signer.sign_registry_token("alice", "hub", [GRANT])
    kid = {"kid": signer.key_id}
    claims = jwt.decode(good, options={"verify_signature": False})
    head, body, signature = good.split(".")
    sign = partial(jwt.encode, key=KEY, algorithm="EdDSA", headers=kid)
    public = KEY.public_key().public_bytes_raw().hex()
    wider = {**claims, "access": [{"type": "repository", "name": "bob/x", "actions": ["pull"]}]}
    forgeries = {
        "nothing": "",
        "no token": "a.b.c",
        "two parts": f"{head}.{body}",
        "unsigned": f"{_encode({'alg': 'none', 'typ': 'JWT', **kid})}.{body}.",
        "algorithm none, signature kept": f"{_encode({'alg': 'none', **kid})}.{body}.{signature}",
        "public key as a shared secret": sign(claims, key=public, algorithm="HS256"),
        "another key": sign(claims, key=Ed25519PrivateKey.generate()),
        "another key's id": sign(claims, headers={"kid": "x"}),
        "no key id": sign(claims, headers=None),
        "claims exchanged": f"{head}.{_encode(wider)}.{signature}",
        "another issuer": sign({**claims, "iss": "elsewhere"}),
        "expiry as text": sign({**claims, "exp": "never"}),
        "broken access list": sign({**claims, "access": [{"type": "repository"}]}),
        "access list is no list": sign({**claims, "access": 7}),
    }
    for name in ("exp", "nbf", "aud", "iss", "sub"):
        forgeries[f"no {name}"] = sign({key: claims[key] for key in claims.keys() - {name}})
    for position in (0, 31, 63):
        flipped = bytearray(urlsafe_b64decode(signature + "=="))
        flipped[position] ^= 1
        forgeries[f"a bit of byte {position}"] = f"{head}.{body}.{_encode(flipped)}"
    for what, token in forgeries.items():
        with pytest.raises(BadSignedToken):
            signer.verify_registry_token(token, "hub")
            pytest.fail(f"accepted: {what}")


def test_the_key_is_made_once_and_private(tmp_path):
    path = tmp_path / "token-key.pem"
    first = Signer(load_or_create_key(path))
    assert path.stat().st_mode & 0o777 == 0o600
    second = Signer(load_or_create_key(path))
    assert first.key_id == second.key_id
    token = first.sign_registry_token("alice", "hub", [GRANT])
    second.verify_registry_token(token, "hub")
    with pytest.raises(BadSignedToken):
        Signer(load_or_create_key(tmp_path / "other.pem")).verify_registry_token(token, "hub")


def test_a_damaged_key_is_not_regenerated(tmp_path):
    path = tmp_path / "token-key.pem"
    path.write_text("garbage")
    with pytest.raises(DataLoss):
        load_or_create_key(path)
    assert path.read_text() == "garbage"
