"""Keys as they are handed to an agent: nameless, and left to ssh-add when they need more."""

import base64

import pytest

from sampan.cli.building.agents import make_add_request


def string(value):
    return len(value).to_bytes(4, "big") + value


def key(fields, *, cipher=b"none", count=1):
    secret = b"\1\2\3\4" * 2 + b"".join(map(string, fields)) + bytes(range(1, 6))
    data = b"openssh-key-v1\0" + string(cipher) + string(b"none") + string(b"")
    data += count.to_bytes(4, "big") + string(b"public") + string(secret)
    text = base64.encodebytes(data)
    return b"-----BEGIN OPENSSH PRIVATE KEY-----\n%s-----END OPENSSH PRIVATE KEY-----\n" % text


def test_only_the_comment_is_stripped_from_a_key():
    parts = [b"ssh-ed25519", b"p" * 32, b"s" * 64]
    told = b"\x11" + b"".join(map(string, [*parts, b""]))
    assert make_add_request(key([*parts, b"me@home"])) == string(told)


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"-----BEGIN RSA PRIVATE KEY-----\nMII=\n-----END RSA PRIVATE KEY-----\n",
        b"-----BEGIN OPENSSH PRIVATE KEY-----\n!\n-----END OPENSSH PRIVATE KEY-----\n",
        key([b"ssh-rsa", b"x", b""], cipher=b"aes256-ctr"),
        key([b"ssh-rsa", b"x", b""], count=2),
        key([]),
    ],
)
def test_unsupported_keys_are_left_to_ssh_add(content):
    assert make_add_request(content) is None
