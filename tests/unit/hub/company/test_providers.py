"""Differences between OpenID providers: keys, groups, client authentication."""

import asyncio

import pytest

from sampan.hub.company.oidc import OidcProvider
from sampan.hub.company.people import Person
from sampan.hub.company.settings import Oidc
from unit.hub.company.provider import AUTHORITY, CLIENT, SECRET, Company, query_of

BACK = "http://127.0.0.1/back"
JANE = {"preferred_username": "jane", "email": "jane@example.org", "groups": ["sailors"]}


@pytest.fixture
def company():
    with Company({"jane": JANE}) as found:
        found.register(BACK)
        yield found


@pytest.fixture
def authority(tmp_path):
    AUTHORITY.cert_pem.write_to_path(tmp_path / "ca.pem")
    return str(tmp_path / "ca.pem")


def _sign_in(company, authority):
    async def travel() -> Person:
        given = {"client_id": CLIENT, "client_secret": SECRET, "ca": authority}
        scopes = ("openid", "profile", "email", "groups")
        provider = OidcProvider(Oidc(issuer=company.issuer, scopes=scopes, **given))
        url, journey = await provider.begin(BACK)
        code = query_of(company.visit(url))["code"]
        return (await provider.finish(code, journey, BACK)).person

    return asyncio.run(travel())


@pytest.mark.parametrize("algorithm", ["RS512", "PS256"])
def test_a_key_without_alg_is_good_for_what_the_provider_signs_with(company, authority, algorithm):
    company.register(BACK, algorithm)

    def leave_out(shape):
        keys = [{k: v for k, v in key.items() if k != "alg"} for key in shape.get("keys", [])]
        return {**shape, "keys": keys} if keys else shape

    company.tamper = leave_out
    assert _sign_in(company, authority).name == "jane"


def test_keys_for_encryption_and_unknown_ones_are_passed_over(company, authority):
    def add(shape):
        if "keys" not in shape:
            return shape
        (key,) = shape["keys"]
        key = {name: value for name, value in key.items() if name != "use"}
        return {"keys": [{**key, "use": "enc", "alg": "RSA-OAEP"}, {"kty": "AKP"}, key]}

    company.tamper = add
    assert _sign_in(company, authority).name == "jane"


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
def test_groups_have_the_names_that_the_provider_gives_them(company, authority, sent, names):
    company.people = {"jane": {**JANE, "groups": sent}}
    company.register(BACK)
    assert _sign_in(company, authority).groups == names


def test_groups_that_the_provider_keeps_to_itself_are_unknown_not_none(company, authority):
    def overflow(shape):  # Entra ID, for people in more than 200 groups
        if "preferred_username" not in shape:
            return shape
        rest = {name: value for name, value in shape.items() if name != "groups"}
        return {**rest, "_claim_names": {"groups": "src1"}}

    company.tamper = overflow
    assert _sign_in(company, authority).groups is None
