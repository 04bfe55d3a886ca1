"""What provenance says of a build."""

import json
from types import SimpleNamespace

import pytest

from sampan.engine.builds.buildkit.export.attestations import (
    AttestationInputs,
    make_provenance,
    parse_attestation_options,
)
from sampan.errors import InvalidArgument
from sampan.oci.platform import parse_platform

HEX = "a" * 64


def provenance(**facts):
    build_facts = AttestationInputs(
        filename="Dockerfile", dockerfile_text="", started_ns=1, **facts
    )
    return make_provenance(build_facts, reference="r", digests={})[1]["buildDefinition"]


def test_a_base_may_be_named_by_its_whole_id():
    spec = SimpleNamespace(platform=parse_platform("linux/amd64"))
    base = SimpleNamespace(id=f"sha256:{HEX}", spec=spec)
    [dependency] = provenance(bases={HEX: base})["resolvedDependencies"]
    assert dependency == {
        "uri": f"pkg:docker/{HEX}?platform=linux%2Famd64",
        "digest": {"sha256": HEX},
    }


def test_each_platform_has_bases_of_its_own():
    amd = parse_platform("linux/amd64")
    arm = parse_platform("linux/arm64")
    own = {amd: {"base": "for amd64"}, arm: {"base": "for arm64"}}
    facts = AttestationInputs(
        filename="", dockerfile_text="", started_ns=1, bases=own[arm], bases_by_platform=own
    )
    assert facts.for_platform(amd).bases == {"base": "for amd64"}
    assert facts.for_platform(parse_platform("linux/386")).bases == {"base": "for arm64"}


def test_a_password_in_the_context_url_is_not_exposed():
    told = provenance(bases={}, attributes={"context": "https://ann:pw@host/x.git"})
    assert "pw" not in json.dumps(told)


def test_an_older_provenance_version_has_the_same_data_in_its_own_format():
    text = "mode=max,version=v0.2,filename=own.json,builder-id=https://b,reproducible=true"
    attested = parse_attestation_options({"provenance": text})
    facts = AttestationInputs(
        options=attested, bases={}, filename="D", dockerfile_text="FROM x", started_ns=1
    )
    kind, told = make_provenance(facts, reference="r", digests={})
    assert (kind, attested.filename) == ("https://slsa.dev/provenance/v0.2", "own.json")
    assert (told["builder"], told["materials"]) == ({"id": "https://b"}, [])
    assert told["invocation"]["configSource"] == {"entryPoint": "D"}
    metadata = told["metadata"]
    assert (metadata["buildInvocationID"], metadata["reproducible"]) == ("r", True)
    assert metadata["https://mobyproject.org/buildkit@v1#metadata"]["source"]


@pytest.mark.parametrize("text", ["version=v2", "filename=../x", "mode=all", "reproducible=maybe"])
def test_options_of_provenance_are_checked(text):
    with pytest.raises(InvalidArgument, match="invalid"):
        parse_attestation_options({"provenance": text})
