"""SBOMs by a program of the user's."""

import json

import pytest

STATEMENT = {"predicateType": "https://spdx.dev/Document", "predicate": {"name": "by hand"}}
GENERATOR = r"""FROM busybox
COPY statement /
RUN printf '%s\n' '#!/bin/sh -e' \
    'test "$BUILDKIT_SCAN_DEPTH" = 3' \
    'grep -q scanned $BUILDKIT_SCAN_SOURCE/f' \
    'if touch $BUILDKIT_SCAN_SOURCE/g 2>/dev/null; then exit 1; fi' \
    'echo looking' \
    'cp /statement $BUILDKIT_SCAN_DESTINATION/${NAME:-sbom.spdx.json}' > /scan && chmod +x /scan
CMD ["/scan"]
"""


@pytest.fixture
def scan(built, buildkit):
    """scan(statement, more, *options) builds a generator, then something for it to look at."""

    def run(statement, more, *options, **how):
        files = {"statement": json.dumps(statement), "f": "scanned\n"}
        built(GENERATOR + more, "-t", "t-scanner", files=files)
        attest = "--attest=type=sbom,generator=t-scanner,DEPTH=3"
        return buildkit("FROM scratch\nCOPY f /\n", attest, *options, **how)

    return run


def test_an_sbom_generator_reads_and_describes_the_result(scan, context):
    scan(STATEMENT, "", "-o", "out")
    told = json.loads((context / "out/sbom.spdx.json").read_text())
    assert told["predicate"] == {"name": "by hand"}
    assert [subject["name"] for subject in told["subject"]] == ["f"]
    scan(STATEMENT, "", "-o", "type=oci,dest=image.tar")
    assert b'"name":"by hand"' in (context / "image.tar").read_bytes()


@pytest.mark.parametrize(
    ("statement", "more", "why"),
    [
        ({**STATEMENT, "predicateType": "other"}, "", "is of type 'other'"),
        (STATEMENT, "ENV NAME=provenance.json\n", "doesn't end with .spdx.json"),
        (STATEMENT, "CMD true\n", "it wrote no scan"),
        (STATEMENT, "CMD exit 4\n", "exit code: 4"),
    ],
)
def test_an_invalid_generator_fails_the_build(scan, statement, more, why):
    done = scan(statement, more, check=False)
    assert done.returncode == 1
    assert why in done.stderr
