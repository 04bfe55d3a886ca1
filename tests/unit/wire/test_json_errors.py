"""The words of Go's encoding/json; those marked dockerd were seen from one."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sampan.wire.json_errors import find_syntax_error


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "EOF"),  # dockerd
        ("{bad", "invalid character 'b' looking for beginning of object key string"),  # dockerd
        ('{"a":1,}', "invalid character '}' looking for beginning of object key string"),  # dockerd
        ('{"a":"x" "y":1}', "invalid character '\"' after object key:value pair"),  # dockerd
        ("[1 2]", "invalid character '2' after array element"),  # dockerd
        ('{"a":tru}', "invalid character '}' in literal true (expecting 'e')"),  # dockerd
        ('{"Image', "unexpected EOF"),  # dockerd
        ("x", "invalid character 'x' looking for beginning of value"),  # dockerd
        ("'a'", "invalid character '\\'' looking for beginning of value"),
        ("[1,]", "invalid character ']' looking for beginning of value"),
        ('{"a" 1}', "invalid character '1' after object key"),
        ("{} y", "invalid character 'y' after top-level value"),
        ("01", "invalid character '1' after top-level value"),
        ("-x", "invalid character 'x' in numeric literal"),
        ("1.x", "invalid character 'x' after decimal point in numeric literal"),
        ("1e+x", "invalid character 'x' in exponent of numeric literal"),
        ('"a\nb"', "invalid character '\\n' in string literal"),
        (r'"\x"', "invalid character 'x' in string escape code"),
        (r'"\u12x4"', r"invalid character 'x' in \u hexadecimal character escape"),
        ("[" * 5000, "exceeded max depth"),
    ],
)
def test_syntax_errors_are_described(text, words):
    assert find_syntax_error(text.encode()) == words


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
)  # fmt: skip


@given(VALUES, st.sampled_from([None, 1]))
@settings(max_examples=60)
def test_valid_json_has_no_syntax_error(value, indent):
    assert find_syntax_error(json.dumps(value, indent=indent).encode()) is None


def test_a_long_body_is_not_rescanned_for_errors():
    assert find_syntax_error(b"[" + b"1," * 20_000) == "unexpected EOF"
    assert find_syntax_error(b"[" + b"1," * 40_000) is None
