"""Differences between OpenID providers: keys, groups, client authentication."""

import pytest

from sampan.hub.sso.oidc import OidcProvider
from sampan.hub.sso.settings import load_login_settings
from unit.hub.sso.provider import Company, query_of

BACK = "http://127.0.0.1/back"
JANE = {"preferred_username": "jane", "email": "jane@example.org", "groups": ["sailors"]}


@pytest.fixture
def company(tmp_path):
    with Company({"jane": JANE}) as company:
        company.register(BACK)
        company.configure(tmp_path, 'scopes = ["openid", "profile", "email", "groups"]')
        company.settings = load_login_settings(tmp_path / "logins.toml").oidc
        yield company


async def _sign_in(company):
    provider = OidcProvider(company.settings)
    url, journey = await provider.begin_login(BACK)
    return (await provider.finish_login(query_of(company.visit(url))["code"], journey, BACK)).person


@pytest.mark.parametrize("algorithm", ["RS512", "PS256"])
async def test_a_key_without_alg_is_valid_for_the_signing_algorithms_of_the_provider(
    company, algorithm
):
    company.register(BACK, algorithm)

    def leave_out(shape):
        keys = [{k: v for k, v in key.items() if k != "alg"} for key in shape.get("keys", [])]
        return {**shape, "keys": keys} if keys else shape

    company.tamper = leave_out
    assert (await _sign_in(company)).name == "jane"


async def test_encryption_keys_and_unknown_keys_are_skipped(company):
    def add(shape):
        if "keys" not in shape:
            return shape
        (key,) = shape["keys"]
        key = {name: value for name, value in key.items() if name != "use"}
        return {"keys": [{**key, "use": "enc", "alg": "RSA-OAEP"}, {"kty": "AKP"}, key]}

    company.tamper = add
    assert (await _sign_in(company)).name == "jane"


@pytest.mark.parametrize(
    ("sent", "names"),
    [
        (["/Crew/Sailors", "/cooks"], {"/crew/sailors", "sailors", "/cooks", "cooks"}),
        (["mallory/sailors"], {"mallory/sailors"}),
        ("sailors,cooks", {"sailors", "cooks"}),
        ([], frozenset()),
    ],
    ids=["Keycloak", "GitLab", "text", "none"],
)
async def test_groups_have_the_names_that_the_provider_gives_them(company, sent, names):
    company.people = {"jane": {**JANE, "groups": sent}}
    company.register(BACK)
    assert (await _sign_in(company)).groups == names


async def test_groups_that_the_provider_omits_are_unknown_rather_than_empty(company):
    def overflow(shape):  # Entra ID, for people in more than 200 groups
        if "preferred_username" not in shape:
            return shape
        rest = {name: value for name, value in shape.items() if name != "groups"}
        return {**rest, "_claim_names": {"groups": "src1"}}

    company.tamper = overflow
    assert (await _sign_in(company)).groups is None
