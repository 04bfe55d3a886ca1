"""Environment variables and labels from flags, --env-file and --label-file."""

from __future__ import annotations

import os

from sampan.cli.archive import format_os_error
from sampan.errors import InvalidArgument
from sampan.lib.text.textfile import NotText, decode_text

_WHITESPACE = " \t"


def read_env_file(path: str) -> list[str]:
    """Return a file's NAME=value lines, without comments and empty lines.

    A bare NAME takes its value from the environment, and is omitted if it is unset. Raises
    InvalidArgument if the file is unreadable or malformed.
    """
    return _parse_lines(path, _read_file(path), dict(os.environ))


def _read_file(path: str) -> list[str]:
    """Return the file's lines, split at LF, CRLF or CR.

    Raises InvalidArgument if the file is unreadable or is not text.
    """
    try:
        with open(path, "rb") as file:
            text = decode_text(file.read())
        # not splitlines(), which also splits at form feeds and U+2028
        return text.replace("\r\n", "\n").replace("\r", "\n").split("\n")
    except OSError as error:
        raise InvalidArgument(f"open {path}: {format_os_error(error)}") from error
    except NotText as error:
        raise InvalidArgument(f"invalid env file ({path}): {error}") from error


def _parse_lines(path: str, lines: list[str], environment: dict[str, str]) -> list[str]:
    """Return the NAME=value entries, without leading whitespace, comments and empty lines.

    A bare NAME takes its value from `environment`, or is omitted. Raises InvalidArgument for a name
    that is empty or contains whitespace.
    """
    entries: list[str] = []
    for line in lines:
        text = line.lstrip()
        if not text or text.startswith("#"):
            continue
        name, equals, _ = text.partition("=")
        if any(blank in name for blank in _WHITESPACE):
            raise InvalidArgument(
                f"invalid env file ({path}): variable '{name}' contains whitespaces"
            )
        if not name:
            raise InvalidArgument(f"invalid env file ({path}): no variable name on line '{line}'")
        if equals:
            entries.append(text)
        elif name in environment:
            entries.append(f"{name}={environment[name]}")
    return entries


def read_environment(files: list[str], flag_values: list[str]) -> list[str]:
    """Return the files' variables followed by `flag_values`, which therefore take precedence."""
    return [line for path in files for line in read_env_file(path)] + flag_values


def read_labels(files: list[str], flag_values: list[str]) -> dict[str, str]:
    """Merge the `key=value` lines of label files with `flag_values`, which take precedence.

    The result is sorted by key. A bare key is skipped in a file and has an empty value in a flag.
    Raises InvalidArgument if a file is unreadable, malformed or fails `check_label_file`.
    """
    contents = [(path, _read_file(path)) for path in files]
    entries = [entry for path, lines in contents for entry in _parse_lines(path, lines, {})]
    pairs = (entry.partition("=") for entry in entries + flag_values)
    labels = {name: value for name, _, value in pairs}
    for path, lines in contents:
        from sampan.wire.extensions.labels import check_label_file  # few commands need it

        check_label_file(path, lines, labels)
    return dict(sorted(labels.items()))
