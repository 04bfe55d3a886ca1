"""An index made of images, without a registry."""

import json

import pytest

from sampan.cli.commands.imagetools.index import IndexSource, combine, parse_annotation
from sampan.errors import NotFound, SampanError
from sampan.oci.digest import sha256_of
from sampan.oci.mediatypes import DOCKER_INDEX, DOCKER_MANIFEST, OCI_INDEX, OCI_MANIFEST


def describe(data, kind, **more):
    entry = {"mediaType": kind, "digest": sha256_of(data), "size": len(data), **more}
    return IndexSource(entry, data)


def image(architecture, kind=OCI_MANIFEST, **more):
    data = json.dumps({"config": architecture}).encode()
    return describe(data, kind, platform={"os": "linux", "architecture": architecture}, **more)


def index(*sources):
    return describe(
        json.dumps({"manifests": [source.descriptor for source in sources]}).encode(), OCI_INDEX
    )


AMD = image("amd64")
ARM = image("arm64")


def platforms(combined):
    return [
        manifest["platform"]["architecture"] for manifest in json.loads(combined.data)["manifests"]
    ]


def test_images_become_one_index():
    combined = combine([AMD, ARM])
    assert platforms(combined) == ["amd64", "arm64"]
    assert combined.descriptor == describe(combined.data, OCI_INDEX).descriptor
    assert [number for _, number in combined.entries] == [0, 1]


def test_docker_manifests_get_a_docker_manifest_list():
    assert combine([image("amd64", DOCKER_MANIFEST)]).descriptor["mediaType"] == DOCKER_INDEX


def test_a_single_index_is_unchanged():
    source = index(AMD, ARM)
    assert combine([source]).data == source.data
    assert combine([AMD], prefer_index=False).data == AMD.data


def test_a_duplicate_image_is_listed_once():
    assert platforms(combine([index(AMD, ARM), ARM])) == ["amd64", "arm64"]


def test_attestations_stay_with_their_platform():
    about = {"vnd.docker.reference.type": "attestation-manifest"}
    about["vnd.docker.reference.digest"] = ARM.descriptor["digest"]
    source = index(AMD, ARM, image("unknown", annotations=about))
    assert platforms(combine([source], platforms=["linux/arm64"])) == ["arm64", "unknown"]
    assert platforms(combine([source], platforms=["linux/amd64"])) == ["amd64"]
    with pytest.raises(NotFound, match="none of the manifests"):
        combine([source], platforms=["linux/s390x"])


def test_annotations_are_applied_at_the_requested_level():
    texts = ["index:a=1", "manifest-descriptor[linux/arm64]:b=2", "manifest-descriptor:c=x=y"]
    index = json.loads(combine([AMD, ARM], [parse_annotation(text) for text in texts]).data)
    assert index["annotations"] == {"a": "1"}
    first, second = (manifest["annotations"] for manifest in index["manifests"])
    assert (first, second) == ({"c": "x=y"}, {"b": "2", "c": "x=y"})


@pytest.mark.parametrize("text", ["a=b", "manifest:a=b", "index:a", "index-descriptor:a=b"])
def test_other_annotations_are_refused(text):
    with pytest.raises(SampanError, match="annotation"):
        parse_annotation(text)
