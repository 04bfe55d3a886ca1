"""The scalar types of the canonical model: numbers with their own text syntax.

Each type is a plain number with a fixed unit: `Bytes` (sizes), `Duration` (nanoseconds), `FileMode`
and `Float32` (Compose stores fractions in single precision, which affects its output). The `parse`
methods parse Compose's syntax and raise InvalidArgument for malformed values; `render` writes the
canonical form.
"""

import re
import struct

from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import UNITS_NS, format_duration, parse_duration_ns
from sampan.lib.text.lazy_regex import compile_lazily

_SIZE = compile_lazily(r"^(\d+(?:\.\d+)?)\s*([bkmgtp]?)(?:i?b)?$", re.IGNORECASE)
_UNITS = {"": 1, "b": 1, "k": 2**10, "m": 2**20, "g": 2**30, "t": 2**40, "p": 2**50}
_DURATION_UNITS_NS = {**UNITS_NS, "d": 24 * UNITS_NS["h"], "w": 7 * 24 * UNITS_NS["h"]}
_DURATION = compile_lazily(r"^[-+]?(?:\d+(?:\.\d*)?(?:ns|us|µs|μs|ms|s|m|h|d|w))+$")


class BadDuration(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f'time: invalid duration "{text}"')


class Bytes(int):
    """A size in bytes; text takes Docker's units (1024 based): `64m`, `1.5gb`."""

    @classmethod
    def parse(cls, value: object) -> "Bytes":
        """Parse a whole number of bytes, which may be negative, or a size with a unit.

        Raises InvalidArgument for anything else.
        """
        if isinstance(value, float) and not value.is_integer():
            raise InvalidArgument(f"invalid size: '{value}'")
        if isinstance(value, int | float):
            return cls(int(value))
        text = str(value).strip()
        if re.fullmatch(r"-\d+", text):
            return cls(int(text))
        match = _SIZE.match(text)
        if match is None:
            raise InvalidArgument(f"invalid size: '{text}'")
        return cls(int(float(match[1]) * _UNITS[match[2].lower()]))


class Duration(int):
    """Nanoseconds; text is Go's with days and weeks: `1h2m3.5s`, `1d`."""

    @classmethod
    def parse(cls, value: object) -> "Duration":
        """Parse a duration; only "0" needs no unit. Raises BadDuration."""
        text = str(value)
        if text == "0":
            return cls(0)
        if not _DURATION.match(text):
            raise BadDuration(text)
        return cls(parse_duration_ns(text, _DURATION_UNITS_NS))

    @property
    def seconds(self) -> float:
        return self / 1_000_000_000

    def __str__(self) -> str:
        return format_duration(int(self))


class FileMode(int):
    """Permission bits; text is octal."""

    @classmethod
    def parse(cls, value: object) -> "FileMode":
        """Parse octal text, or take an int unchanged. Raises InvalidArgument."""
        if isinstance(value, int):
            return cls(value)
        try:
            return cls(int(str(value), 8))
        except ValueError as error:
            raise InvalidArgument(f'invalid file mode "{value}"') from error

    def __str__(self) -> str:
        return f"0{int(self):o}"


class Float32(float):
    """A fraction in single precision; text is the shortest that reads back as the same."""

    @classmethod
    def parse(cls, value: object) -> "Float32":
        """Parse a number and round it to single precision. Raises InvalidArgument."""
        try:
            return cls(struct.unpack("f", struct.pack("f", float(str(value))))[0])
        except ValueError as error:
            raise InvalidArgument(f'invalid number "{value}"') from error

    def __str__(self) -> str:
        for digits in range(1, 10):
            text = f"{float(self):.{digits}g}"
            if struct.pack("f", float(text)) == struct.pack("f", self):
                break
        number = float(text)
        return str(int(number)) if number.is_integer() and abs(number) < 1e21 else repr(number)
