import json

import pytest

from sampan.errors import InvalidArgument
from sampan.oci import image_config
from sampan.oci.image_config import History, ImageRunConfig, ImageSpec, RootFS

DIGEST = "sha256:" + "a" * 64


def decode(document):
    return image_config.decode(json.dumps(document).encode())


def test_nulls_and_absent_members_are_the_same():
    spec = decode({"config": {"Cmd": None, "Labels": {"a": None}}, "rootfs": None, "os": None})
    assert spec.config.Cmd is None
    assert spec.config.Labels == {}
    assert spec.rootfs == RootFS()


def test_lone_strings_stand_for_lists_and_null_sets_are_sets():
    spec = decode({"config": {"Entrypoint": "/x", "ExposedPorts": {"80/tcp": None}}})
    assert spec.config.Entrypoint == ["/x"]
    assert spec.config.ExposedPorts == {"80/tcp": {}}


def test_unknown_fields_are_accepted():
    assert decode({"moby.buildkit.x": [1], "config": {"Image": "x"}}) == ImageSpec()


def test_dockers_additions_survive():
    spec = ImageSpec(
        docker_version="20", comment="c", history=(History(created_by="x", empty_layer=True),)
    )
    assert image_config.decode(image_config.encode(spec)) == spec


def test_encoding_omits_unset_fields_and_keeps_rootfs():
    document = json.loads(image_config.encode(ImageSpec(config=ImageRunConfig(Env=["A=b"]))))
    assert document == {"config": {"Env": ["A=b"]}, "rootfs": {"type": "layers", "diff_ids": []}}


def test_equal_specs_have_equal_bytes_whatever_the_order_of_their_maps():
    first = ImageSpec(config=ImageRunConfig(Labels={"a": "1", "b": "2"}))
    two = ImageSpec(config=ImageRunConfig(Labels={"b": "2", "a": "1"}))
    assert image_config.encode(first) == image_config.encode(two)


@pytest.mark.parametrize(
    "document",
    [
        [],
        {"rootfs": {"diff_ids": ["sha256:../x"]}},
        {"config": {"Env": 5}},
        {"config": "x"},
    ],
)
def test_invalid_configs_are_refused(document):
    with pytest.raises(InvalidArgument):
        decode(document)


def test_created_is_read_as_a_timestamp_or_as_unset():
    assert decode({"created": "1970-01-01T00:00:01Z"}).created_ns == 10**9
    assert decode({"created": "yesterday"}).created_ns == 0
    assert decode({}).created_ns == 0
