"""What an exporter's attributes say of an image's names."""

import pytest

from sampan.engine.builds.buildkit.export.names import ImageNaming, plan_naming
from sampan.errors import InvalidArgument
from sampan.oci.reference import parse_reference
from sampan.wire.buildkit.control import Exporter

LATEST = parse_reference("a/b:latest")
BARE = parse_reference("a/b")


@pytest.mark.parametrize(
    ("attributes", "naming"),
    [
        ({"name": "a/b"}, ImageNaming((LATEST,))),
        ({"name": "a/b", "push": "true"}, ImageNaming((LATEST,), (), (LATEST,))),
        ({"name": "a/b", "push": "", "store": "false"}, ImageNaming((), (), (LATEST,))),
        ({"name": "a/b", "push": "1", "push-by-digest": "1"}, ImageNaming((), (), (BARE,))),
        ({"name": "a/b", "push-by-digest": "true"}, ImageNaming((LATEST,))),
        (
            {"name": "a/b:2", "name-canonical": ""},
            ImageNaming((parse_reference("a/b:2"),), (BARE.name,)),
        ),
        ({"dangling-name-prefix": "a/b"}, ImageNaming((), (BARE.name,))),
        ({"name": "x", "dangling-name-prefix": "a/b", "danging-name-empty-only": "true"}, None),
        ({"name-canonical": "true", "name": "a/b", "store": "false"}, ImageNaming()),
    ],
)
def test_names(attributes, naming):
    expected = ImageNaming((parse_reference("x:latest"),)) if naming is None else naming
    assert plan_naming(Exporter("image", attributes)) == expected


@pytest.mark.parametrize(
    ("attributes", "said"),
    [
        ({"push": "true"}, "tag is needed"),
        ({"push": "true", "push-by-digest": "true", "name": "a/b:1"}, "can't push tagged ref"),
    ],
)
def test_invalid_names_are_refused(attributes, said):
    with pytest.raises(InvalidArgument, match=said):
        plan_naming(Exporter("image", attributes))
