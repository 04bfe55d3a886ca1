"""The command lines that builds of services become."""

from pathlib import Path

import pytest

from sampan.cli.command import Exit
from sampan.cli.commands.compose.builds.runner import (
    choose_platform,
    list_build_flags,
    make_build_environment,
)
from sampan.cli.commands.compose.transfer import get_image_tag
from sampan.compose.model.attributes import BuildSection, FileReference
from sampan.compose.model.model import ComposeService, FileObject, Project
from sampan.lib.records import replace

INSECURE = "security.insecure"
PROJECT = Project(
    name="p",
    working_dir=Path("/p"),
    environment={"TOKEN": "from .env", "DOCKER_BUILDKIT": "0", "PATH": "/bin"},
    secrets={
        "own": FileObject(environment="TOKEN", content="from .env"),
        "included": FileObject(environment="INNER", content="from its own .env"),
    },
)


def service_of(**more):
    return ComposeService(name="web", build=BuildSection(context="/p", **more))


@pytest.mark.parametrize(
    ("keys", "words", "count"),
    [
        ({"provenance": "mode=max", "sbom": "true"}, "--provenance mode=max --sbom true", 1),
        ({"entitlements": ("network.host",)}, "--allow network.host", 1),
        ({"entitlements": (INSECURE,), "privileged": True}, f"--allow {INSECURE}", 1),
        ({"dockerfile": "Dockerfile"}, "--file", 0),  # the builder finds the usual one
        ({"dockerfile": "docker/Other"}, "--file /p/docker/Other", 1),
    ],
)
def test_keys_become_flags(keys, words, count):
    assert " ".join(list_build_flags(PROJECT, service_of(**keys), "")).count(words) == count


def test_variables_of_the_project_reach_arguments_and_secrets():
    secrets = (FileReference(source="own"), FileReference(source="included"))
    service = service_of(args={"TOKEN": None, "UNSET": None}, secrets=secrets)
    words = list_build_flags(PROJECT, service, "")
    assert "TOKEN=from .env" in words
    assert "id=own,env=TOKEN" in words
    assert not any("UNSET" in word for word in words)
    assert make_build_environment({"PATH": "/bin"}, PROJECT, service.build) == {
        "PATH": "/bin",
        "TOKEN": "from .env",
        "INNER": "from its own .env",
    }


@pytest.mark.parametrize(
    ("platforms", "default", "run", "build"),
    [
        ((), "", "", ""),
        (("linux/arm64",), "", "linux/arm64", "linux/arm64"),
        (("linux/amd64", "linux/arm64"), "", "", "linux/amd64,linux/arm64"),
        (("linux/amd64", "linux/arm64"), "linux/arm64", "linux/arm64", "linux/amd64,linux/arm64"),
        (("linux/amd64",), "linux/arm64", None, None),
    ],
)
def test_platforms_are_built_or_refused(platforms, default, run, build):
    service = service_of(platforms=platforms)
    project = replace(PROJECT, environment={"DOCKER_DEFAULT_PLATFORM": default} if default else {})
    for expected, to_run in ((run, True), (build, False)):
        if expected is None:
            with pytest.raises(Exit):
                choose_platform(project, service, service.build, for_running=to_run)
        else:
            assert choose_platform(project, service, service.build, for_running=to_run) == expected


def test_tags():
    names = ("a", "reg:5000/a", "a:1", "reg:5000/a:latest", "a@sha256:0")
    assert [get_image_tag(name) for name in names] == ["latest", "latest", "1", "latest", ""]
