"""Parse log option values, with the error messages of Go's parsers, as dockerd does."""

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.lib.go.goduration import parse_duration_ns


def parse_bool_option(text: str, prefix: str = "") -> bool:
    """Parse a boolean; empty is False. Raises InvalidArgument that begins with `prefix`."""
    if not text:
        return False
    if text not in BOOLEANS:
        raise InvalidArgument(f'{prefix}strconv.ParseBool: parsing "{text}": invalid syntax')
    return BOOLEANS[text]


def parse_duration_option_s(text: str, prefix: str = "") -> float:
    """Parse a duration like `1m30s` into seconds; empty is 0.

    Raises InvalidArgument, whose message begins with `prefix`.
    """
    if not text:
        return 0.0
    try:
        return parse_duration_ns(text) / 1e9
    except ValueError as error:
        raise InvalidArgument(f"{prefix}{error}") from error


def try_parse_int(text: str) -> int | None:
    """Parse a decimal number as Go's strconv.Atoi does; return None for other text."""
    digits = text[1:] if text[:1] in {"+", "-"} else text
    return int(text) if digits.isascii() and digits.isdecimal() else None
