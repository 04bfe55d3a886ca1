from functools import partial
from types import SimpleNamespace

import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.oci.descriptor import Descriptor, Platform
from sampan.oci.mediatypes import OCI_LAYER_GZIP, OCI_MANIFEST
from sampan.oci.platform import host_platform, is_compatible, parse_platform, select_manifest


def index(*platforms):
    entry = partial(Descriptor, mediaType=OCI_MANIFEST, size=1)
    entries = [
        entry(digest=f"sha256:{at:064}", platform=_platform(platform))
        for at, platform in enumerate(platforms)
    ]
    return SimpleNamespace(manifests=entries)


def _platform(text):
    if text is None:
        return None
    names = ("os", "architecture", "variant")
    return Platform(**dict(zip(names, text.split("/"), strict=False)))


def chosen(entries, wanted):
    return str(select_manifest(entries, parse_platform(wanted)).platform)


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("linux/amd64", "linux/amd64"),
        ("linux/x86_64", "linux/amd64"),
        ("arm64", "linux/arm64"),
        ("linux/arm64/v8", "linux/arm64"),
        ("linux/arm", "linux/arm/v7"),
        ("linux/arm/6", "linux/arm/v6"),
        ("armhf", "linux/arm/v7"),
    ],
)
def test_users_spellings_have_one_normal_form(text, normal):
    assert str(parse_platform(text)) == normal


@pytest.mark.parametrize("text", ["", "a/b/c/d", "linux//v7", "nonsense"])
def test_an_invalid_platform_is_refused(text):
    with pytest.raises(InvalidArgument):
        parse_platform(text)


def test_the_host_is_a_linux_with_a_known_architecture():
    assert host_platform().os == "linux"
    assert parse_platform("linux").architecture == host_platform().architecture


@pytest.mark.parametrize(
    ("offered", "wanted", "expected"),
    [
        (["linux/amd64", "linux/arm64/v8", "linux/arm/v7"], "linux/arm64", "linux/arm64/v8"),
        (["linux/arm/v5", "linux/arm/v6", "linux/arm64"], "linux/arm/v7", "linux/arm/v6"),
        (["linux/386", "linux/amd64", "linux/arm64/v8"], "linux/amd64", "linux/amd64"),
        (["linux/386"], "linux/amd64", "linux/386"),
        (["linux/arm/v6", "linux/arm/v7"], "linux/arm64", "linux/arm/v7"),
        ([None, "linux/386"], "linux/amd64", "linux/386"),
        (["linux/s390x", None], "linux/amd64", "None"),
        (["/"], "linux/amd64", ""),
    ],
)
def test_the_exact_platform_is_chosen_or_the_nearest_that_the_machine_runs(
    offered, wanted, expected
):
    assert chosen(index(*offered), wanted) == expected


@pytest.mark.parametrize(
    ("offered", "wanted", "does"),
    [
        ("linux/amd64", "linux/amd64", True),
        ("linux/386", "linux/amd64", True),
        ("linux/amd64", "linux/386", False),
        ("linux/arm/v6", "linux/arm/v7", True),
        ("linux/arm/v7", "linux/arm/v6", False),
        ("linux/arm", "linux/arm/v6", True),  # configs often lack the variant
        ("linux/arm64", "linux/amd64", False),
    ],
)
def test_which_images_serve_a_platform(offered, wanted, does):
    assert is_compatible(_platform(offered), _platform(wanted)) is does


def test_layers_in_the_index_of_a_build_cache_never_match():
    layer = Descriptor(mediaType=OCI_LAYER_GZIP, digest=f"sha256:{0:064d}", size=1)
    with pytest.raises(NotFound, match="no matching manifest"):
        select_manifest(SimpleNamespace(manifests=[layer]), parse_platform("linux/amd64"))


def test_attestations_and_higher_variants_never_match():
    with pytest.raises(NotFound, match="for linux/amd64 in the manifest list entries"):
        chosen(index("unknown/unknown", "linux/s390x"), "linux/amd64")
    with pytest.raises(NotFound):
        chosen(index("linux/arm/v7"), "linux/arm/v6")
