"""SBOMs by a program of the user's."""

import json

import pytest

STATEMENT = {"predicateType": "https://spdx.dev/Document", "predicate": {"name": "by hand"}}
GENERATOR = r"""FROM busybox
COPY statement /
RUN printf '%s\n' '#!/bin/sh -e' \
    'test "$BUILDKIT_SCAN_DEPTH" = 3' \
    'grep -q scanned $BUILDKIT_SCAN_SOURCE/f' \
    '! touch $BUILDKIT_SCAN_SOURCE/g 2>/dev/null' \
    'echo looking' \
    'cp /statement $BUILDKIT_SCAN_DESTINATION/${NAME:-sbom.spdx.json}' > /scan && chmod +x /scan
CMD ["/scan"]
"""


@pytest.fixture
def generator(built):
    """By name, with a statement in it."""

    def make(name, statement, env=""):
        files = {"statement": json.dumps(statement).encode()}
        built(GENERATOR + env, "-t", name, files=files)
        return name

    return make


def scan(engine, context, name, *options):
    (context / "Dockerfile").write_text("FROM scratch\nCOPY f /\n")
    (context / "f").write_text("scanned\n")
    attest = f"type=sbom,generator={name},DEPTH=3"
    return engine.sampan("build", "--attest", attest, *options, str(context), check=False)


def test_a_generator_sees_the_result_and_tells_of_it(engine, context, generator, tmp_path):
    name = generator("t-scanner", STATEMENT)
    done = scan(engine, context, name, "-o", str(tmp_path / "out"))
    assert done.returncode == 0, done.stderr
    told = json.loads((tmp_path / "out/sbom.spdx.json").read_text())
    assert told["predicate"] == {"name": "by hand"}
    assert [one["name"] for one in told["subject"]] == ["f"]
    done = scan(engine, context, name, "-o", f"type=oci,dest={tmp_path}/image.tar")
    assert done.returncode == 0, done.stderr
    assert b'"name":"by hand"' in (tmp_path / "image.tar").read_bytes()


@pytest.mark.parametrize(
    ("made", "why"),
    [
        (({**STATEMENT, "predicateType": "other"},), "is of type 'other'"),
        ((STATEMENT, "ENV NAME=provenance.json\n"), "doesn't end with .spdx.json"),
        ((STATEMENT, "CMD true\n"), "it wrote no scan"),
        ((STATEMENT, "CMD exit 4\n"), "exit code: 4"),
    ],
)
def test_what_is_no_generator_ends_the_build(engine, context, generator, made, why):
    done = scan(engine, context, generator("t-no-scanner", *made))
    assert done.returncode == 1
    assert why in done.stderr
