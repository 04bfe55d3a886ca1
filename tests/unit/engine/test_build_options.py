"""No option of a build is taken and then ignored: it changes the request, or is refused by name.

The lists are those of the Engine API (v1.51, ImageBuild) and of BuildKit's frontend and exporters.
"""

import pytest

from sampan.engine.builds.buildkit.export.annotations import select_image_annotations
from sampan.engine.builds.buildkit.export.attributes import check_attributes, parse_exporter_format
from sampan.engine.builds.buildkit.frontends.options import parse_options
from sampan.engine.builds.buildkit.legacy import make_solve_request
from sampan.engine.builds.caches import CacheOption, check_targets
from sampan.engine.builds.request import parse_build_query
from sampan.errors import InvalidArgument, Unsupported
from sampan.store.trees.compress import LayerFormat
from sampan.store.trees.decompress import Compression
from sampan.wire.buildkit.control import Exporter

CLASSIC = {
    "buildargs": '{"A": "1"}',
    "cachefrom": '["x"]',
    "cgroupparent": "/x",
    "cpuperiod": "1000",
    "cpuquota": "1000",
    "cpusetcpus": "0",
    "cpusetmems": "0",
    "cpushares": "2",
    "dockerfile": "D",
    "extrahosts": "a:1.2.3.4",
    "isolation": "hyperv",
    "labels": '{"a": "b"}',
    "memory": "9000000",
    "memswap": "9000000",
    "networkmode": "none",
    "nocache": "1",
    "outputs": '[{"Type": "local"}]',
    "platform": "linux/arm64",
    "pull": "1",
    "q": "1",
    "remote": "http://h/x.git",
    "securityopt": "label=disable",
    "shmsize": "1000",
    "squash": "1",
    "t": "x",
    "target": "s",
    "ulimits": '[{"Name": "nofile", "Soft": 1, "Hard": 2}]',
}
# rm and forcerm: no containers of steps are ever kept, which docs/compatibility.md says


def changes(read, before, after):
    """Whether the option counts; refusing it by name does."""
    try:
        return read(after) != read(before)
    except (InvalidArgument, Unsupported) as error:
        return str(error)


@pytest.mark.parametrize("name", CLASSIC)
def test_every_classic_builder_parameter_has_an_effect(name):
    assert changes(lambda query: parse_build_query(query, {}), {}, {name: [CLASSIC[name]]})


@pytest.mark.parametrize(
    "name", sorted(CLASSIC.keys() - {"q"})
)  # what is shown is the client's business
def test_every_parameter_has_an_effect_with_buildkit(name):
    base = {"version": ["2"], "remote": ["client-session"], "buildid": ["b"]}
    assert changes(make_solve_request, base, {**base, name: [CLASSIC[name]]})


ATTRIBUTES = {
    "add-hosts": "a=1.2.3.4",
    "attest:provenance": "mode=max",
    "attest:sbom": "",
    "build-arg:A": "1",
    "build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR": "1",
    "build-arg:BUILDKIT_MULTI_PLATFORM": "1",
    "cache-from": "x",
    "cache-imports": '[{"Type": "local", "Attrs": {"src": "x"}}]',
    "cgroup-parent": "/x",
    "context": "http://h/x.git",
    "context:a": "docker-image://x",
    "contextkey": "c",
    "contextsubdir": "x",
    "dockerfilekey": "d",
    "filename": "D",
    "force-network-mode": "none",
    "hostname": "h",
    "image-resolve-mode": "pull",
    "label:a": "b",
    "local-sessionid:context": "s",
    "multi-platform": "true",
    "no-cache": "",
    "override-copy-image": "x",
    "platform": "linux/arm64",
    "requestid": "frontend.lint",
    "shm-size": "1000",
    "target": "s",
    "ulimit": "nofile=1:2",
    "what-comes-next-year": "1",
}


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_every_frontend_attribute_has_an_effect(name):
    def read(attributes):
        return parse_options("dockerfile.v0", attributes)

    assert changes(read, {}, {name: ATTRIBUTES[name]})


@pytest.mark.parametrize("name", ["vcs:source", "frontend.caps", "cmdline", "input-metadata:x"])
def test_informational_attributes_cause_no_warning(name):
    assert parse_options("dockerfile.v0", {name: "x"}).unknown_attributes == ()


def test_resource_limits_are_applied_to_steps():
    limits = {"memory": "9000000", "memswap": "-1", "cpuquota": "5000", "cpusetcpus": "0"}
    host = parse_options("dockerfile.v0", limits).host
    assert (host.Memory, host.MemorySwap) == (9000000, -1)
    assert (host.CpuQuota, host.CpusetCpus) == (5000, "0")


def test_newer_buildx_specifies_which_digest_it_shows():
    check_attributes(Exporter("moby", {"prefer-image-digest": "true"}))


def test_disabled_attestations_are_accepted():
    parse_options("dockerfile.v0", {"attest:provenance": "disabled=true"})


REFUSED = {
    "annotation-layer.a": "b",
    "attestation-prefix": "x",
    "compression": "estargz",
    "compresion": "gzip",
    "prefer-nondist-layers": "true",
    "source-date-epoch": "1",
    "store": "maybe",
}


@pytest.mark.parametrize("name", REFUSED)
def test_attributes_of_exporters_without_effect_are_refused(name):
    with pytest.raises(Unsupported, match=f"^{name}="):
        check_attributes(Exporter("image", {name: REFUSED[name]}))


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [
        ("oci", "tar", "x"),
        ("docker", "compression", "estargz"),
        ("local", "annotation.a", "b"),
        ("tar", "mode", "move"),
    ],
)
def test_archive_and_local_exporters_refuse_unsupported_attributes(kind, name, value):
    with pytest.raises(Unsupported, match=f"of exporter {kind} is not supported"):
        check_attributes(Exporter(kind, {name: value}))


def test_layer_compression_options():
    attributes = {"compression": "zstd", "compression-level": "5", "force-compression": ""}
    form = parse_exporter_format(Exporter("image", attributes))
    assert form == LayerFormat(Compression.ZSTD, 5, force_compression=True, is_oci=True)
    assert parse_exporter_format(Exporter("docker")) == LayerFormat()
    docker = Exporter("oci", {"oci-mediatypes": "false", "compression": "uncompressed"})
    assert parse_exporter_format(docker) == LayerFormat(Compression.PLAIN, is_oci=False)


@pytest.mark.parametrize(
    ("attributes", "said"),
    [
        ({"compression-level": "10"}, "gzip has levels from 0 to 9"),
        ({"compression": "zstd", "compression-level": "x"}, "zstd has levels from 0 to 22"),
    ],
)
def test_invalid_layer_formats_are_refused_before_the_build(attributes, said):
    with pytest.raises(InvalidArgument, match=said):
        check_attributes(Exporter("image", attributes))


def test_annotations_of_the_manifest():
    attributes = {"annotation.a": "1", "annotation-manifest[linux/amd64].b.c": "2", "name": "x"}
    exporter = Exporter("image", attributes)
    check_attributes(exporter)
    assert select_image_annotations(exporter) == {"a": "1", "b.c": "2"}
    with pytest.raises(InvalidArgument, match="index annotations not supported"):
        select_image_annotations(Exporter("image", {"annotation-index.a": "1"}))


def test_unsupported_cache_options_are_refused_by_name():
    check_targets([CacheOption("registry", {"ref": "a/b", "compression": "zstd"})])
    for name, value in {"comression": "zstd", "oci-mediatypes": "false"}.items():
        with pytest.raises(Unsupported, match=f"^{name}={value} of build caches"):
            check_targets([CacheOption("registry", {"ref": "a/b", name: value})])
