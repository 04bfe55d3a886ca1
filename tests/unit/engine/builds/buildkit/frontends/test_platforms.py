"""Builds for several platforms: what is built for each, and what the client gets back."""

import json

import pytest

from sampan.builder.build_spec import BuildSpec
from sampan.builder.dockerfile.stages import parse_dockerfile
from sampan.builder.named_contexts import ContextImage
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.export.annotations import (
    INDEX_LEVEL,
    MANIFEST_DESCRIPTOR_LEVEL,
    MANIFEST_LEVEL,
    select_annotations,
)
from sampan.engine.builds.buildkit.frontends.options import parse_options
from sampan.engine.builds.buildkit.frontends.platforms import (
    find_state,
    make_result,
    split_by_platform,
)
from sampan.oci.platform import host_platform, parse_platform
from sampan.wire.buildkit.control import Exporter
from sampan.wire.containers import HostSettings

ARM = parse_platform("linux/arm64")
AMD = parse_platform("linux/amd64")


@pytest.mark.parametrize(
    ("attributes", "platforms"),
    [
        ({}, ()),
        ({"platform": "linux/arm64"}, ()),
        ({"platform": "linux/arm64,linux/x86_64,linux/amd64"}, (ARM, AMD)),
        ({"platform": "linux/arm64", "multi-platform": "true"}, (ARM,)),
        ({"build-arg:BUILDKIT_MULTI_PLATFORM": "1"}, (host_platform(),)),
    ],
)
def test_an_index_is_made_where_several_platforms_are_asked_for(attributes, platforms):
    assert parse_options("dockerfile.v0", attributes).platforms == platforms


def test_a_name_may_mean_something_else_for_one_platform(tmp_path):
    spec = BuildSpec(
        dockerfile=parse_dockerfile("FROM base"),
        build_args={},
        labels={},
        host=HostSettings(),
        named_contexts={"base": ContextImage("x"), "base::linux/arm64": ContextImage("y")},
    )
    parts = [part for part, _ in split_by_platform(spec, (AMD, ARM), tmp_path)]
    assert [part.platform for part in parts] == [AMD, ARM]
    assert [part.named_contexts for part in parts] == [
        {"base": ContextImage("x")},
        {"base": ContextImage("y")},
    ]


def test_the_client_gets_a_reference_for_each_platform():
    result = make_result({AMD: ImageState(), ARM: ImageState()}, "r")
    assert {key: ref.id for key, ref in result.refs.refs.items()} == {
        "linux/amd64": "r-linux/amd64",
        "linux/arm64": "r-linux/arm64",
    }
    listed = json.loads(result.metadata["refs.platforms"])["Platforms"]
    assert listed[1] == {"ID": "linux/arm64", "Platform": {"architecture": "arm64", "os": "linux"}}


def test_a_reference_leads_to_the_files_of_its_platform():
    amd = ImageState()
    arm = ImageState()
    assert find_state({AMD: amd, ARM: arm}, "r-linux/arm64", amd) is arm
    assert find_state({}, "r", amd) is amd


def test_annotations_are_for_the_index_for_all_images_or_for_one():
    attributes = {
        "annotation-index.a": "1",
        "annotation.b": "2",
        "annotation-manifest[linux/arm64].c": "3",
        "annotation-manifest-descriptor[linux/arm64].d": "4",
        "name": "x",
    }
    exporter = Exporter("image", attributes)
    assert select_annotations(exporter, INDEX_LEVEL) == {"a": "1"}
    assert select_annotations(exporter, MANIFEST_LEVEL, AMD) == {"b": "2"}
    assert select_annotations(exporter, MANIFEST_LEVEL, ARM) == {"b": "2", "c": "3"}
    assert select_annotations(exporter, MANIFEST_DESCRIPTOR_LEVEL, ARM) == {"d": "4"}
    assert select_annotations(exporter, MANIFEST_DESCRIPTOR_LEVEL, AMD) == {}
