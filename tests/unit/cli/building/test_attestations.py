"""--attest and its shorthands, as the frontend gets them."""

import pytest

from sampan.cli.building.attestations import list_attestations
from sampan.cli.command import Exit
from sampan.cli.commands.images.build import BUILD
from sampan.cli.flags import parse


def wanted(*words):
    return list_attestations(parse(BUILD.flags, list(words))[0])


def test_the_last_one_of_a_type_holds():
    assert wanted("--attest=type=sbom", "--attest=type=provenance,mode=min") == {
        "attest:sbom": "type=sbom",
        "attest:provenance": "type=provenance,mode=min",
    }
    assert wanted("--attest=type=provenance", "--provenance=mode=max") == {
        "attest:provenance": "type=provenance,mode=max"
    }


def test_names_of_generators_options_stay_as_they_are():
    assert wanted("--attest=Type=sbom,generator=x,DEPTH=3") == {
        "attest:sbom": "type=sbom,generator=x,DEPTH=3"
    }


def test_false_takes_one_back():
    assert wanted("--attest=type=sbom", "--sbom=false", "--provenance=true") == {
        "attest:provenance": "type=provenance"
    }


@pytest.mark.parametrize("text", ["mode=max", "type=sbom,disabled=maybe", "sbom"])
def test_what_says_no_type_is_refused(text):
    with pytest.raises(Exit, match="--attest"):
        wanted(f"--attest={text}")
