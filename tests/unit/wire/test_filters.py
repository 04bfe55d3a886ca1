import pytest

from sampan.errors import InvalidArgument
from sampan.wire.filters import InvalidFilter, parse


def test_both_spellings_are_understood():
    assert parse('{"label":{"a=1":true,"b":false}}').get("label") == ("a=1",)
    assert parse('{"label":["a=1","b"]}').get("label") == ("a=1", "b")
    assert parse(None).get("label") == ()


@pytest.mark.parametrize("text", ["", "null", "{}", '{"status":[]}', '{"status":{}}'])
def test_a_filter_without_values_filters_nothing(text):
    assert "status" not in parse(text)


def test_labels_must_all_match():
    filters = parse('{"label":["a=1","b"]}')
    assert filters.match_labels({"a": "1", "b": "anything"})
    assert not filters.match_labels({"a": "1"})
    assert not filters.match_labels({"a": "2", "b": ""})


def test_negated_labels_exclude_only_if_all_of_them_match():
    filters = parse('{"label!":["a","b=1"]}')
    assert not filters.match_negated_labels({"a": "", "b": "1"})
    assert filters.match_negated_labels({"a": ""})
    assert filters.match_negated_labels({"b": "1"})
    assert parse(None).match_negated_labels({"a": ""})


def test_unknown_keys_are_refused_by_name():
    with pytest.raises(InvalidFilter, match="invalid filter 'nosuch'"):
        parse('{"nosuch":["1"]}').check_keys(("label",))


@pytest.mark.parametrize("text", ["[", "[]", '{"label":1}', "[" * 100_000], ids=len)
def test_malformed_filters_are_invalid(text):
    with pytest.raises(InvalidArgument, match=r"^invalid filter$"):
        parse(text)


def test_booleans_take_dockers_spellings():
    assert parse('{"dangling":["1"]}').get_boolean("dangling")
    assert not parse('{"dangling":["false"]}').get_boolean("dangling")
    for values in ('"maybe"', '"1","0"'):
        with pytest.raises(InvalidFilter):
            parse(f'{{"dangling":[{values}]}}').get_boolean("dangling")


def test_regexes_match_anywhere_and_other_values_match_literally():
    filters = parse('{"name":["^ab","x+"],"id":["a("]}')
    assert filters.match_pattern("name", "abc")
    assert filters.match_pattern("name", "0xx")
    assert not filters.match_pattern("name", "cab")
    assert filters.match_pattern("id", "ba(")
    assert not filters.match_pattern("id", "ab")
    assert filters.match_pattern("driver", "whatever")
