"""Files in the encodings that people's programs write."""

import pytest

from sampan.compose.load.text import decode_env_text, decode_yaml_text
from sampan.errors import InvalidArgument


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_unicode_is_read_however_it_is_written(encoding):
    content = "# für\r\nA=ö\r\n".encode(encoding)
    assert decode_yaml_text(content, "f") == "# für\r\nA=ö\r\n"
    assert decode_env_text(content, "f") == "# für\nA=ö\n"


def test_stray_bytes_among_variables_are_kept():
    content = b"# f\xfcr\nA=\xe2\x82z"
    assert decode_env_text(content, "f").encode("utf-8", "surrogateescape") == content


def test_a_project_in_latin_1_is_refused_with_the_line():
    with pytest.raises(InvalidArgument, match=r"^c\.yaml: line 2: byte 0xfc isn't UTF-8"):
        decode_yaml_text("a: 1\nb: für\n".encode("latin-1"), "c.yaml")


def test_an_incomplete_utf_16_character_is_not_read_as_a_variable():
    with pytest.raises(InvalidArgument, match=r"failed to read \.env: line 1: .*UTF-16"):
        decode_env_text("A=1".encode("utf-16")[:-1], ".env")
