"""No password of a URL is left in a text."""

import pytest

from sampan.lib.web.url_secrets import redact_credentials


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("https://u:p@h/x.git", "https://xxxxx:xxxxx@h/x.git"),
        ("https://TOKEN@h/x.git#main:a", "https://xxxxx@h/x.git#main:a"),
        ("https://:p@h:8080/x", "https://:xxxxx@h:8080/x"),
        ('Get "http://u:p%40@h/f": refused', 'Get "http://xxxxx:xxxxx@h/f": refused'),
        ("'http://u:p@1@h/' and HTTP://a:b@c", "'http://xxxxx:xxxxx@h/' and HTTP://xxxxx:xxxxx@c"),
        ("http://h/path@1.0/x?mail=a@b", "http://h/path@1.0/x?mail=a@b"),
        ("git@github.com:owner/x.git", "git@github.com:owner/x.git"),
    ],
)
def test_names_and_passwords_are_hidden(text, shown):
    assert redact_credentials(text) == shown


def test_redacting_a_long_text_is_fast():
    text = "http://" + "a:" * 200_000
    assert redact_credentials(text) == text
