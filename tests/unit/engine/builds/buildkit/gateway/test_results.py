"""What a frontend returns, as one result."""

import msgspec
import pytest

from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.build_call import FrontendResult
from sampan.engine.builds.buildkit.gateway.results import (
    IMAGE_CONFIG_KEY,
    join_results,
    list_references,
)
from sampan.oci.platform import Platform
from sampan.wire.buildkit.gateway import OldRefMap, Ref, RefMap, Result


def configure(state, config):
    return (state, config)


@pytest.mark.parametrize(
    ("result", "expected"),
    [
        (Result(ref=Ref("a")), {"": "a"}),
        (Result(refDeprecated="a"), {"": "a"}),
        (Result(refs=RefMap({"linux/amd64": Ref("a")})), {"linux/amd64": "a"}),
        (Result(refsDeprecated=OldRefMap({"x": "a"})), {"x": "a"}),
    ],
)
def test_references_in_all_their_forms(result, expected):
    assert list_references(result) == expected


def test_a_single_result_gets_its_config_and_subrequest_results():
    state = ImageState()
    result = Result(metadata={IMAGE_CONFIG_KEY: b"{}", "frontend.note": b"hello"})
    joined = join_results({"": FrontendResult(state, is_llb=True)}, result, configure)
    assert joined.state == (state, b"{}")
    assert joined.response == {"frontend.note": "hello"}
    assert not joined.is_llb


def test_results_by_platform_become_an_index():
    arm = Platform(os="linux", architecture="arm64")
    told = {"Platforms": [{"ID": "mine", "Platform": msgspec.to_builtins(arm)}]}
    metadata = {"refs.platforms": msgspec.json.encode(told), f"{IMAGE_CONFIG_KEY}/mine": b"{}"}
    results = {"linux/amd64": FrontendResult(is_llb=True), "mine": FrontendResult(is_llb=True)}
    joined = join_results(results, Result(metadata=metadata), configure)
    assert list(joined.platforms.items()) == [
        (arm, (ImageState(), b"{}")),
        (Platform(os="linux", architecture="amd64"), ImageState()),
    ]


def test_the_result_of_the_built_in_frontend_is_preserved():
    built = FrontendResult(platforms={Platform(os="linux", architecture="amd64"): ImageState()})
    assert join_results({"linux/amd64": built}, Result(), configure) is built
