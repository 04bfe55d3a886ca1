"""Decode Compose files and env files from UTF-8, or from UTF-16 as saved on Windows.

An env file may contain bytes in another encoding, usually in a comment. Docker Compose passes them
through, so they are preserved as surrogate escapes, as in `os.environ`.
"""

import codecs

from sampan.errors import InvalidArgument
from sampan.lib.text.textfile import NotText, decode_text

_UTF_16 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def decode_yaml_text(content: bytes, file: str) -> str:
    """Decode a Compose file's bytes. Raises InvalidArgument with file and line."""
    try:
        return decode_text(content)
    except NotText as error:
        raise InvalidArgument(f"{file}: {error}") from error


def decode_env_text(content: bytes, file: str) -> str:
    """Decode an env file's bytes, with all line ends as newlines. Raises InvalidArgument."""
    try:
        text = decode_text(content)
    except NotText as error:
        if content.startswith(_UTF_16):
            raise InvalidArgument(f"failed to read {file}: {error}") from error
        text = content.decode("utf-8", "surrogateescape")
    return text.replace("\r\n", "\n").replace("\r", "\n")
