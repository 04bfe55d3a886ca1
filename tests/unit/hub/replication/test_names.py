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
def test_places(text, host, name):
    location = parse_side(text)
    assert (location.host, location.name) == (host, name)


@pytest.mark.parametrize(
    "text", ["", "https://", "reg.example/", "a/*/*", "Crew/App", "a b", "a/b:1"]
)
def test_what_is_no_place(text):
    with pytest.raises(InvalidArgument):
        parse_side(text)


@pytest.mark.parametrize(
    ("source", "target"), [("a/b", "a/c"), ("x.y/a", "x.z/a"), ("a/*", "x.y/a"), ("a/b", "x.y/*")]
)
def test_sides_that_do_not_fit(source, target):
    with pytest.raises(InvalidArgument):
        check_pair(parse_side(source), parse_side(target))


def test_a_star_stands_for_the_same_on_both_sides():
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
