"""Environment and labels: from flags and from files of lines."""

from __future__ import annotations

import os

from sampan.cli.archive import reason
from sampan.errors import InvalidArgument
from sampan.lib.text.textfile import NotText, decode_text

_BLANK = " \t"


def read_lines(path: str) -> list[str]:
    """Return a file's NAME=value lines, without comments and empty lines.

    A bare NAME takes our own value, and is dropped if we have none. Raises InvalidArgument.
    """
    try:
        with open(path, "rb") as file:
            lines = decode_text(file.read()).splitlines()
    except OSError as error:
        raise InvalidArgument(f"open {path}: {reason(error)}") from error
    except NotText as error:
        raise InvalidArgument(f"invalid env file ({path}): {error}") from error
    found: list[str] = []
    for line in lines:
        text = line.lstrip(_BLANK)
        if not text or text.startswith("#"):
            continue
        name, equals, _ = text.partition("=")
        if any(blank in name for blank in _BLANK):
            raise InvalidArgument(
                f"invalid env file ({path}): variable '{name}' contains whitespaces"
            )
        if not name:
            raise InvalidArgument(f"invalid env file ({path}): no variable name on line '{line}'")
        if equals:
            found.append(text)
        elif name in os.environ:
            found.append(f"{name}={os.environ[name]}")
    return found


def read_environment(files: list[str], given: list[str]) -> list[str]:
    """Return the files' variables followed by the given ones, which therefore win."""
    return [line for path in files for line in read_lines(path)] + given


def read_labels(files: list[str], given: list[str]) -> dict[str, str]:
    """Merge the `key=value` lines of label files with the `given` labels, which win."""
    pairs = (line.partition("=") for line in read_environment(files, given))
    return dict(sorted((name, value) for name, _, value in pairs))
