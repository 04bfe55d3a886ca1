"""The text of files as people save them: UTF-8, or UTF-16 as Windows has it.

A file of variables may have bytes of other encodings, in a comment most of the time: Docker Compose
passes them on, and so they stay here, as Python has them in the process's own environment.
"""

import codecs

from sampan.errors import InvalidArgument
from sampan.lib.text.textfile import NotText, decode_text

_UTF_16 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def read_yaml_text(content: bytes, file: str) -> str:
    """Decode a Compose file's bytes. Raises InvalidArgument with file and line."""
    try:
        return decode_text(content)
    except NotText as error:
        raise InvalidArgument(f"{file}: {error}") from error


def read_variables_text(content: bytes, file: str) -> str:
    """Decode an env file's bytes, with all line ends as newlines. Raises InvalidArgument."""
    try:
        text = decode_text(content)
    except NotText as error:
        if content.startswith(_UTF_16):
            raise InvalidArgument(f"failed to read {file}: {error}") from error
        text = content.decode("utf-8", "surrogateescape")
    return text.replace("\r\n", "\n").replace("\r", "\n")
