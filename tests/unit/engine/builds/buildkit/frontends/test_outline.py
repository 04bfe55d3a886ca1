"""`docker build --call=targets` and `--call=outline`."""

import json

import pytest

from sampan.builder.dockerfile.stages import TargetNotFound, parse_dockerfile
from sampan.engine.builds.buildkit.frontends.outline import describe_outline, describe_targets

TEXT = """\
# VERSION of the base
ARG VERSION=1
ARG OTHER=x

# base has the tools
FROM busybox:$VERSION AS base
RUN --mount=type=secret,id=token,required true

FROM scratch AS unused
ARG UNUSED

FROM base
# MODE debug or release
ARG MODE=debug
RUN --mount=type=ssh --mount=type=secret,target=/run/secrets/key true
"""


LINE = {"line": 6, "character": 0}


def outlined(target="", **given):
    found = describe_outline(parse_dockerfile(TEXT), TEXT, given, target)
    return json.loads(found["result.json"]), found["result.txt"].decode()


def test_targets():
    found = describe_targets(parse_dockerfile(TEXT), TEXT)
    targets = json.loads(found["result.json"])["targets"]
    assert targets[0] == {
        "name": "base",
        "description": "has the tools",
        "base": "busybox:$VERSION",
        "location": {"ranges": [{"start": LINE, "end": LINE}]},
    }
    assert [one.get("default", False) for one in targets] == [False, False, True]
    lines = found["result.txt"].decode().splitlines()
    assert lines[1:] == ["base        has the tools", "unused", "(default)"]


def test_the_outline_is_of_what_the_target_needs():
    found, text = outlined(MODE="release")
    args = [(one["name"], one["value"], one["description"]) for one in found["args"]]
    assert args == [("VERSION", "1", "of the base"), ("MODE", "release", "debug or release")]
    secrets = [(one["name"], one.get("required")) for one in found["secrets"]]
    assert secrets == [("token", True), ("key", None)]
    assert [one["name"] for one in found["ssh"]] == ["default"]
    assert "BUILD ARG   VALUE     DESCRIPTION\n" in text


def test_the_outline_of_another_target():
    found, text = outlined("unused")
    assert [one["name"] for one in found["args"]] == ["UNUSED"]
    assert text.startswith("TARGET:   unused\n")
    with pytest.raises(TargetNotFound):
        outlined("none")
