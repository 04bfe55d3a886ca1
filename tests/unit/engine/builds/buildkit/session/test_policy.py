"""A client's policy about sources: what is asked, and what comes of the answers."""

import asyncio

import pytest

from sampan.builder.git_url import GitUrl
from sampan.engine.builds.buildkit.session.policy import PolicyRequestUnsupported, SessionPolicy
from sampan.engine.builds.source_policy import SourceDenied, SourceImageMetadata
from sampan.oci.reference import parse_reference
from sampan.wire.buildkit import policy
from sampan.wire.buildkit.common import SourceOp
from sampan.wire.buildkit.policy import (
    CHECK,
    PolicyAction,
    PolicyDecision,
    PolicyReply,
    SourceMetaRequest,
)
from sampan.wire.buildkit.protobuf import decode
from unit.engine.builds.buildkit.fakes import Client

ALLOW = PolicyReply(PolicyDecision(PolicyAction.ALLOW))
APP = parse_reference("registry.test/app:1")


async def learn_image():
    return SourceImageMetadata("sha256:abc", b"{}")


async def learn_text():
    return "0123"


def check_image(client):
    return asyncio.run(SessionPolicy(client.get).check_image(APP, None, learn_image))


def read_source(client, number):
    return decode(policy.PolicyRequest, client.asked[number]).Source


def test_an_allowed_source_is_used_unchanged():
    client = Client(CHECK, ALLOW)
    assert check_image(client) == APP
    assert read_source(client, 0).Source.identifier == "docker-image://registry.test/app:1"
    assert read_source(client, 0).Image is None


def test_a_policy_gets_the_metadata_that_it_requests():
    client = Client(
        CHECK, PolicyReply(request=SourceMetaRequest(Image=policy.ImageMetaRequest())), ALLOW
    )
    check_image(client)
    assert read_source(client, 1).Image.Digest == "sha256:abc"


def test_a_policy_may_pin_an_image():
    pinned = f"registry.test/app:1@sha256:{'a' * 64}"
    decision = PolicyDecision(PolicyAction.CONVERT, update=SourceOp(f"docker-image://{pinned}"))
    assert str(check_image(Client(CHECK, PolicyReply(decision)))) == pinned


def test_a_refusal_has_its_reasons():
    reply = PolicyReply(PolicyDecision(PolicyAction.DENY, [policy.DenyMessage("not ours")]))
    with pytest.raises(SourceDenied, match=r"app:1\" not allowed by policy: action DENY: not ours"):
        check_image(Client(CHECK, reply))
    with pytest.raises(SourceDenied):
        check_image(Client(CHECK, PolicyReply()))


def test_repositories_and_files_are_named_as_buildkit_names_them():
    client = Client(
        CHECK, PolicyReply(request=SourceMetaRequest(Git=policy.GitMetaRequest())), ALLOW
    )
    url = GitUrl("https://git.test/app.git", ref="main", subdir="web")
    asyncio.run(SessionPolicy(client.get).check_repository(url, learn_text))
    source = read_source(client, 1)
    assert source.Source.identifier == "git://git.test/app.git#main:web"
    assert source.Source.attrs == {"git.fullurl": "https://git.test/app.git"}
    assert source.Git.Checksum == "0123"
    client = Client(
        CHECK, PolicyReply(request=SourceMetaRequest(HTTP=policy.HttpMetaRequest())), ALLOW
    )
    asyncio.run(SessionPolicy(client.get).check_file("http://web.test/x", learn_text))
    assert read_source(client, 1).HTTP.Checksum == "0123"


@pytest.mark.parametrize(
    "wish",
    [
        SourceMetaRequest(Image=policy.ImageMetaRequest(AttestationChain=True)),
        SourceMetaRequest(Image=policy.ImageMetaRequest()),
    ],
    ids=["signatures", "without end"],
)
def test_a_request_for_unavailable_metadata_fails_the_build(wish):
    with pytest.raises(PolicyRequestUnsupported, match=r"registry\.test/app:1"):
        check_image(Client(CHECK, PolicyReply(request=wish)))
