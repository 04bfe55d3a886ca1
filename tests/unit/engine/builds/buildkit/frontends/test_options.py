"""Attributes of the dockerfile.v0 frontend."""

import pytest

from sampan.engine.builds.buildkit.frontends.options import UnsupportedFrontend, parse_options
from sampan.errors import InvalidArgument, Unsupported


def options(**attributes):
    return parse_options(
        "dockerfile.v0", {name.replace("_", "-"): value for name, value in attributes.items()}
    )


def test_defaults():
    parsed = options()
    assert (parsed.spec.filename, parsed.context_directory) == ("Dockerfile", "context")
    assert parsed.dockerfile_directory == "dockerfile"
    assert parsed.spec.use_cache
    assert not parsed.spec.pull


def test_prefixed_attributes():
    parsed = parse_options(
        "dockerfile.v0",
        {"build-arg:A": "1", "label:l": "", "context:base": "local:x", "local-sessionid:x": "s"},
    )
    assert parsed.spec.build_args == {"A": "1"}
    assert parsed.spec.labels == {"l": ""}
    assert parsed.named_contexts == {"base": "local:x"}
    assert parsed.sessions == {"x": "s"}


def test_an_empty_no_cache_means_all_steps():
    assert not options(no_cache="").spec.use_cache


def test_step_execution_options():
    host = options(
        add_hosts="a=1.2.3.4,b=::1",
        force_network_mode="host",
        shm_size="64",
        ulimit="nofile=1:2,core=0",
        image_resolve_mode="pull",
    ).host
    assert host.ExtraHosts == ["a:1.2.3.4", "b:::1"]
    assert (host.NetworkMode, host.ShmSize) == ("host", 64)
    limits = [(ulimit.Name, ulimit.Soft, ulimit.Hard) for ulimit in host.Ulimits]
    assert limits == [("nofile", 1, 2), ("core", 0, 0)]


@pytest.mark.parametrize(
    "attributes",
    [
        {"force_network_mode": "mine"},
        {"add_hosts": "a"},
        {"shm_size": "x"},
        {"ulimit": "nofile=x"},
        {"platform": "what"},
    ],
)
def test_wrong_values(attributes):
    with pytest.raises(InvalidArgument):
        options(**attributes)


@pytest.mark.parametrize(
    "attributes",
    [{"requestid": "frontend.convertllb"}, {"attest:sbom": "scanner=x"}, {"attest:other": ""}],
)
def test_unimplemented_options_are_reported(attributes):
    with pytest.raises(Unsupported):
        options(**attributes)


def test_other_frontends():
    with pytest.raises(UnsupportedFrontend):
        parse_options("mine.v0", {})


def test_only_explicitly_requested_attestations_are_generated():
    assert not options(**{"attest:provenance": "mode=min,inline-only=true"}).attestations
    assert not options(**{"attest:sbom": "disabled=true"}).attestations
    parsed = options(
        **{"attest:provenance": "type=provenance,mode=max", "attest:sbom": ""}
    ).attestations
    assert (parsed.provenance, parsed.sbom) == ("max", True)
    parsed = options(
        **{"attest:sbom": "type=sbom,generator=x,A=b", "attest:provenance": "mode=min"}
    ).attestations
    assert (parsed.generator, parsed.parameters, parsed.provenance) == ("x", {"A": "b"}, "min")
