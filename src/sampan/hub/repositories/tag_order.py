"""Natural version ordering of tags: 1.0.2, 1.0.10-rc1, 1.0.10. No I/O."""

import re

_VERSION_PATTERN = re.compile(r"v?([0-9]+(?:\.[0-9]+)*)([-_].*)?")
_NUMBER_PATTERN = re.compile(r"[0-9]+")


def make_version_key(name: str) -> tuple[tuple[int, ...], bool, str, str]:
    """Return a sort key: other names come before versions, and a suffix before its release."""
    match = _VERSION_PATTERN.fullmatch(name)
    if match is None:
        return (), False, _pad_numbers(name), name
    numbers, suffix = match.groups()
    return tuple(map(int, numbers.split("."))), not suffix, _pad_numbers(suffix or ""), name


def _pad_numbers(text: str) -> str:
    """Zero-pad each number in the text to 20 digits, so that numbers sort by value."""
    return _NUMBER_PATTERN.sub(lambda number: number[0].zfill(20), text) if text else ""
