"""What is sent."""

from sampan.client.api import encode_body


def test_non_utf8_bytes_are_sent_as_replacement_characters():
    text = b"a\xfcb".decode("utf-8", "surrogateescape")
    assert encode_body({"Env": [text, "ö"]}) == '{"Env":["a\ufffdb","ö"]}\n'.encode()
