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
    outline = describe_outline(parse_dockerfile(TEXT), TEXT, given, target)
    return json.loads(outline["result.json"]), outline["result.txt"].decode()


def test_targets():
    description = describe_targets(parse_dockerfile(TEXT), TEXT)
    targets = json.loads(description["result.json"])["targets"]
    assert targets[0] == {
        "name": "base",
        "description": "has the tools",
        "base": "busybox:$VERSION",
        "location": {"ranges": [{"start": LINE, "end": LINE}]},
    }
    assert [target.get("default", False) for target in targets] == [False, False, True]
    lines = description["result.txt"].decode().splitlines()
    assert lines[1:] == ["base        has the tools", "unused", "(default)"]


def test_the_outline_covers_only_what_the_target_needs():
    outline, text = outlined(MODE="release")
    args = [
        (argument["name"], argument["value"], argument["description"])
        for argument in outline["args"]
    ]
    assert args == [("VERSION", "1", "of the base"), ("MODE", "release", "debug or release")]
    secrets = [(secret["name"], secret.get("required")) for secret in outline["secrets"]]
    assert secrets == [("token", True), ("key", None)]
    assert [agent["name"] for agent in outline["ssh"]] == ["default"]
    assert "BUILD ARG   VALUE     DESCRIPTION\n" in text


def test_the_outline_of_another_target():
    outline, text = outlined("unused")
    assert [argument["name"] for argument in outline["args"]] == ["UNUSED"]
    assert text.startswith("TARGET:   unused\n")
    with pytest.raises(TargetNotFound):
        outlined("none")
