"""Our walk of the schema against the jsonschema package's verdict."""

import copy
from functools import reduce
from operator import getitem

import jsonschema
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sampan.compose.load.errors import BadKey
from sampan.compose.load.schema import COMPOSE_SCHEMA, STACK_SCHEMA, load_schema, validate
from unit.compose.test_load_fuzz import places

VALIDATOR = jsonschema.Draft202012Validator(load_schema(COMPOSE_SCHEMA))
GOOD = {
    "services": {
        "web": {
            "image": "a",
            "build": {"context": ".", "args": ["A=1"]},
            "ports": ["80", 81, {"target": 82}],
            "environment": {"A": 1, "B": None},
            "deploy": {"replicas": 2, "resources": {"limits": {"cpus": "1"}}},
            "healthcheck": {"test": ["CMD", "x"], "retries": 3},
            "volumes": [{"type": "bind", "source": ".", "target": "/x"}],
            "ulimits": {"nofile": {"soft": 1, "hard": 2}},
            "x-own": {"anything": [1]},
        }
    },
    "networks": {"n": {"ipam": {"config": [{"subnet": "10.0.0.0/8"}]}}, "m": None},
    "volumes": {"v": {"external": True}},
}
SHAPES = st.sampled_from([None, 1.5, [], {}, ["a", "a"], [1, {"a": 2}], {"a": None}])
VALUES = st.booleans() | st.integers(-2, 5) | st.text("ab:/", max_size=3) | SHAPES


def verdict(tree, schema=COMPOSE_SCHEMA):
    try:
        validate(tree, schema)
    except BadKey:
        return False
    return True


@settings(max_examples=300)
@given(st.sampled_from([path for path in places(GOOD) if path]), VALUES, st.booleans())
def test_results_match_a_full_validator(path, value, add):
    tree = copy.deepcopy(GOOD)
    place = reduce(getitem, path[:-1], tree)
    if add and isinstance(place, dict):
        place["added"] = value
    else:
        place[path[-1]] = value
    assert verdict(tree) == VALIDATOR.is_valid(tree)


def test_equal_items_are_duplicates_but_not_those_with_swapped_values():
    mounts = [{"type": "bind", "source": a, "target": b} for a, b in (("/a", "/b"), ("/b", "/a"))]
    assert verdict({"services": {"web": {"volumes": mounts}}})
    assert not verdict({"services": {"web": {"volumes": mounts * 2}}})


def test_the_most_specific_error_is_reported():
    tree = {"services": {"web": {"build": {"contxt": "."}}}}
    with pytest.raises(BadKey) as caught:
        validate(tree)
    assert caught.value.path == ("services", "web", "build")
    assert caught.value.text == "services.web.build additional properties 'contxt' not allowed"


@pytest.mark.parametrize(
    ("service", "good"),
    [
        ({"image": "a", "healthcheck": {"interval": "1m30s"}}, True),
        ({"image": "a", "healthcheck": {"interval": "soon"}}, False),
        ({"image": "a", "expose": ["80/tcp"]}, True),
        ({"image": "a", "profiles": ["x"]}, False),
    ],
)
def test_stacks_have_a_schema_of_their_own(service, good):
    assert verdict({"version": "3.13", "services": {"web": service}}, STACK_SCHEMA) is good
