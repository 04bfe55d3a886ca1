"""From where to where."""

import pytest

from sampan.errors import InvalidArgument
from sampan.hub.replication.names import check_pair, is_tag_selected, parse_side


@pytest.mark.parametrize(
    ("text", "host", "name"),
    [
        ("crew/app", "", "crew/app"),
        ("crew/*", "", "crew/*"),
        ("docker.io/python", "docker.io", "library/python"),
        ("reg.example:5000/team/*", "reg.example:5000", "team/*"),
        ("http://registry/app/", "registry", "app"),
        ("localhost/app", "localhost", "app"),
    ],
)
def test_locations_are_parsed(text, host, name):
    location = parse_side(text)
    assert (location.host, location.name) == (host, name)


@pytest.mark.parametrize(
    "text", ["", "https://", "reg.example/", "a/*/*", "Crew/App", "a b", "a/b:1"]
)
def test_invalid_locations_are_refused(text):
    with pytest.raises(InvalidArgument):
        parse_side(text)


@pytest.mark.parametrize(
    ("source", "target"), [("a/b", "a/c"), ("x.y/a", "x.z/a"), ("a/*", "x.y/a"), ("a/b", "x.y/*")]
)
def test_mismatched_source_and_destination_are_refused(source, target):
    with pytest.raises(InvalidArgument):
        check_pair(parse_side(source), parse_side(target))


def test_a_wildcard_has_the_same_value_in_source_and_destination():
    source = parse_side("crew/app-*")
    target = parse_side("x.y/*/all")
    assert source.match("crew/app-web") == "web"
    assert target.expand("web") == "web/all"
    assert source.match("crew/app-") is None
    assert source.match("other/app-web") is None


def test_tags():
    assert is_tag_selected([], "x")
    assert is_tag_selected(["v*", "latest"], "latest")
    assert not is_tag_selected(["v*"], "latest")
