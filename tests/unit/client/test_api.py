"""What is sent."""

from sampan.client.api import encode_body


def test_bytes_that_are_not_utf_8_go_as_unknown_characters():
    text = b"a\xfcb".decode("utf-8", "surrogateescape")
    assert encode_body({"Env": [text, "ö"]}) == '{"Env":["a\ufffdb","ö"]}\n'.encode()
