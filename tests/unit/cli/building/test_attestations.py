"""--attest and its shorthands, as the frontend gets them."""

import pytest

from sampan.cli.building.attestations import list_attestations
from sampan.cli.command import Exit
from sampan.cli.commands.images.build import BUILD
from sampan.lib.text.flags import parse


def wanted(line):
    return list_attestations(parse(BUILD.flags, line.split())[0])


@pytest.mark.parametrize(
    ("line", "kinds"),
    [
        ("--attest=type=sbom --attest=type=provenance,mode=min", "sbom provenance,mode=min"),
        ("--attest=type=provenance --provenance=mode=max", "provenance,mode=max"),
        ("--attest=Type=sbom,generator=x,DEPTH=3", "sbom,generator=x,DEPTH=3"),
        ("--attest=type=sbom --sbom=false --provenance=true", "provenance"),
    ],
)
def test_the_last_attestation_of_a_type_wins(line, kinds):
    assert wanted(line) == {
        f"attest:{kind.split(',')[0]}": f"type={kind}" for kind in kinds.split()
    }


@pytest.mark.parametrize("text", ["mode=max", "type=sbom,disabled=maybe", "sbom"])
def test_an_attestation_without_a_type_is_refused(text):
    with pytest.raises(Exit, match="--attest"):
        wanted(f"--attest={text}")
